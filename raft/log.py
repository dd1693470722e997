"""The log as the core sees it: which term each index has, and the recent bodies.

    first                                  recent_first               last
      │ terms known, bodies on disk only        │ bodies in memory      │
      ├──────────────────────────────────────────┼───────────────────────┤
      boundaries: [(1, t1), (48, t2), (913, t5)]     one pair per term that has entries

Guarantees: `term_at` works for every retained index and for the one before `first`, whether or not
the body is in memory; indexes have no gaps; terms never decrease. The bodies in memory are a suffix
of the log. core.py tracks what is durable, committed and applied; the shell, which is the program
around the core, owns the disk.

The shell has a fast path that replicates entries without calling the core (bulk_steps.py). It then
appends many at once as a *pack*, which keeps them in the shell's own encoding. Most are never read
again, so a pack is unpacked only on demand, and is evicted as a unit.

Section numbers are those of the Raft paper, extended version.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise

from attrs import frozen

from .errors import StateLost
from .messages import Entry


@frozen
class Packed:
    """Entries `first` … `last` (at least one) in the shell's encoding, all in the log's last
    term."""

    first: int
    last: int
    last_time_ns: int
    packed_bytes: int
    unpack: Callable[[], Iterable[Entry]]


class Log:
    """Recent entries, and the term of every retained index.

    Built from what the journal recovered: `first` and `last` retained index (last = first - 1 if
    there is none), the last term and log time, and for each term the first index that has it.
    After a snapshot at S, first = S + 1, and the first boundary covers S.
    """

    def __init__(
        self,
        first: int = 1,
        last: int = 0,
        last_term: int = 0,
        boundaries: Sequence[tuple[int, int]] = (),
        last_time_ns: int = 0,
    ) -> None:
        assert first >= 1 and last >= first - 1, (first, last)
        self.first: int = first
        self.last: int = last
        self.last_time_ns: int = last_time_ns
        self.recent_bytes: int = 0
        self._recent: dict[int, Entry] = {}
        self._packed: deque[Packed] = deque()  # In order. Their entries are not in `_recent`.
        self._recent_first = last + 1
        # Two parallel lists: the term `_terms[n]` begins at the index `_starts[n]`.
        self._starts = [start for start, _ in boundaries]
        self._terms = [term for _, term in boundaries]
        starts_rise = all(earlier < later for earlier, later in pairwise(self._starts))
        terms_rise = all(earlier < later for earlier, later in pairwise(self._terms))
        # The table must give every entry a term, and list no term that begins after the last entry.
        covered = not self._starts or self._starts[-1] <= last
        if last >= first:
            covered = bool(self._starts) and self._starts[0] <= first and covered
        if not (starts_rise and terms_rise and covered and self.last_term == last_term):
            raise StateLost(
                f"The recovered log {first}…{last} (last term {last_term}) contradicts "
                f"its table of terms {list(boundaries)}."
            )

    @property
    def last_term(self) -> int:
        """The term of the last entry, or of the snapshot that the log continues."""
        return self._terms[-1] if self._terms else 0

    @property
    def recent_first(self) -> int:
        """The first index whose body is in memory; last + 1 if none is."""
        return self._recent_first

    @property
    def boundaries(self) -> tuple[tuple[int, int], ...]:
        """(first index of term, term) for each term that has entries here."""
        return tuple(zip(self._starts, self._terms, strict=True))

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`. It is 0 at index 0, and None outside the log."""
        if index == 0:
            return 0
        if index > self.last or index < self.first - 1:
            return None
        position = bisect_right(self._starts, index) - 1
        return self._terms[position] if position >= 0 else None

    def last_index_of_term_at_most(self, term: int, index: int) -> int:
        """Return the highest index <= `index` whose term is <= `term`, or else `first - 1`.

        After a refused AppendEntries, the follower and the leader both use this to step back over a
        whole conflicting term at once (end of §5.3).
        """
        index = min(index, self.last)
        position = bisect_right(self._starts, index) - 1
        while position >= 0 and self._terms[position] > term:
            index = self._starts[position] - 1
            position -= 1
        return max(index, self.first - 1)

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Is a log with this end at least as up to date as this one? (§5.4.1)"""
        return (last_term, last_index) >= (self.last_term, self.last)

    def entries(self, first: int, last: int) -> tuple[Entry, ...] | None:
        """Return entries `first` … `last`, or None if they must be read from the journal."""
        assert self.first <= first and last <= self.last, (first, last)
        if first < self._recent_first:
            return None
        if first == last:  # The common case with one closed-loop client.
            return (self._entry(first),)
        return tuple([self._entry(index) for index in range(first, last + 1)])

    def entries_upto(self, first: int, bytes_max: int) -> tuple[Entry, ...] | None:
        """Return entries from `first` on: at least one, and otherwise at most `bytes_max` of
        bodies.

        The result is None if they must be read from the journal, and empty if there are none.
        """
        assert self.first <= first
        if first > self.last:
            return ()
        if first < self._recent_first:
            return None
        entries: list[Entry] = []
        total = 0
        for index in range(first, self.last + 1):
            entry = self._entry(index)
            total += len(entry.body)
            if entries and total > bytes_max:
                break
            entries.append(entry)
        return tuple(entries)

    def append(self, entries: Iterable[Entry]) -> None:
        """Add entries at the end."""
        for entry in entries:
            index, term, last_term = entry.index, entry.term, self.last_term
            assert index == self.last + 1, (index, self.last)
            assert term >= last_term, (term, last_term)
            if term != last_term:
                self._starts.append(index)
                self._terms.append(term)
            self._recent[index] = entry
            self.recent_bytes += len(entry.body)
            self.last = index
            self.last_time_ns = entry.time_ns

    def append_packed(self, packed: Packed) -> None:
        """Add packed entries at the end."""
        assert packed.first == self.last + 1 <= packed.last, (packed, self.last)
        self._packed.append(packed)
        self.recent_bytes += packed.packed_bytes
        self.last, self.last_time_ns = packed.last, packed.last_time_ns

    def truncate(self, first: int) -> None:
        """Remove `first` and everything after it. The caller appends at `first` at once."""
        assert self.first <= first <= self.last, (first, self.first, self.last)
        for index in range(max(first, self._recent_first), self.last + 1):
            self._drop(index)
        self._recent_first = min(self._recent_first, first)
        while self._starts and self._starts[-1] >= first:
            del self._starts[-1], self._terms[-1]
        self.last = first - 1
        if self.last >= self._recent_first:
            self.last_time_ns = self._entry(self.last).time_ns

    def drop_bodies_below(self, index: int) -> None:
        """Forget the bodies of all entries below `index`; their terms stay known."""
        index = min(index, self.last + 1)
        while self._recent_first < index:
            packed = self._oldest_packed()
            if packed is not None and packed.last < index:
                self._packed.popleft()
                self.recent_bytes -= packed.packed_bytes
                self._recent_first = packed.last + 1
            else:
                self._drop(self._recent_first)
                self._recent_first += 1

    def drop_bodies_over(self, bytes_max: int, keep_from: int) -> None:
        """Forget the oldest bodies until at most `bytes_max` remain, but none from `keep_from`.

        A pack is evicted as a unit, so fewer may remain.
        """
        while self.recent_bytes > bytes_max and self._recent_first < keep_from:
            packed = self._oldest_packed()
            last = self._recent_first if packed is None else packed.last
            self.drop_bodies_below(min(last + 1, keep_from))

    def compact(self, first: int) -> None:
        """Forget the entries before `first`, which the journal has discarded after a snapshot."""
        assert self.first <= first <= self.last + 1, (first, self.first, self.last)
        self.drop_bodies_below(first)
        self.first = first
        # Keep the boundary that covers first - 1: AppendEntries names the term before `first`.
        keep = max(0, bisect_right(self._starts, first - 1) - 1)
        del self._starts[:keep], self._terms[:keep]

    def restart(self, index: int, term: int, time_ns: int) -> None:
        """Replace the log by a snapshot that ends at (index, term); new entries follow it."""
        self._recent.clear()
        self._packed.clear()
        self.recent_bytes = 0
        self.first, self.last = index + 1, index
        self._recent_first = index + 1
        self._starts, self._terms = [index], [term]
        self.last_time_ns = time_ns

    def _oldest_packed(self) -> Packed | None:
        """The pack that holds the oldest body in memory, if any."""
        oldest = self._packed[0] if self._packed else None
        return oldest if oldest is not None and oldest.first == self._recent_first else None

    def _drop(self, index: int) -> None:
        self.recent_bytes -= len(self._entry(index).body)
        del self._recent[index]

    def _entry(self, index: int) -> Entry:
        """Return an entry that is in memory, unpacking it if necessary."""
        entry = self._recent.get(index)
        if entry is not None:
            return entry
        at = bisect_right(self._packed, index, key=lambda packed: packed.first) - 1
        packed = self._packed[at]
        del self._packed[at]
        self.recent_bytes -= packed.packed_bytes
        for entry in packed.unpack():
            self._recent[entry.index] = entry
            self.recent_bytes += len(entry.body)
        return self._recent[index]
