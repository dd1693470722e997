"""When an election starts, and when a leader passes the lead to another member.

election_timeout.py  fits the election timeout to the network
leader_placement.py  returns the lead to the highest priority, or near to a quorum
disk_handover.py     transfers leadership when the leader's disk is full or slow
logic_lag.py         measures how far logic is behind, and transfers leadership if it is stuck
"""
