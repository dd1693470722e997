"""The Raft core's only output, and the contract of the *shell*, which is the program that executes
it.

`Raft.ready()` returns one `Ready` with all pending work. Each is returned once and must be executed
in full: nothing is requested twice, and there is no new work without new input. Its field names
reflect invariant I4 in ARCHITECTURE.md, "persist before promise":

    send_now             promises only what is already durable: send it during the disk write
    persist              hand to the journal; when it is durable, call Raft.persisted(sequence)
    send_after_persist   promises that had to wait for a persist; that persist has been reported
                         durable, so send them like the others

The *journal* is the process that writes the log to disk, and *logic* is the process that applies it
to the state. A *promise* is a message that vouches for a write, such as a vote or an
acknowledgement.

The core holds a promise back until `persisted` covers it. A shell therefore cannot break I4 by
sending in the wrong order, only by calling `persisted` too early. (The two kinds of message are
kept apart so that tests can check each promise against the disk.)

Why `persisted` takes a sequence and not (term, index): an acknowledgement must say *which write*
is durable, not what it held. A vote alone moves no index. And a log can hold (1, 5), lose it to
(2, 5), and get (1, 5) again from the leader of term 3; the late acknowledgement of the first
(1, 5) would then vouch for the third write. So every `Persist` has a number, counted from 1
without gaps; the journal works in that order; `persisted(n)` covers 1 … n. Calling it once for
several (group commit) is fine.

The shell's contract
--------------------
**Start.** Pass in what the disk holds *and has synced*: the hard state; the log's bounds and term
table; `applied`, the index of the newest complete snapshot; and `configurations`, which is that
snapshot's membership and index followed by every later CONFIGURATION entry, in order. If the log
does not have term T at index S, a snapshot at (S, T) replaces it, and the log starts at S + 1. Then
report that snapshot with `snapshot_taken`.

**Messages.** Any may be lost, duplicated or delayed. Those that `is_bulk` selects use a separate
flow per peer. Order should be preserved within each flow, but need not be between them.

**Local snapshots.** Call `snapshot_taken(Stored)` once a file is verified and durable; then
`compacted(first)` when the journal discards all entries before `first`, which must not pass that
snapshot's index + 1 and should not pass `needed_from()`. A snapshot of index I carries
`membership_at(I)`.

**Snapshots from the leader.** Chunks arrive in order in `Persist.chunks`; offset 0 always starts a
new file. After the `done` chunk, verify the file. If it is intact and durable under its final name,
call `snapshot_received(…)`; otherwise call `snapshot_refused(index)`. If the core installs it,
`Ready.restore` is set, and precedes any `apply` in the same or a later Ready: logic replaces its
state from that file, and the shell calls `applied(index)`. `Persist.restart` tells the journal
where its log continues. The rule under "Start" covers a crash between the two. For
`Ready.fetch_chunks`, read the file and call `fetched_chunk`.

**Members.** `Ready.membership` is the newly active configuration: whom to connect to, and where.
`change(…)` starts a change, and the core appends its remaining entries. Stop a replica that is no
longer in `membership` once the commit index reaches `membership_index`.

**Damage.** If the log has unreadable entries in the middle, pass in the part before the first of
them, along with `Damage`. The journal records the damage durably, and reports it at every start
until `Ready.repaired`. The same holds for `Persist.damage`, a loss that the core has found. The
journal removes the record before it writes the `persist` of the Ready that has `repaired`, since
that write may hold entries that a replica under repair must not have (core.py).

**Doubt.** If the journal has dropped an unreadable last batch, the replica cannot tell whether it
had acknowledged that batch (doubt.py). The journal reports this `doubt` at every start until
`Ready.doubt_ended`.
"""

from attrs import define, frozen

from .membership import Membership
from .messages import Entry, HardState, Message
from .repair import Damage


@frozen
class SnapshotChunk:
    """Bytes of a snapshot that is being received, to be written at `offset` of its file."""

    index: int
    term: int
    size: int
    offset: int
    chunk: bytes
    done: bool


@frozen
class Restart:
    """The journal's log continues after a snapshot at (index, term).

    Everything up to `index` is discarded, and so is the rest unless `keep_suffix` is set. If that
    leaves the journal empty, it continues at index + 1.
    """

    index: int
    term: int
    keep_suffix: bool


@define
class Persist:
    """One write for the journal. Its parts are the damage, the chunks, the hard state, the
    truncation, the restart and the entries, followed by one sync.

    It need not be atomic: a crash may keep any prefix of it, in this order or with the hard state
    last, since `hard_state.commit` only names what an earlier write made durable (I6).

    `truncate_from` is the first index to remove (with all after it); it comes before `restart`.
    `entries` follow what is left without a gap. `hard_state` is None when it did not change. At
    least one of all these is present.
    """

    sequence: int
    hard_state: HardState | None
    truncate_from: int | None
    entries: tuple[Entry, ...]
    restart: Restart | None = None
    chunks: tuple[SnapshotChunk, ...] = ()
    damage: Damage | None = None


@frozen
class Read:
    """The query batch `context` may run once everything up to `index` is applied.

    `index` has been handed out in `Ready.apply` of this Ready or an earlier one, so a shell that
    executes `apply` before `reads` on one ring need not compare indexes.
    """

    context: int
    index: int


@frozen
class Fetch:
    """Entries for `peer` that are no longer in memory: read them, call Raft.fetched(...).

    Read from `first`, up to `bytes_max` of bodies but at least one entry; the core will request the
    rest. All of them are durable, so the journal has them.
    """

    peer: int
    first: int
    last: int
    bytes_max: int


@frozen
class FetchChunk:
    """Bytes of this replica's snapshot of `index`, for `peer`: read them, call
    Raft.fetched_chunk(...).

    From `offset` on, at most `bytes_max` and at least one; none if the file is gone.
    """

    peer: int
    index: int
    offset: int
    bytes_max: int


@define
class Ready:
    """All the work that the shell must do next, as the module docstring describes.

    When there is no work, `ready()` returns the constant NOTHING, which is the only falsy Ready.

    Treat it as immutable. It is not frozen because that costs 1.5 µs, twice per batch.
    """

    send_now: tuple[Message, ...] = ()
    persist: Persist | None = None
    send_after_persist: tuple[Message, ...] = ()
    # Committed and durable here: hand (first, last), inclusive, to logic, in order (I5).
    apply: tuple[int, int] | None = None
    reads: tuple[Read, ...] = ()
    fetch: tuple[Fetch, ...] = ()
    # Role, term or known leader differ from the Ready before.
    role_changed: bool = False
    # This replica leads and its term has no TERM_START yet: call Raft.start_term(time_ns).
    # Set in every Ready until that happens, so it cannot be missed.
    term_to_start: bool = False
    # Before `apply`: logic takes its state from the received snapshot of this index.
    restore: int | None = None
    fetch_chunks: tuple[FetchChunk, ...] = ()
    # The newly active configuration, if it has changed.
    membership: Membership | None = None
    # Repair is complete (repair.py). Remove the durable record of the damage.
    repaired: bool = False
    # The replica is no longer in doubt about a dropped batch (doubt.py). Remove the durable record
    # of the doubt.
    doubt_ended: bool = False

    def __bool__(self) -> bool:
        return self is not NOTHING


NOTHING = Ready()
