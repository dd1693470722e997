"""What Raft stores and what replicas send each other, under the paper's names.

These are plain values: no behavior, no encoding (runtime encodes them), and none inherits from
another; receivers match on the type. Indexes and terms start at 1; 0 means "none", and so does
replica id 0. Every message carries `source`, `target` and the sender's `term`.

Departures from the paper's figures, to support disks, queries and repair:

* `Heartbeat` is a separate message, so that it never waits behind entries or a disk. Its `round`
  numbers batches of reads (thesis §6.4), and the reply echoes it.
* A refused `AppendEntries` is answered with the index *and* the term where the follower's log
  may still agree, so that the leader steps back over a whole term at once (end of §5.3).
* `InstallSnapshot` with an empty chunk asks how much of the snapshot the follower has
  (snapshot_transfer.py).
* A replica under repair flags its replies, and does not count toward a quorum (repair.py).

There are two flows. `is_bulk` identifies messages that can be large and numerous. The shell, which
is the program that does Raft's I/O, sends those in order on a separate connection per peer, so that
they never delay a heartbeat.
"""

from typing import Final

from attrs import define, frozen

TERM_START: Final = 1
"""Kind of the entry that opens a leader's term (§8: "a no-op entry"); its body is the shell's."""

CONFIGURATION: Final = 4
"""Kind of the entry that changes the membership (§6); its body is `Membership.encode()`.

This package interprets only these two kinds; all others are opaque numbers."""


@define(unsafe_hash=True)
class Entry:
    """One position of the log. `body` is opaque; `time_ns` is the log time that it carries.

    Treat it as immutable. It is not frozen because that would cost 0.5 µs per batch.
    """

    index: int
    term: int
    time_ns: int
    kind: int
    body: bytes
    note: int = 0
    """48 opaque bits for the shell's use."""


@define(unsafe_hash=True)
class HardState:
    """What must survive a crash besides the log (figure 2, "persistent state").

    `commit` is not needed for safety. It is kept so that a restarted replica may apply what it
    knows to be committed before it hears from a leader. It never passes the entries that are on
    the same disk (I6).
    """

    term: int = 0
    voted_for: int = 0
    commit: int = 0


@frozen
class RequestVote:
    """A candidate asks for a vote in `term`, or with `pre_vote` whether it would get one.

    A pre-vote names the term that the candidate would campaign in, which is one above its own.
    `transfer` means that the leader requested this election, so voters should not ignore it just
    because they have a live leader.
    """

    source: int
    target: int
    term: int
    last_index: int
    last_term: int
    pre_vote: bool = False
    transfer: bool = False


@frozen
class RequestVoteReply:
    """A voter's reply. `term` is the term asked about if granted, and the voter's own if
    refused."""

    source: int
    target: int
    term: int
    granted: bool
    pre_vote: bool = False


@frozen
class AppendEntries:
    """Entries that follow (prev_index, prev_term), and how far the leader has committed.

    `bulk`: the target is far behind and catching up. A message with neither `bulk` nor entries
    means that the leader's log ends at prev_index.
    """

    source: int
    target: int
    term: int
    prev_index: int
    prev_term: int
    entries: tuple[Entry, ...]
    commit: int
    bulk: bool = False


@frozen
class AppendEntriesReply:
    """A follower's reply to AppendEntries.

    On success, everything up to `index` matches the leader's log and is durable at `source` (I4).

    Otherwise `index` is the refused prev_index, and (`hint_index`, `hint_term`) the highest
    position of the follower's log that may still agree with the leader's.

    `repairing`: the source lost entries that it may have acknowledged. The leader keeps replicating
    to it, but does not count it toward a quorum.
    """

    source: int
    target: int
    term: int
    success: bool
    index: int
    hint_index: int = 0
    hint_term: int = 0
    repairing: bool = False


@frozen
class Heartbeat:
    """The leader is alive. `commit` does not exceed the entries that the target is known to
    have."""

    source: int
    target: int
    term: int
    commit: int
    round: int = 0


@frozen
class HeartbeatReply:
    """The source follows this leader in this term, and did so after round `round` was sent."""

    source: int
    target: int
    term: int
    round: int = 0


@frozen
class InstallSnapshot:
    """A chunk of the `size`-byte snapshot that ends at (last_index, last_term).

    `checksum` comes from snapshot_transfer.checksum(). `done` marks the last chunk. An empty chunk
    that is not the last asks how much of this snapshot the target has.
    """

    source: int
    target: int
    term: int
    last_index: int
    last_term: int
    size: int
    offset: int
    checksum: int
    chunk: bytes
    done: bool


@frozen
class InstallSnapshotReply:
    """The snapshot at `last_index` is durable at the source up to byte `offset`.

    `done`: the source has everything up to `last_index`, in its log or a snapshot. `refused`: a
    chunk was corrupt or out of order, and `offset` is meaningless.
    """

    source: int
    target: int
    term: int
    last_index: int
    offset: int
    done: bool
    refused: bool = False


@frozen
class TimeoutNow:
    """The leader asks the target to campaign at once (thesis §3.10)."""

    source: int
    target: int
    term: int


Message = (
    RequestVote
    | RequestVoteReply
    | AppendEntries
    | AppendEntriesReply
    | Heartbeat
    | HeartbeatReply
    | InstallSnapshot
    | InstallSnapshotReply
    | TimeoutNow
)


def is_bulk(message: Message) -> bool:
    """Does this message belong on the flow that must not delay heartbeats?"""
    return isinstance(message, InstallSnapshot) or (
        isinstance(message, AppendEntries) and message.bulk
    )
