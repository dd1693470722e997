"""Limits a rate, and allows for bursts. No I/O."""

from attrs import define, field


@define(eq=False)
class Bucket:
    """A token bucket that starts full."""

    size: float
    """The most tokens that the bucket holds, which is the size of a burst."""
    per_s: float
    """How many tokens are refilled each second."""
    _used: float = field(default=0.0, init=False)
    """The tokens that were missing at `_updated_s`. After `borrow`, this may exceed `size`."""
    _updated_s: float = field(default=0.0, init=False)

    def take(self, now_s: float) -> bool:
        """Take one token, if there is one."""
        if self.borrow(1, now_s) == 0:
            return True
        self._used -= 1
        return False

    def is_empty(self, now_s: float) -> bool:
        """Return whether `take` would fail."""
        self.borrow(0, now_s)
        return self._used + 1 > self.size

    def available(self, now_s: float) -> int:
        """Return how many tokens could be taken."""
        self.borrow(0, now_s)
        return max(0, int(self.size - self._used))

    def borrow(self, count: float, now_s: float) -> float:
        """Take tokens even if there are too few. Returns the seconds until the debt is paid."""
        # This avoids `max`, which would take a third of the time of a call that every request
        # makes.
        still_used = self._used - (now_s - self._updated_s) * self.per_s
        self._used = still_used + count if still_used > 0 else count
        self._updated_s = now_s
        debt = self._used - self.size
        return debt / self.per_s if debt > 0 else 0.0
