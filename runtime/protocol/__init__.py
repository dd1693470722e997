"""The formats of all messages: between processes, between replicas, and with clients.

slots.py                  what a slot is; it exports the names of the next six modules
slots.h, slot_types.py    the types and sizes of slots, and their common header
log_slots.py              entries, and the messages that store, read and apply them
recovered_slots.py        what the journal found on disk at the start
snapshot_slots.py         the messages that take and restore snapshots
control_slots.py          an operator's request
peer_slots.py             what consensus and the gateway tell each other about the other replicas
transfer_slots.py         messages that carry parts of the log and of snapshots
wire.[ch]                 C functions that check, split and refuse whole batches of messages
client_frames.py          the messages between a client and the gateway
member_proof.py           how a replica without TLS shows a client that it is a member
answer_parts.py           the parts in which a large answer travels
raft_messages.[ch], .py   the messages between replicas
digests.py                the messages by which replicas compare their outputs and states
condition.py              the message by which replicas compare their clocks and disks
candidacy.py              how well a replica would do as the leader
read_index.py             how far a replica that has started must catch up
build_names.py            how the log and other replicas name a build of an app
preparation.py            requests to prepare the state for a new build, and their replies
build_offer.py            the build and cluster version that a replica offers to the others
build_slots.py            what logic tells consensus about builds
memory_slots.py           how consensus learns what logic has freed
job_slots.py              how logic offers the next batch of jobs
timer_slots.py            how logic sets the pace of timers
read_time_slots.py        which log time a read must see
forgetting_slots.py       the messages of a replica that forgets old data
kept_slots.py             how logic asks the journal to keep the state from before a release
oldest_copy.py            what keeps the oldest copy of deleted data
log_line.py               a handler's log record, from logic to the supervisor
release.py                the number of this release, and how a replica reports it
restore_point.py          what the id of a restored cluster says about its origin
snapshot_file.py          the format of a snapshot file
"""
