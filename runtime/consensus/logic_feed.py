"""Feeds the logic process through the ring `apply`.

*Logic* is the process that applies committed log entries to the actors. The *journal* is the
process that writes the log to disk. A *slot* is one message in a ring, the shared-memory queue
between two processes. A *run* is several consecutive slots. The entries that were in the log at the
start are *replayed*.

Logic gets the committed entries in index order, each exactly once. Between them, it gets queries,
and snapshots to restore.

Entries come from Raft's memory. Older ones (for the replay after a start, or for a replica that was
far behind) are requested from the journal, ahead of time, so that journal and logic work at the
same time. A query follows once logic has all the entries that its answer must reflect. Anything
that does not fit in `apply` is retried in a later iteration, so that consensus never blocks.

The *tag* of an entry's slot holds flags for logic:

    SILENT     Emit nothing for this entry. A follower sets it, unless a client has subscribed here.
    REPLAY     The entry was in the log at the start.
    CATCH_UP   This replica does not serve yet, so check the *digest* that the entry records, which
               is a checksum of earlier outputs.

Three indexes say how far this has got: `applied_index` (logic has applied it) <= `fed` (logic was
given it) <= `feedable` (logic may be given it). The entries after `fed` up to `asked_through` are
on their way from the journal, and `forward` passes them on when they arrive.
"""

from collections import deque

from attrs import define, field

from ...raft import Raft
from ...shm import Producer
from ..protocol import slots
from .compaction.snapshot_schedule import SnapshotSchedule
from .journal_writes import JournalWrites

READ_AHEAD_ENTRIES = 8192
ENTRIES_MAX = 1024
"""The most entries that one iteration takes from memory."""


@define(eq=False)
class LogicFeed:
    """The producer of `apply`, and how far logic has got."""

    ring: Producer
    journal: JournalWrites
    raft: Raft
    snapshots: SnapshotSchedule
    replay_through: int
    """Entries up to this one were in the log at the start. Their commands were answered before."""
    fed: int
    """The last entry that logic was given."""
    feedable: int = field(default=0, init=False)
    """The last entry that is committed and durable, and so may be given to logic."""
    applied_index: int = field(init=False)
    """The last entry that logic has reported as applied."""
    digest: int = field(default=0, init=False)
    """The digest of the logic process's outputs up to `applied_index`."""
    asked_through: int = field(init=False)
    """The last entry that was requested from the journal. It equals `fed` while no request is
    outstanding."""
    unfed_bytes: int = field(default=0, init=False)
    """The room that entries proposed by this replica still need in `apply`."""
    readable: deque[tuple[int, bytes]] = field(factory=deque[tuple[int, bytes]], init=False)
    """The queries that wait to be given to logic, as (index, run). Each run must follow the entry
    with that index."""
    restore: tuple[int, int, str] | None = field(default=None, init=False)
    """(index, content bytes, build) of the snapshot that logic must restore before anything
    else."""
    restoring: int = field(default=0, init=False)
    """The index of the snapshot that logic is to restore, until it has done so; otherwise 0."""
    has_subscribers: bool = field(default=False, init=False)
    """Whether a client has subscribed here. If so, logic emits events even on a follower."""

    is_catching_up: bool = field(default=True, init=False)
    """Whether this replica does not serve yet. Then logic checks the digests in the entries."""

    def __attrs_post_init__(self) -> None:
        self.asked_through = self.applied_index = self.fed

    # Bookkeeping

    def proposed(self, body_bytes: int) -> None:
        """Note that this replica has proposed an entry of this size."""
        self.unfed_bytes += body_bytes + slots.ENTRY_OVERHEAD_BYTES

    def replaced_from(self, index: int) -> None:
        """Record that the log was truncated at `index`.

        The entries that replace the removed ones were never answered, so they must not be marked as
        replayed.
        """
        self.replay_through = min(self.replay_through, index - 1)

    def restart(self, index: int, content_bytes: int, build: str) -> None:
        """Have logic restore a snapshot, which replaces everything that it was given before."""
        self.restore = index, content_bytes, build
        self.restoring = index
        self.replay_through = min(self.replay_through, self.raft.log.last)
        self.fed = self.asked_through = self.feedable = index
        self.unfed_bytes = 0
        self.readable.clear()

    def applied(self, index: int, digest: int) -> None:
        """Note that logic has applied the entries up to `index`."""
        self.applied_index, self.digest = index, digest
        if index >= self.restoring:
            self.restoring = 0

    # Feeding logic

    @property
    def pending(self) -> bool:
        """Whether there is anything that logic may be given."""
        return self.fed < self.feedable or bool(self.readable) or self.restore is not None

    def give(self, *, leads: bool) -> int:
        """Give logic what it lacks, as far as the ring has room, and return the number of slots."""
        if not self.pending:
            return 0
        done = 0
        if self.restore is not None:
            if not self.ring.write(slots.pack_restore(*self.restore)):
                return 0
            # The snapshot's content goes from the journal directly to logic.
            snapshot_index, _, _ = self.restore
            self.journal.write(slots.pack_restore(snapshot_index))
            self.restore = None
            done += 1
        if self.fed < self.feedable:
            tag = 0 if leads or self.has_subscribers else slots.SILENT
            if self.is_catching_up:
                tag |= slots.CATCH_UP
            done += self._give_entries(tag)
        while self.readable:
            needed_index, queries = self.readable[0]
            if needed_index > self.fed or not self.ring.write(queries):
                break
            self.readable.popleft()
            done += 1
        return done

    def _give_entries(self, tag: int) -> int:
        """Give logic entries from memory, or else request them from the journal. `tag` holds flags
        for their slots. Return the number of entries given or requests sent."""
        if self.asked_through > self.fed:
            return self._ask_journal(tag)  # The entries requested from the journal come first.
        log = self.raft.log
        last = min(self.feedable, self.fed + ENTRIES_MAX)
        done = 0
        # Take the entries one by one, since there may be room for only some of them.
        while self.fed < last:
            entries = log.entries(self.fed + 1, self.fed + 1)
            if entries is None:  # The entry is no longer in memory.
                return self._ask_journal(tag)
            entry = entries[0]
            size = len(entry.body) + slots.ENTRY_OVERHEAD_BYTES
            replay = slots.REPLAY if entry.index <= self.replay_through else 0
            if not self.ring.has_room(slots.padded(slots.ENTRY_HEADER_BYTES + len(entry.body))):
                break
            if not self.ring.write(self.journal.slot_of(entry, tag | replay)):
                break
            self._record_fed(entry.index, size)
            self.unfed_bytes = self.unfed_bytes - size if self.unfed_bytes > size else 0
            done += 1
        self.asked_through = self.fed
        return done

    def _record_fed(self, index: int, entry_bytes: int) -> None:
        self.fed = index
        self.snapshots.log_given(entry_bytes)

    def _ask_journal(self, tag: int) -> int:
        """Request the next entries that are not in memory, and return 1 if a request was sent."""
        requested = max(self.asked_through, self.fed)
        last_not_in_memory = self.raft.log.recent_first - 1
        last = min(self.feedable, requested + READ_AHEAD_ENTRIES, last_not_in_memory)
        # All entries of one request get the same tag, so a request must not pass the end of the
        # replay.
        if requested < self.replay_through:
            last = min(last, self.replay_through)
            tag |= slots.REPLAY
        if requested - self.fed >= READ_AHEAD_ENTRIES or requested >= last:
            return 0
        if self.journal.room() < 4 * slots.ENTRY_OVERHEAD_BYTES:
            return 0
        piece_bytes = self.journal.ring.capacity // 4
        self.journal.write(slots.pack_read(requested + 1, last, piece_bytes, tag))
        self.asked_through = last
        return 1

    @property
    def is_silent(self) -> bool:
        """Whether logic may leave out the events of the next entries, even if a client subscribes
        now: they are replayed, or were already requested as SILENT."""
        return self.fed < max(self.replay_through, self.asked_through)

    @property
    def is_steady(self) -> bool:
        """Whether the replay is over, and all that logic needs next are entries in memory."""
        return (
            not self.readable
            and self.restore is None
            and not self.restoring
            and self.asked_through == self.fed
            and self.fed >= self.replay_through
            and self.raft.log.recent_first <= self.fed + 1
        )

    def resume(self, fed: int, feedable: int, unfed_bytes: int, given_bytes: int) -> None:
        """Adopt the state of the fast path (the loop in C), which has given logic the entries up to
        `fed`."""
        self.fed = self.asked_through = fed
        self.feedable, self.unfed_bytes = feedable, unfed_bytes
        self.snapshots.log_given(given_bytes)

    def forward(self, run: memoryview) -> int:
        """Pass on entries that the journal has read, unchanged. Returns the number of bytes
        consumed.

        One call makes at most one write to the ring, of consecutive entries. The caller comes back
        with the rest of the run.
        """
        # `run[start:end]` collects the entries for that write, and `index` is the last of them. The
        # bytes before `start` hold entries that are skipped.
        start = end = 0
        index = self.fed
        for kind, tag, slot in slots.slots_of(run):
            # Entries with these high tags were read for a peer (peer_messages.py), not for logic.
            if kind != slots.ENTRY or tag >= slots.SINGLE_BATCH_TAG_MIN:
                break
            length = slots.padded(len(slot))
            collected_bytes = end - start
            if collected_bytes > 0 and collected_bytes + length > self.ring.capacity // 4:
                break
            entry = slots.unpack_entry(slot)
            # An entry is not awaited if it was requested before logic was given a snapshot.
            is_awaited = self.fed < entry.index <= self.asked_through
            if not is_awaited:
                if collected_bytes > 0:
                    break  # Write those first. The next call skips this entry.
                end += length
                start = end
                continue
            index += 1
            assert entry.index == index, f"entry {entry.index} was read where {index} was expected"
            end += length
        if end > start:
            if not self.ring.write(run[start:end]):
                return start
            self._record_fed(index, end - start)
        return end
