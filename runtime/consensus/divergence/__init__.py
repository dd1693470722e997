"""Detects replicas whose outputs or state diverge. If an actor is the cause, it is quarantined;
otherwise the replica that disagrees with the majority stops.

monitor.py           compares several times a second, and stops a replica that diverges
settlement.py        finds the actor that caused a divergence, and has it quarantined
outputs.py           compares digests of logic's outputs, entry by entry, and decides which replica
                     is right
state.py             compares digests of the whole state, at CHECK entries
check_schedule.py    when the states are compared between snapshots
check_timer.py       when a CHECK entry that lacks a digest is repeated
first_difference.py  the first command of an entry at which the outputs differ

A *digest* is a checksum. The logic process, which applies the log, keeps a running digest of its
*outputs* (replies and events). A CHECK entry makes every replica compute a digest of its whole
state.
"""
