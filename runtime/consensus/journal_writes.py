"""Sends Raft's writes to the journal, and tracks which of them are durable.

The *journal* is the process that writes the log to disk. *Consensus* is the process that runs Raft.
A *slot* is one message in a ring, the shared-memory queue between two processes. A *run* is several
consecutive slots. A *piece* is a part of a run that is small enough for the ring.

Raft must know which write is durable, and (term, index) does not identify it: a vote changes no
index, and an index can be written, truncated and written again. So consensus and the journal
process both count the bytes that have passed through the ring `persist`. The journal's
acknowledgement, PERSISTED, names a write by that count.

Writes that do not fit the ring wait here, in order, so that consensus never blocks. Their size is
limited by what a leader may have in flight; callers that add more check `full` first.
"""

from collections import deque
from collections.abc import Iterable

from attrs import define, field

from ...raft import Entry, Persist
from ...shm import Producer
from ..protocol import slots
from ..protocol.raft_messages import entry_slot
from ..protocol.slots import pieces
from ..protocol.transfer_slots import StoreChunk, pack_restart, pack_store_chunk

WAITING_SHARE = 2
"""Up to 1 / WAITING_SHARE of the ring's capacity may queue here before more is refused."""


@define(eq=False)
class JournalWrites:
    """The producer of `persist`."""

    ring: Producer
    handed_bytes: int = field(default=0, init=False)
    """The number of bytes handed over since the start, including those that wait."""
    waiting: deque[memoryview] = field(factory=deque[memoryview], init=False)
    waiting_bytes: int = field(default=0, init=False)
    repeated: bytes = field(default=b"", init=False)
    """The HARD_STATE slot (term, vote and commit index) that was written last; empty if the replica
    has no peers. In a cluster, each write repeats it. A damaged record therefore loses no vote, and
    the peers can repair the log (runtime/journal/salvage.py)."""
    writes: deque[tuple[int, int]] = field(factory=deque[tuple[int, int]], init=False)
    """The writes that the journal has not confirmed, each as (the value of `handed_bytes` at its
    end, the sequence number that Raft gave it)."""
    repair_end_bytes: int = field(default=0, init=False)
    """The bytes handed over up to the end of a repair, until the journal confirms them; else 0. A
    *repair* fetches from the peers the entries that a damaged journal has lost."""

    _packed_entry: Entry | None = field(default=None, init=False)
    """The last entry that was packed. `_packed` is its slot. The logic process is given the same
    slot a little later, so keeping it saves packing the entry twice (`slot_of`)."""
    _packed: bytes = field(default=b"", init=False)

    @property
    def full(self) -> bool:
        """Whether entries from a leader must be dropped for now; it will send them again."""
        return self.waiting_bytes > self.ring.capacity // WAITING_SHARE

    def room(self) -> int:
        """Return how many bytes the ring can accept now."""
        return 0 if self.waiting else self.ring.free()

    def persist(self, persist: Persist) -> None:
        """Hand over one write of Raft; its parts have the order that raft/ready.py promises."""
        parts: list[bytes] = []
        if persist.damage is not None:
            parts.append(slots.pack_damaged(persist.damage.last, persist.damage.last_term))
        for chunk in persist.chunks:
            stored = StoreChunk(
                chunk.index, chunk.term, chunk.size, chunk.offset, chunk.chunk, chunk.done
            )
            parts.append(pack_store_chunk(stored))
        if persist.truncate_from is not None:
            parts.append(_padded(slots.pack_truncate(persist.truncate_from)))
        if persist.restart is not None:
            restart = persist.restart
            parts.append(pack_restart(restart.index, restart.term, keep_suffix=restart.keep_suffix))
        for entry in persist.entries:
            self._packed = entry_slot(entry)
            self._packed_entry = entry
            parts.append(self._packed)
        if persist.hard_state is not None:
            state = persist.hard_state
            state_slot = slots.pack_hard_state(state.term, state.voted_for, state.commit)
            parts.append(state_slot)
            if self.repeated:  # It stays empty on a replica without peers.
                self.repeated = state_slot
        elif self.repeated:
            parts.append(self.repeated)
        self.write(b"".join(parts))
        self.writes.append((self.handed_bytes, persist.sequence))

    def confirm_repair(self) -> None:
        """Request a confirmation that the journal has removed its record of the damage.

        The journal confirms only writes, and an idle cluster has none. So this writes the hard
        state again.
        """
        assert self.repeated, "only peers can repair a log"
        self.write(self.repeated)
        self.repair_end_bytes = self.handed_bytes

    def write(self, run: bytes) -> None:
        """Submit a run of slots, queuing whatever does not fit."""
        self.handed_bytes += len(run)
        piece_bytes_max = self.ring.capacity // 4
        may_go_whole = not self.waiting and len(run) <= piece_bytes_max
        if may_go_whole and self.ring.write(run):
            return
        for piece in pieces(memoryview(run), piece_bytes_max):
            self.waiting.append(piece)
            self.waiting_bytes += len(piece)
        self.flush()

    def slot_of(self, entry: Entry, tag: int) -> bytes:
        """Encode an entry as a padded ENTRY slot with this tag."""
        if entry is self._packed_entry and not tag:
            return self._packed
        return entry_slot(entry, tag)

    def flush(self) -> int:
        """Submit as much of the queue as fits. Returns the number of pieces."""
        done = 0
        while self.waiting and self.ring.write(self.waiting[0]):
            self.waiting_bytes -= len(self.waiting.popleft())
            done += 1
        return done

    def replace(
        self,
        handed_bytes: int,
        writes: Iterable[tuple[int, int]],
        repeated: bytes,
        unwritten: bytes,
    ) -> None:
        """Adopt the state in which the fast path (the main loop in C) has stopped.

        `handed_bytes` counts all bytes since the start. `writes` are not confirmed yet, and
        `unwritten` found no room in the ring.
        """
        self.writes = deque(writes)
        self.handed_bytes = handed_bytes - len(unwritten)  # `write` below counts these again.
        if self.repeated:
            self.repeated = repeated
        if unwritten:
            self.write(unwritten)

    def durable(self, through_bytes: int) -> int:
        """Note that the journal has made this many bytes durable. Return the sequence number of the
        last write that this newly confirms, or 0 if there is none."""
        if self.repair_end_bytes <= through_bytes:
            self.repair_end_bytes = 0
        sequence = 0
        while self.writes and self.writes[0][0] <= through_bytes:
            _, sequence = self.writes.popleft()
        return sequence


def entry_in(slot: memoryview) -> Entry:
    """Return the entry in an ENTRY slot without its padding."""
    head = slots.unpack_entry(slot)
    body = bytes(slot[slots.ENTRY_HEADER_BYTES :])
    return Entry(head.index, head.term, head.time_ns, head.kind, body, head.note)


def _padded(slot: bytes) -> bytes:
    return slot + bytes(-len(slot) % 8)
