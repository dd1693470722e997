"""Measurements that several benchmarks share.

report.py           a benchmark's options and output
workers.py          runs a measurement in a process of its own
client_processes.py starts clients that take instructions
missing_packages.py says what to install
memory_use.py       the memory of a process
cpu_time.py         the CPU time of a process and its children
machine_stalls.py   the pauses that a hypervisor causes
steal_time.py       the share of time that a hypervisor withholds
ring_latency.py     how long one message takes through a ring or a queue
slow_disk.py, .c    makes the syncs of servers take longer
slow_network.py     delays and limits the traffic between servers
distant_cluster.py  three replicas on such a network
local_deployment.py the generated files and nginx, on loopback
contenders.py       replicated banks that take turns, each with a client process
"""
