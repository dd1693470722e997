"""Process 2 of a replica: runs Raft over the rings. Start with process.py.

process.py            the main loop: read the inputs, step Raft, execute its output
startup.py            builds Raft and the other components from the recovered state
readiness.py          decides when a replica that has started may serve
leader_commit.py      tells it how far the cluster has committed
drain.py              the end of a graceful stop
ingress.py            when commands are taken from the gateway, and how many
ingress_split.py      separates commands from queries and operators' requests
proposals.py          the commands that a leader has put into the log and logic has not applied
log_clock.py          keeps a leader's log time in step with the wall clock
member_clocks.py      compares the clocks of the replicas, and finds a wrong one
network.py            measures the round trip to each member
election_timeout.py   fits the election timeout to the network
windows.py            fits what may be in flight to the network
leader_placement.py   returns the lead to the highest priority, or near to a quorum
stragglers.py         reports members that are silent, fall behind or receive a snapshot
queries.py            queries and subscriptions, which are not in the log; refusals
journal_writes.py     submits writes to the journal, and tracks what is durable
logic_feed.py         gives logic committed entries, queries and snapshots
peer_messages.py      Raft's messages to and from the other replicas
snapshot_schedule.py  when a snapshot is due
log_compaction.py     takes snapshots, compacts the log, and handles a full disk
forgetting_schedule.py  sweeps and snapshots by time, so that deleted data is gone within a period
disk_handover.py      transfers leadership when the leader's disk is full or slow
logic_lag.py          measures how far logic is behind, and transfers leadership if it is stuck
memory_room.py        decides when memory is full
memory_refusal.py     which commands are still taken then
job_batches.py        when a leader proposes the next batch of jobs
standstill.py         warns the operator when commits or elections are stalled
preparations.py       has the replicas prepare their state for a new build
upgrades.py           decides when a new build of the application takes effect
state_repair.py       replaces state that failed the replay check, or stops the replica
idle_digest.py        when an idle leader records the digest of its last replies
skips.py              leaves out commands that an operator has skipped
member_addresses.py   updates the membership when a member returns at a new address
admin_requests.py     operators' requests: status, snapshot, leader, members
admin_replies.py      the replies to those requests
raft_trace.py         writes each step of Raft as a JSON line, for tests and debugging
divergence/           detects replicas that diverge
fast_path/            the common case of the main loop, in C
"""
