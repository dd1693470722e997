"""The consensus process of a replica, which runs Raft over the rings. Start with process.py.

These files name the replica's three other processes. The *gateway* owns the sockets, the *journal*
writes the log to disk, and *logic* applies committed entries to the actors. *Housekeeping* is the
set of checks that the main loop runs several times a second. Labels such as I4 refer to the
invariants in ARCHITECTURE.md, which also lists the rings.

process.py            the main loop: read the inputs, step Raft, execute its output
startup.py            builds Raft from the recovered state
assembly.py           builds the other components, and wires them together
rings.py              the ends of the rings, and which of them wake the process
lifecycle.py          whether the replica serves, drains or leads
readiness.py          decides when a replica that has started may serve
leader_commit.py      tells it how far the cluster has committed
drain.py              the end of a graceful stop
proposals.py          the commands that a leader has put into the log and logic has not applied
log_clock.py          keeps a leader's log time in step with the wall clock
member_clocks.py      compares the clocks of the replicas, and finds a wrong one
network.py            measures the round trip to each member
windows.py            fits what may be in flight to the network
network_fit.py        applies the round trips to the timeouts and windows
watchdog.py           runs the checks for whatever has stopped or fallen behind
stragglers.py         reports members that are silent, fall behind or receive a snapshot
queries.py            queries and subscriptions, which are not in the log; refusals
read_times.py         when the last entry's time is too old for them
journal_writes.py     submits writes to the journal, and tracks what is durable
logic_feed.py         gives logic committed entries, queries and snapshots
peer_messages.py      Raft's messages to and from the other replicas
job_batches.py        when a leader proposes the next batch of jobs
standstill.py         warns the operator when commits or elections are stalled
preparations.py       has the replicas prepare their state for a new build
upgrades.py           decides when a new build of the application takes effect
version_floor.py      keeps a leader from serving under an old cluster version
state_repair.py       replaces state that failed the replay check, or stops the replica
idle_digest.py        when an idle leader records the digest of its last replies
member_addresses.py   updates the membership when a member returns at a new address
raft_trace.py         writes each step of Raft as a JSON line, for tests and debugging
proposing/            what a leader puts into the log, and when
divergence/           detects replicas that diverge
fast_path/            the common case of the main loop, in C
admission/            which commands are taken from the gateway, and when
leadership/           when an election starts, and when the lead is passed on
compaction/           when snapshots are taken, and the log is cut
admin/                what operators ask for, and the replies
"""
