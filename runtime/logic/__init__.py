"""The logic process: runs the application's actors, one command after another, without I/O.

process.py            the main loop: committed entries in, replies and events out; begin here
startup.py            builds the process for an imported application
entry_io.[ch], .py    the fast path: takes an entry and passes on its outputs
replay_guard.py       checks the entries that are applied before the replica serves
build_check.py        whether this build may replay entries of one whose sources are missing
snapshot_check.py     whether it may load the snapshot of such a build
replay_digests.py     whether a replay produces the replies that clients got
replay_diagnosis.py   if not, what has differed, and what to do about it
replay_output.py      marks what handlers print during a replay
handler_logs.py       gives a handler's log records their position, actor and caller
muting.py             keeps replays and followers from repeating log records and spans
build_changes.py      reports that a build was activated or refused
build_analysis.py     analyzes the offered build before the replica serves
build_objections.py   what a restore, or a saved schema, says against the offered build
preparer.py           prepares the state for another build, between entries
reads.py              answers queries and subscriptions, with a recent time and within their budget
timed_reads.py        holds those that wait for a newer time
query_guard.py        interrupts a query that takes too long, and refuses one that has crashed
long_polls.py         holds the queries of idle workers and exporters until there is work
replay_check.py       whether this code can read the commands that an older build wrote
recent_outputs.py     the last outputs, kept for comparison with other replicas
culprits.py           finds the actor that caused a difference between replicas
upgrade_reports.py    what a change of the build has done to the data and to older clients
operator_reports.py   sends the reports for operators, between entries
failure_reports.py    tells operators which handlers fail
slow_calls.py         names the calls and pauses that go into the slow log
backlogs.py           tells operators how many effects, held events and dead letters wait
jobs.py               chooses the next batch of jobs, and reports their progress
timer_pacing.py       chooses how many timers the next entry fires
web_servers.py        counts the pages and live queries that web servers report
quarantine_reports.py tells operators which actors are quarantined
invariant_check.py    checks the app's invariants after a regular snapshot
active_build.py       describes the active build to consensus
reusable_memory.py    how much memory this process has freed, but not returned
cycle_pacing.py       starts the searches for dropped cycles that memory calls for
forked_child.py       a fork that works on the state as it was, and yields the cores to logic
snapshots.py          starts and collects the children for snapshots, and measures what they cost
snapshot_child.py     the fork that writes a snapshot
digest_child.py       the fork that digests the whole state

These files call the process *logic* for short. It gets committed entries from the *consensus*
process, which runs Raft. The *machine* (actors/machine/) applies them to the state. A *build* is
one version of the app's code: each replica *offers* the build that it was started with, and the log
says which build is *active*.

The processes send each other *slots*, which are messages with a length and a type, through queues
in shared memory called *rings*. A *run* is a series of slots that is read or written at once.
"""
