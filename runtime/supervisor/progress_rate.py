"""Estimates how fast a replay or a restore advances, and when it will end.

The supervisor shows these figures while a replica starts, and loads its snapshot or applies its log
again.
"""

import time
from typing import Any

from attrs import define, field

MEASURED_S_MIN = 0.2
"""The shortest time over which a rate is computed."""


@define
class ProgressRate:
    """Computes the rate of a long task since its first report, and the remaining time.

    The total may grow, as it does for a follower that catches up under load. So the remaining time
    is based on how fast the backlog has shrunk since its peak, and is unknown at a new peak.
    """

    began_s: float = field(default=0.0, init=False)
    began_at: int | None = field(default=None, init=False)
    peak_s: float = field(default=0.0, init=False)
    peak_backlog: int = field(default=0, init=False)

    def details(self, done: int, of: int) -> dict[str, Any]:
        """Return the rate per second and the seconds left, which are None while unknown."""
        now_s, backlog = time.monotonic(), of - done
        if self.began_at is None or done < self.began_at:
            self.began_s, self.began_at = now_s, done
            self.peak_s, self.peak_backlog = now_s, backlog
        elif backlog > self.peak_backlog:
            self.peak_s, self.peak_backlog = now_s, backlog
        rate = _per_second(done - self.began_at, now_s - self.began_s)
        gain = _per_second(self.peak_backlog - backlog, now_s - self.peak_s)
        left_s = round(backlog / gain, 1) if gain and backlog >= 0 else None
        return {"rate": round(rate, 1), "left_s": left_s}


def _per_second(count: int, elapsed_s: float) -> float:
    return count / elapsed_s if elapsed_s >= MEASURED_S_MIN else 0.0
