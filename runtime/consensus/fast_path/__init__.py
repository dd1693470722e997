"""Runs the ordinary turns of consensus in C, including the waits. The rest of consensus does not
depend on it, and works without it.

switch.py           decides when C runs the turns, and when Python
leader.py           copies a leader's state to C and back
leader_turns.[ch]   a leader's turns
leader_peers.[ch]   the part of them that is about the peers
leader_state.h      the struct that both use
group_commit.[ch]   on a slow disk, waits for the clients that are being answered
follower.py         copies a follower's state to C and back
follower_turns.[ch] a follower's turns
handover.py         what leader.py and follower.py share
"""
