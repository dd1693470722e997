"""The state that the Raft core exchanges with a fast path, which replicates without calling it.

The *shell* is the program that does the core's I/O. While replication is in a steady state, the
shell may run it on a fast path of its own, for example in C. The *journal* is the process that
writes the log to disk, and *logic* is the process that applies it.

Afterwards the shell reports the result with a single call to `Raft.import_state`. That must leave
the core in the same state as some sequence of these calls would:

    propose(kind, body, time_ns)     accepted, and of a kind that is opaque to Raft
    persisted(sequence), applied(index)
    step(message)                    an AppendEntriesReply that accepts, or a HeartbeatReply, of
                                     this term, from a peer that has been sent the whole log, on the
                                     regular flow, and is not under repair
    tick()                           while its own disk is not late, and, when an election timeout
                                     expires, a majority has answered since the last one
    read_index(context)              accepted
    ready() until NOTHING            after each batch of them

starting when `Raft.is_steady` holds. For a follower, starting when `Raft.follows_steadily` holds,
the calls are:

    step(AppendEntries)              from its leader in this term, starting where the log ends,
                                     with entries of this term and of kinds that are opaque to
                                     Raft
    step(Heartbeat)                  from its leader in this term, committing no more than the log
    tick()                           without reaching the election timeout
    persisted(sequence), applied(index), ready() until NOTHING

During these steps the shell must honor the contract in ready.py.
"""

from collections.abc import Mapping, Sequence

from attrs import Factory, define

from .log import Packed
from .messages import Entry


@define
class PeerState:
    """The progress of one peer that has been sent the whole log; see progress.py."""

    match: int
    next: int
    round: int
    in_flight: Sequence[tuple[int, int]]
    """(last index, bytes) of each AppendEntries that is unanswered."""


@define
class PeerActivity:
    """When a peer last answered; see progress.py."""

    active: bool
    spoken: bool
    silent_ticks: int


@define
class FastPathState:
    """The core's state at the end of a run on the fast path. `Raft.export_state()` returns the same
    values for its start."""

    packed: Packed | None
    """The entries that were appended and that logic has applied, if there are any."""
    entries: Sequence[Entry]
    """The entries that were appended after the packed ones."""
    sequence: int
    """The sequence number of the last write submitted to the journal."""
    given_commit: int
    """The latest commit index that has been submitted to the journal."""
    persisted: int
    """The sequence number of the last durable write. The next two fields are the log's last index
    and the commit index as of that write."""
    durable: int
    durable_commit: int
    writes: Sequence[tuple[int, int, int]]
    """(sequence, log's end, commit index) of the writes that are not durable."""
    commit: int
    applying: int
    """The last index that was handed out in `Ready.apply`."""
    applied: int
    round: int
    """The number of the heartbeat round that confirms reads. It advances once for each batch of
    inputs that calls `read_index`."""
    replies: Sequence[tuple[int, int]] = ()
    """(sequence, index) of a follower's acknowledgements that wait for a write."""
    election_elapsed: int = 0
    """The ticks on the election timer. `heartbeat_elapsed` is also in ticks."""
    heartbeat_elapsed: int = 0
    awaited: int = 0
    """The entry that a leader's own disk should have by the next tick."""
    awaited_ticks: int = 0
    """The number of ticks for which the leader's own disk has been late."""
    peers: Mapping[int, PeerState] = Factory(dict[int, PeerState])
    """Leader only: the peers that had been sent the whole log when the run began."""
    hearing: Mapping[int, PeerActivity] = Factory(dict[int, PeerActivity])
    """Leader only: the activity of every peer."""
    reads: Sequence[tuple[int, int, int]] = ()
    """Leader only: (context, index, round) of the reads that are not answered, oldest first."""
