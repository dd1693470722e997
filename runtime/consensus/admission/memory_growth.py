"""Tells steady growth of memory from the jumps that garbage or a large answer causes.

memory_room.py publishes the resulting rate as a metric.
"""

from collections import deque

from attrs import define, field

from ...replica.config import NS_PER_S

PERIOD_NS, PERIODS = 2 * NS_PER_S, 3


@define(eq=False)
class MemoryGrowth:
    """A measurement of memory's growth. It reports the slowest of the last few periods, so a single
    jump does not count."""

    _last: tuple[int, int] | None = field(default=None, init=False)
    """The (time, size) at which the current period began."""
    _rates: deque[int] = field(factory=lambda: deque([0] * PERIODS, PERIODS), init=False)

    def measure(self, now_ns: int, size_bytes: int) -> int:
        """Take the current size, and return the growth in bytes per second."""
        self._last = last_ns, last_bytes = self._last or (now_ns, size_bytes)
        if now_ns - last_ns >= PERIOD_NS:
            self._rates.append(max(0, size_bytes - last_bytes) * NS_PER_S // (now_ns - last_ns))
            self._last = now_ns, size_bytes
        return min(self._rates)
