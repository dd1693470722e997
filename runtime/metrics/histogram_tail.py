"""Follows the slow end of a histogram that another process writes, at no cost to that process."""

from collections import Counter

from attrs import define, field

from ...shm import Histogram


@define(eq=False)
class HistogramTail:
    """Finds the new values of a histogram that reach a threshold."""

    histogram: Histogram
    slow_ns: int
    _counts: Counter[int] = field(factory=Counter[int], init=False)
    _sum_ns: int = field(default=0, init=False)

    def take(self) -> Counter[int]:
        """Return the slow values since the last call, with their counts."""
        # The values since the last copy add up to less than the threshold, so none of them reaches
        # it.
        if self.histogram.sum - self._sum_ns < self.slow_ns:
            return Counter()  # This saves a copy of the buckets.
        snapshot, before = self.histogram.snapshot(), self._counts
        self._sum_ns = snapshot.sum
        self._counts = Counter(
            {ns: count for ns, count in snapshot.counted() if ns >= self.slow_ns}
        )
        return self._counts - before
