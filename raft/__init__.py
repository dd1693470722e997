"""Sans-IO Raft: inputs go in, one `Ready` comes out.

core.py               the state machine: elections, replication, commit, reads, snapshots, members
ready.py              the work it hands to the shell, and the shell's contract
config.py             one replica's id, timeouts and limits
role.py               follower, candidate, leader
membership.py         who belongs to the cluster, and how that may change
log.py                which term each index has, and the recent bodies
progress.py           what a leader knows about one peer
repair.py             when a replica that lost log entries or its disk may vote again
doubt.py              how a replica votes after it has dropped an unreadable last batch
snapshot_transfer.py  the transfer of a snapshot to one peer
bulk_steps.py         the state exchanged with a shell that replicates on its own fast path
quorum.py             quorum arithmetic
messages.py           entries, hard state, and the messages between replicas
observer.py           the events reported to an observer
errors.py             fatal errors

Labels such as I4 refer to the invariants in ARCHITECTURE.md. The *journal* is the process that
writes the log to disk, and *logic* is the process that applies it.

The *shell* is the program that does the I/O for this package: leftfold.runtime's consensus process.
It owns the clock, the rings between the processes, and this loop:

    raft = Raft(config, hard_state, Log(first, last, last_term, boundaries, last_time_ns),
                configurations=…)           # of the snapshot, and of the log after it
    raft.snapshot_taken(Stored(index, term, size))
    while True:
        for feed in wait_for_inputs():      # ticks, messages, clients, journal, logic
            feed(raft)                      # raft.tick(), .step(m), .propose(…), .read_index(…),
                                            # .persisted(n), .applied(i), .fetched(peer, entries),
                                            # .snapshot_taken(s), .compacted(first), .change(c), …
        while ready := raft.ready():
            if ready.role_changed:          # outstanding reads are lost; tell clients who leads
                refuse_waiting_reads(raft.role, raft.leader_id)
            if ready.membership:            # whom to connect to; a removed replica is to be stopped
                connect(ready.membership)
            send(ready.send_now)            # without waiting for the disk: peers write in parallel
            journal.write(ready.persist)    # answers with persisted(sequence) once it is synced
            send(ready.send_after_persist)  # its persist has been reported: nothing to wait for
            journal.read(ready.fetch, ready.fetch_chunks)   # fetched(…), fetched_chunk(…)
            logic.restore(ready.restore)    # before what follows it
            logic.apply(ready.apply)        # raft.log.entries(first, last), or from the journal
            logic.query(ready.reads)
            if ready.term_to_start:
                raft.start_term(max(raft.log.last_time_ns, wall_clock_ns()))
"""

lazy from .bulk_steps import FastPathState, PeerActivity, PeerState
lazy from .config import Config
lazy from .core import OWN_DISK_TIMEOUTS, Raft, Received
lazy from .errors import (
    ConfigurationError,
    ConfigurationUnreadable,
    ProtocolViolation,
    RaftError,
    StateLost,
)
lazy from .log import Log, Packed
lazy from .membership import Change, Membership, Refused
lazy from .messages import (
    CONFIGURATION,
    TERM_START,
    AppendEntries,
    AppendEntriesReply,
    Entry,
    HardState,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
    is_bulk,
)
lazy from .observer import EventKind, Observation, Observer
lazy from .progress import Progress, ProgressState
lazy from .quorum import majority
lazy from .ready import NOTHING, Fetch, FetchChunk, Persist, Read, Ready, Restart, SnapshotChunk
lazy from .repair import Damage
lazy from .role import Role
lazy from .snapshot_transfer import Stored

__all__ = [
    "CONFIGURATION",
    "NOTHING",
    "OWN_DISK_TIMEOUTS",
    "TERM_START",
    "AppendEntries",
    "AppendEntriesReply",
    "Change",
    "Config",
    "ConfigurationError",
    "ConfigurationUnreadable",
    "Damage",
    "Entry",
    "EventKind",
    "FastPathState",
    "Fetch",
    "FetchChunk",
    "HardState",
    "Heartbeat",
    "HeartbeatReply",
    "InstallSnapshot",
    "InstallSnapshotReply",
    "Log",
    "Membership",
    "Message",
    "Observation",
    "Observer",
    "Packed",
    "PeerActivity",
    "PeerState",
    "Persist",
    "Progress",
    "ProgressState",
    "ProtocolViolation",
    "Raft",
    "RaftError",
    "Read",
    "Ready",
    "Received",
    "Refused",
    "RequestVote",
    "RequestVoteReply",
    "Restart",
    "Role",
    "SnapshotChunk",
    "StateLost",
    "Stored",
    "TimeoutNow",
    "is_bulk",
    "majority",
]
