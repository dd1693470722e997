"""Knows for which log indexes each result of a live query is valid. No I/O.

A result is *outdated* once something that it has read has changed. One whose answer rarely changes
is only *suspected* instead, until a recheck decides (rechecks.py).

The cluster reports what each run has read, and what has changed since an index
(actors/system_messages/web_requests.py). If it reports neither, every result depends on everything.

Guarantees: a query would give the same answer at every index from `Result.index` to `valid_through`.
A report costs nothing for a result that has read nothing near its changes.

Answers and reports arrive on one connection, in the order of their indexes. Only a large answer can
be overtaken by reports, and it is compared with those reports when it arrives.

A *live query* is one whose answer a page is sent again whenever it changes. "Index" has two senses
here. `Result.index`, `Results.index` and `Report.after` are positions in the log. An index with a
*number*, *entries* and *ranges* is one of the app's sorted indexes of actors.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable

from attrs import define, field, frozen

from ....actors.system_messages.web_requests import Changes, IndexRange, Tracked

REPORTS_KEPT = 64
"""How many reports of changes are kept. An answer that more reports than this have overtaken counts
as outdated."""
PREFIX_BYTES_MAX = 64
"""Each prefix of a changed entry is looked up. This many bytes tell most values apart."""

Dependency = tuple[str, int]
"""Something that a result depends on, which is one of:

- ("actor", its hash): one actor.
- ("type", id): all actors of a type, so that a change to any of them matters.
- ("near", id): some actors of a type. A report has this only if it cannot list the changed actors.
- ("index", number): some entries of an index. A report has this only if it cannot list the changed
  entries.
- ANYTHING: every report has this.
"""
ANYTHING = ("anything", 0)
Prefix = tuple[int, bytes]
"""The number of an index, and the bytes with which some of its entries begin."""


def _common_prefix(start: bytes, end: bytes) -> bytes:
    prefix = start[:PREFIX_BYTES_MAX]
    while not end.startswith(prefix):
        prefix = prefix[:-1]
    return prefix


@frozen
class Reads:
    """What one run of a query has read."""

    dependencies: frozenset[Dependency] = frozenset()
    ranges: tuple[IndexRange, ...] = ()

    @classmethod
    def of(cls, tracked: Tracked | None) -> Reads:
        """Convert the cluster's description, if there is one."""
        if tracked is None:
            return cls(frozenset([ANYTHING]))
        dependencies = [("actor", actor) for actor in tracked.actors]
        dependencies += [("near", id) for id in tracked.actor_types]
        dependencies += [("type", id) for id in tracked.whole_types]
        dependencies += [("index", number) for number, _, _ in tracked.ranges]
        return cls(frozenset(dependencies), tracked.ranges)

    def lookup_keys(self) -> frozenset[Dependency | Prefix]:
        """Return the keys under which reports find these reads.

        A range is filed under the prefix that its two bounds have in common, since every entry in
        the range begins with that prefix. A report looks up all prefixes of each changed entry.
        """
        return self.dependencies | {
            (number, _common_prefix(start, end)) for number, start, end in self.ranges
        }


@frozen
class Report:
    """What has changed after a log index."""

    after: int
    touched: frozenset[Dependency]
    entries: dict[int, list[bytes]]
    """The sorted changed entries of each index, by its number."""

    @classmethod
    def of(cls, after: int, changes: Changes) -> Report:
        """Convert the cluster's description."""
        touched = [ANYTHING, *(("type", id) for id in changes.actor_types)]
        if changes.actors is None:
            touched += [("near", id) for id in changes.actor_types]
        else:
            touched += [("actor", actor) for actor in changes.actors]
        touched += [("index", number) for number, listed in changes.entries if listed is None]
        entries = {number: sorted(listed) for number, listed in changes.entries if listed}
        return cls(after, frozenset(touched), entries)

    def lookup_keys(self) -> frozenset[Dependency | Prefix]:
        """Return the keys of all reads that it may concern."""
        return self.touched | {
            (number, entry[:length])
            for number, entries in self.entries.items()
            for entry in entries
            for length in range(min(len(entry), PREFIX_BYTES_MAX) + 1)
        }

    def concerns(self, reads: Reads) -> bool:
        """Return whether any of these reads may have another result now."""
        if not self.touched.isdisjoint(reads.dependencies):
            return True
        for number, start, end in reads.ranges:
            entries = self.entries.get(number, ())
            has_change_in_range = bisect_left(entries, start) < bisect_left(entries, end)
            if has_change_in_range:
                return True
        return False


@define(eq=False)
class Result:
    """One run of a query."""

    index: int
    reads: Reads
    size_bytes: int
    expires_s: float | None = None
    """When the query has to run again even if nothing changes."""
    last_index: int | None = field(default=None, init=False)
    """The last log index at which the result is known to be valid, once it is outdated or
    suspected."""
    is_rechecked: bool = field(default=False, init=False)
    """Whether a change makes the result suspected instead of outdated (rechecks.py)."""
    is_suspected: bool = field(default=False, init=False)


@define(eq=False)
class Results:
    """The results that are not outdated."""

    index: int = 0
    """Changes are known up to here."""
    awaiting_recheck: dict[Result, None] = field(factory=dict[Result, None], init=False)
    """The suspected results that have not been sent again, oldest first."""
    _current: set[Result] = field(factory=set[Result], init=False)
    _expiring: dict[Result, float] = field(factory=dict[Result, float], init=False)
    _readers: dict[Dependency | Prefix, set[Result]] = field(factory=dict, init=False)
    """The current results, under each of their `Reads.lookup_keys`."""
    _reports: deque[Report] = field(factory=lambda: deque(maxlen=REPORTS_KEPT), init=False)
    """The last reports, without a gap."""

    def valid_through(self, result: Result) -> int:
        """Return the last log index at which a result is known to be valid."""
        if result.last_index is not None:
            return result.last_index
        return max(result.index, self.index)

    def add(self, result: Result) -> None:
        """Follow a result that has just arrived."""
        if self._is_overtaken(result):
            result.last_index = result.index
            return
        self._current.add(result)
        if result.expires_s is not None:
            self._expiring[result] = result.expires_s
        for key in result.reads.lookup_keys():
            self._readers.setdefault(key, set()).add(result)

    def _is_overtaken(self, result: Result) -> bool:
        """Return whether a report that arrived before this result may have changed what the result
        has read.

        The search goes back until a report reaches the result's index. If the kept reports do not
        reach that far, the result counts as overtaken.
        """
        if result.index >= self.index:
            return False
        for report in reversed(self._reports):
            if report.concerns(result.reads):
                return True
            if report.after <= result.index:
                return False
        return True

    def outdate(self, result: Result) -> None:
        """Stop following a result."""
        if result not in self._current:
            return
        result.last_index = self.valid_through(result)
        result.is_suspected = False
        self.awaiting_recheck.pop(result, None)
        self._current.remove(result)
        self._expiring.pop(result, None)
        for key in result.reads.lookup_keys():
            self._readers[key].remove(result)
            if not self._readers[key]:
                del self._readers[key]

    def clear_suspicion(self, result: Result, index: int) -> bool:
        """Note that a suspected result is right at this index. Returns False if that comes too late."""
        if not result.is_suspected or index < self.index:
            return False
        result.index = index
        result.last_index = None
        result.is_suspected = False
        return True

    def _outdate_each(self, results: Iterable[Result]) -> list[Result]:
        outdated = [*results]
        for result in outdated:
            self.outdate(result)
        return outdated

    def outdate_all(self) -> list[Result]:
        """Outdate every result, and return them."""
        self._reports.clear()
        return self._outdate_each(self._current)

    def expire(self, now_s: float) -> list[Result]:
        """Outdate the results whose time has come, and return them."""
        return self._outdate_each(each for each, at_s in self._expiring.items() if at_s <= now_s)

    def _concerned_by(self, report: Report) -> set[Result]:
        """Return the results that a report affects. A shared dependency settles that. A shared
        prefix only makes a result a candidate, whose ranges are then compared with the changed
        entries."""
        concerned = set[Result]().union(*(self._readers.get(key, ()) for key in report.touched))
        prefixes = report.lookup_keys() - report.touched
        sharing_prefix = {result for key in prefixes for result in self._readers.get(key, ())}
        candidates = sharing_prefix - concerned
        return concerned.union(result for result in candidates if report.concerns(result.reads))

    def changed(self, index: int, changes: Changes | None) -> list[Result]:
        """Apply the changes up to an index, which are None if they are unknown. Returns the results
        that they outdate."""
        if index == self.index:
            return []
        if changes is None:
            self._reports.clear()
            concerned = self._current
        else:
            report = Report.of(self.index, changes)
            self._reports.append(report)
            concerned = self._concerned_by(report)
        outdated: list[Result] = []
        for result in concerned:
            has_seen_changes = result.index >= index
            if has_seen_changes or result.is_suspected:
                continue
            if result.is_rechecked:
                result.last_index = self.valid_through(result)
                result.is_suspected = True
                self.awaiting_recheck[result] = None
            else:
                outdated.append(result)
        self._outdate_each(outdated)
        self.index = index
        return outdated
