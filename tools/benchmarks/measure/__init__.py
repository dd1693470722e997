"""Measurements that several benchmarks share.

report.py           a benchmark's options and output
memory_use.py       the memory of a replica's processes
ring_latency.py     how long one message takes through a ring or a queue
fork_cost.py        what a fork for a snapshot copies
snapshot_pauses.py  how long a snapshot pauses the serving thread
slow_disk.py, .c    makes the syncs of servers take longer
slow_network.py     delays and limits the traffic between servers
distant_cluster.py  three replicas on such a network
recording_cost.py   what recording one sample costs
"""
