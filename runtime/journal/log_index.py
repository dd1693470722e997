"""The index of the log, in memory: the positions of the entries on disk, and term, vote and commit.

The log is stored in files called *segments*, with one *record* for each batch of writes. A record's
body is a run of *slots*, which are typed messages: ENTRY, TRUNCATE, or HARD_STATE for term, vote
and commit. To *fold* a record is to update the index with it.

The journal updates it with each batch that it writes, and with each record that it reads during
recovery. Only slot headers are parsed, except for two kinds of entry. A SKIP entry names a command
that is not to be run, and a CONFIGURATION entry changes the membership. A replica must know both
before it replays anything.

If an ENTRY has the index of an existing one, it replaces the log from there on, as TRUNCATE does. A
batch that would replace a committed entry, or leave a gap, raises `Inconsistent`: it is a bug or
damage on disk.

The index is sparse. Each of its rows, called a *place*, is (index, segment, offset of the record).
There is one place for every 256 KiB of the journal, and one wherever the log's order and the order
on disk differ. Between two places, the entries follow each other in the same segment. A place needs
24 bytes, so the index of a journal of 64 GiB needs 6 MiB.
"""

from array import array
from bisect import bisect_left, bisect_right
from typing import TYPE_CHECKING

from attrs import define, field

from ...actors.protocol.slot_layout import SKIP_BODY, EntryKind
from .._native import ffi, lib
from ..protocol import slots

if TYPE_CHECKING:
    from .._native import CData

PLACE_EVERY_BYTES = 256 * 1024
SLOT_BYTES_MIN = {
    slots.ENTRY: slots.ENTRY_FIELDS.size,
    slots.HARD_STATE: slots.HARD_STATE_FIELDS.size,
    slots.TRUNCATE: slots.TRUNCATE_FIELDS.size,
}


class Inconsistent(Exception):
    """A slot does not fit the log before it."""


def _indexes() -> array[int]:
    return array("Q")


@define
class LogIndex:
    """The index; see the module docstring. If the log is empty, `last` is `first - 1`."""

    term: int = 0
    voted_for: int = 0
    commit: int = 0
    first: int = 1
    last: int = 0
    last_time_ns: int | None = 0
    """The log time of the last entry. It is None after a truncation, until the entry is read."""
    origin_term: int = 0
    """The term of entry `first - 1`."""
    boundaries: list[tuple[int, int]] = field(factory=list[tuple[int, int]])
    """(first index, term) for each term that the log has entries of, in order."""
    skips: list[tuple[int, int, int]] = field(factory=list[tuple[int, int, int]])
    """(index of the SKIP entry, index and ordinal of the skipped command)."""
    configurations: list[tuple[int, bytes]] = field(factory=list[tuple[int, bytes]])
    """(index, body) of the entries that change the membership."""
    place_indexes: array[int] = field(factory=_indexes)
    place_segments: array[int] = field(factory=_indexes)
    place_offsets: array[int] = field(factory=_indexes)
    """The places, as three columns of equal length, in the order of the log."""
    truncations: int = 0
    """How often the log was truncated. After each, positions that a reader remembers are
    invalid."""
    _order_broken: bool = field(default=True, init=False)
    """Whether the next entry needs a place wherever it is written, as after a truncation."""
    _fold: CData = field(
        factory=lambda: ffi.new("struct wire_fold *"), init=False, eq=False, repr=False
    )

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        return self.boundaries[-1][1] if self.boundaries else self.origin_term

    def begin(self, first: int, last_term: int, last_time_ns: int) -> None:
        """Start with the values from the header of the oldest segment."""
        self.first, self.last = first, first - 1
        self.origin_term, self.last_time_ns = last_term, last_time_ns

    def restart(self, through: int, term: int, time_ns: int) -> None:
        """Forget all entries. The log continues after entry `through`, which is committed."""
        self.first, self.last = through + 1, through
        self.origin_term, self.last_time_ns = term, time_ns
        self.commit = through
        self.boundaries.clear()
        self.skips.clear()
        self.configurations.clear()
        for column in (self.place_indexes, self.place_segments, self.place_offsets):
            del column[:]
        self.truncations += 1
        self._order_broken = True

    def hard_state_slot(self) -> bytes:
        """Return term, vote and commit as a slot.

        Each segment begins with it, so that older segments can be removed.
        """
        return slots.pack_hard_state(self.term, self.voted_for, self.commit)

    def fold(self, run: memoryview, segment: int, offset: int) -> int:
        """Add the slots of the record at `offset` of `segment`.

        Return the index of its first ENTRY, or 0 if it has none. Raises Inconsistent.
        """
        first_index = self.fold_common_case(run, segment, offset)
        if first_index is not None:
            return first_index
        first_index = 0
        at, end = 0, len(run)
        unpack, header_bytes = slots.HEADER.unpack_from, slots.HEADER_BYTES
        while at < end:
            length, kind, _ = unpack(run, at)
            if not SLOT_BYTES_MIN.get(kind, header_bytes) <= length <= end - at:
                raise Inconsistent(f"a slot of {length} bytes with {end - at} left")
            if kind == slots.ENTRY:
                _, _, _, index, term, time_ns, entry_kind, _, _ = slots.ENTRY_FIELDS.unpack_from(
                    run, at
                )
                if index != self.last + 1:
                    self._truncate(index)
                self._append(index, term, time_ns)
                if not first_index:
                    first_index = index
                self.place(index, segment, offset)
                if entry_kind == EntryKind.SKIP:
                    if length < slots.ENTRY_HEADER_BYTES + SKIP_BODY.size:
                        raise Inconsistent(f"entry {index} is a SKIP of only {length} bytes")
                    skip = SKIP_BODY.unpack_from(run, at + slots.ENTRY_HEADER_BYTES)
                    skipped_index, skipped_ordinal = skip[:2]
                    self.skips.append((index, skipped_index, skipped_ordinal))
                elif entry_kind == EntryKind.CONFIGURATION:
                    body = bytes(run[at + slots.ENTRY_HEADER_BYTES : at + length])
                    self.configurations.append((index, body))
            elif kind == slots.HARD_STATE:
                _, _, _, self.term, self.voted_for, self.commit = (
                    slots.HARD_STATE_FIELDS.unpack_from(run, at)
                )
            elif kind == slots.TRUNCATE:
                _, _, _, index = slots.TRUNCATE_FIELDS.unpack_from(run, at)
                if index <= self.last:
                    self._truncate(index)
            else:
                raise Inconsistent(f"a slot of type {kind}, which no journal holds")
            # Slots are padded to a multiple of 8 bytes.
            at += (length + 7) & ~7
        return first_index

    def fold_common_case(self, run: memoryview, segment: int, offset: int) -> int | None:
        """Index a run of slots in a single C call, as `fold` does, if it is the common case.

        The common case is a run of hard states and of entries that continue the log in its last
        term. Return None for any other run; then nothing has changed.
        """
        if offset >= self.place_at(segment):  # A place is due, which this route does not add.
            return None
        fold = self._fold
        with ffi.from_buffer(run) as pointer:
            fold.run, fold.run_bytes = ffi.cast("uint8_t *", pointer), len(run)
            fold.last, fold.last_term = self.last, self.boundaries[-1][1]
            if not lib.wire_fold(fold):
                return None
        first: int = fold.first
        if first:
            self.last, self.last_time_ns = fold.last, fold.last_time_ns
        if fold.hard_states:
            self.term, self.voted_for, self.commit = fold.term, fold.voted_for, fold.commit
        return first

    def place_at(self, segment: int) -> int:
        """Return the offset in `segment` at which the next entry is due a place.

        0 means that the next entry gets a place at any offset, or that it begins a term. The C code
        handles neither case.
        """
        if self._order_broken or not self.boundaries or segment != self.place_segments[-1]:
            return 0
        return self.place_offsets[-1] + PLACE_EVERY_BYTES

    def check(self) -> None:
        """Check the index after a batch. Raises Inconsistent."""
        if self.commit > self.last:
            # Invariant I6 in ARCHITECTURE.md.
            raise Inconsistent(f"commit {self.commit} exceeds the last index {self.last}")

    def _append(self, index: int, term: int, time_ns: int) -> None:
        last_term = self.last_term
        if term != last_term or not self.boundaries:
            if term < last_term:
                raise Inconsistent(f"entry {index} of term {term} follows term {last_term}")
            self.boundaries.append((index, term))
        self.last, self.last_time_ns = index, time_ns

    def _truncate(self, index: int) -> None:
        """Remove the entries from `index` on."""
        if index > self.last + 1:
            raise Inconsistent(f"entry {index} follows {self.last}")
        if index <= self.commit:
            raise Inconsistent(f"entry {index} is overwritten, and {self.commit} is committed")
        while self.boundaries and self.boundaries[-1][0] >= index:
            self.boundaries.pop()
        while self.skips and self.skips[-1][0] >= index:
            self.skips.pop()
        while self.configurations and self.configurations[-1][0] >= index:
            self.configurations.pop()
        kept_count = bisect_right(self.place_indexes, index - 1)
        for column in (self.place_indexes, self.place_segments, self.place_offsets):
            del column[kept_count:]
        self.last, self.last_time_ns = index - 1, None
        self.first = min(self.first, index)
        self.truncations += 1
        self._order_broken = True

    def place(self, index: int, segment: int, offset: int) -> None:
        """Add a place for this entry, if it needs one: see the module docstring."""
        if (
            self._order_broken
            or not self.place_indexes
            or segment != self.place_segments[-1]
            or offset - self.place_offsets[-1] >= PLACE_EVERY_BYTES
        ):
            self.place_indexes.append(index)
            self.place_segments.append(segment)
            self.place_offsets.append(offset)
            self._order_broken = False

    def place_of(self, index: int) -> tuple[int, int, int, int]:
        """Return (begin, limit, segment, offset) of the place that covers an entry.

        Entries `begin` to `limit - 1` are in that segment, from the record at `offset` on.
        """
        assert self.first <= index <= self.last
        row = bisect_right(self.place_indexes, index) - 1
        next_row = row + 1
        limit = (
            self.place_indexes[next_row] if next_row < len(self.place_indexes) else self.last + 1
        )
        begin = self.place_indexes[row]
        return begin, limit, self.place_segments[row], self.place_offsets[row]

    def first_in(self, segment: int, default: int) -> int:
        """Return the first entry in this segment or a later one, or `default` if there is
        none."""
        row = bisect_left(self.place_segments, segment)
        return self.place_indexes[row] if row < len(self.place_indexes) else default

    def forget_segments_before(self, segment: int, first: int, last_term: int) -> None:
        """Forget the segments before `segment`. The log then begins with entry `first`."""
        count = bisect_right(self.place_segments, segment - 1)
        for column in (self.place_indexes, self.place_segments, self.place_offsets):
            del column[:count]
        # The term of the new first entry may have begun earlier. Its boundary moves up to `first`.
        boundaries = [(begin, term) for begin, term in self.boundaries if begin > first]
        if self.last >= first:
            boundaries.insert(0, (first, self.term_at(first)))
        self.boundaries[:] = boundaries
        self.first, self.origin_term = first, last_term
        self.skips[:] = [skip for skip in self.skips if skip[0] >= first]
        self.configurations[:] = [
            configuration for configuration in self.configurations if configuration[0] >= first
        ]

    def term_at(self, index: int) -> int:
        """Return the term of an entry, which may also be `first - 1`."""
        assert self.first - 1 <= index <= self.last
        origin = (0, self.origin_term)
        begun = (boundary for boundary in self.boundaries if boundary[0] <= index)
        _, term = max(begun, default=origin)
        return term

    def recovered(self) -> slots.Recovered:
        """Return the summary for consensus. `last_time_ns` must be known."""
        assert self.last_time_ns is not None
        return slots.Recovered(
            self.term,
            self.voted_for,
            self.commit,
            self.first,
            self.last,
            self.last_time_ns,
            self.last_term,
            tuple(self.boundaries),
            tuple((index, ordinal) for _, index, ordinal in self.skips),
            origin_term=self.origin_term,
            configurations=tuple(self.configurations),
        )
