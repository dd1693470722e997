"""Process 2 of a replica: Raft between the rings. Begin with process.py.

process.py            one turn: what came in, what Raft decided, what follows from it
startup.py            makes Raft and all parts from what was on disk
ingress.py            when commands are taken from the gateway, and how many
ingress_split.py      separates commands from queries and operators' requests
proposals.py          the commands that a leader has put into the log and logic has not applied
log_clock.py          keeps a leader's log time at the time of day
member_clocks.py      compares the clocks of the replicas, and finds a wrong one
queries.py            queries and subscriptions, which are not in the log; refusals
journal_writes.py     gives the journal what it must write, and knows what is durable
logic_feed.py         gives logic committed entries, queries and snapshots
peer_messages.py      Raft's messages to and from the other replicas
snapshot_schedule.py  when a snapshot is due
log_compaction.py     snapshots taken, the log behind them discarded, and what happens on a full
                      disk
disk_handover.py      hands the leadership over when the leader's disk is full or slow
standstill.py         tells the operator that nothing can be committed, or nobody elected
upgrades.py           when another build of the application comes into force
state_repair.py       replaces a state that the replay has shown to be wrong, or stops the replica
idle_digest.py        when an idle leader records the digest of its last replies
skips.py              leaves out commands that an operator has skipped
member_addresses.py   updates the list of members when one comes back at another address
admin_requests.py     operators' requests: status, snapshot, leader, members
admin_replies.py      the answers to them
raft_trace.py         writes each step of Raft as a JSON line, for tests and debugging
divergence/           whether the replicas still agree
fast_path/            ordinary turns in C
"""
