"""Tracks the entries with clients' commands that a leader has proposed, until the logic process
(*logic*) has applied them.

A leader that steps down refuses these commands. Clients send them again to the next leader under
the same numbers, and a command that was committed after all is answered with its cached reply, so
it runs only once. This file also measures how long each entry took until it was durable, and until
it was applied.
"""

from collections import deque
from collections.abc import Iterable, Iterator

from attrs import define, field

from ...shm import Counters
from ..metrics.definitions import record_reached


@define(eq=False)
class Proposals:
    """The entries, in the order of the log."""

    counters: Counters
    _reached: deque[tuple[int, int]] = field(factory=deque[tuple[int, int]], init=False)
    """(index, time) of each write that became durable, until it is recorded."""
    _undurable: deque[tuple[int, int]] = field(factory=deque[tuple[int, int]], init=False)
    """The entries that are not yet recorded as durable, as (index, time of the proposal)."""
    _unapplied: deque[tuple[int, int, bytes, int]] = field(
        factory=deque[tuple[int, int, bytes, int]], init=False
    )
    """The entries that logic has not applied, as (index, time of the proposal, body, number of
    commands)."""

    def add(self, index: int, now_ns: int, body: bytes, count: int) -> None:
        """Add an entry that was just proposed."""
        self._undurable.append((index, now_ns))
        self._unapplied.append((index, now_ns, body, count))

    def newest(self, last: int) -> tuple[int, bytes, int] | None:
        """Return (time of the proposal, body, number of commands) for the log's last entry, or None
        if that is not an unapplied proposal."""
        unapplied = self._unapplied
        if not unapplied:
            return None
        index, proposed_ns, body, count = unapplied[-1]
        return (proposed_ns, body, count) if index == last else None

    def durable(self, through: int, now_ns: int) -> None:
        """Note that the entries up to `through` are durable on this replica. Their times are
        recorded only when the next entries are applied, so that logic gets its entries first."""
        if self._undurable:
            self._reached.append((through, now_ns))

    def applied(self, through: int, now_ns: int) -> None:
        """Remove the entries that logic has applied, and record their times."""
        histogram = self.counters.histograms["sequenced_to_durable_ns"]
        while self._reached:
            durable_index, durable_ns = self._reached.popleft()
            record_reached(self._undurable, durable_index, durable_ns, histogram)
        histogram = self.counters.histograms["sequenced_to_applied_ns"]
        record_reached(self._unapplied, through, now_ns, histogram)

    @property
    def commands(self) -> int:
        """How many commands logic has not applied."""
        return sum(count for _, _, _, count in self._unapplied)

    def all_after(self, applied: int) -> bool:
        """Return whether all of these entries come after `applied`, the last entry that logic has
        applied."""
        undurable, unapplied = self._undurable, self._unapplied
        # Both queues are in the order of the log, so only the index of each one's first entry
        # counts.
        if undurable and undurable[0][0] <= applied:
            return False
        return not unapplied or unapplied[0][0] > applied

    def in_flight(self) -> tuple[int, dict[int, tuple[int, int]], list[tuple[int, int]]]:
        """Return the state that the fast path (the main loop in C) starts from.

        It has three parts: the first entry that is not recorded as durable, or 0; each unapplied
        entry's (time, count) by index; and the durable writes whose times are not recorded yet.
        """
        undurable = self._undurable[0][0] if self._undurable else 0
        known = {index: (since_ns, count) for index, since_ns, _, count in self._unapplied}
        return undurable, known, list(self._reached)

    def replace(
        self,
        undurable: int,
        in_flight: Iterable[tuple[int, int, bytes, int]],
        reached: Iterable[tuple[int, int]],
    ) -> None:
        """Adopt the state in which the fast path has stopped.

        `undurable` is the first entry that is not recorded as durable. `in_flight` and `reached`
        become `_unapplied` and `_reached`.
        """
        self._unapplied = deque(in_flight)
        self._undurable = deque(
            (index, since_ns) for index, since_ns, _, _ in self._unapplied if index >= undurable
        )
        self._reached = deque(reached)

    def take_back(self) -> Iterator[tuple[bytes, int]]:
        """Remove all entries, and yield (body, count) for each that logic has not applied."""
        self._reached.clear()
        self._undurable.clear()
        while self._unapplied:
            _, _, body, count = self._unapplied.popleft()
            yield body, count
