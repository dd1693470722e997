"""`Clock` and `LogTime` with the import path and arguments of the first release.

The code is in replica/clock.py, which the replica uses directly, since it follows the clocks of all
members.
"""

from attrs import define

from .replica import clock as replica_clock
from .replica.clock import Clock, WallTime

__all__ = ["Clock", "LogTime"]


@define
class LogTime:
    """Log time that follows one wall clock."""

    clock: Clock
    time: replica_clock.LogTime

    @classmethod
    def start_term(
        cls, clock: Clock, last_log_ns: int, step_ns_max: int, *, accept_step: bool
    ) -> "LogTime":
        """Start log time after a log that ends at `last_log_ns`, however long ago that was."""
        del step_ns_max, accept_step
        now_ns = clock.monotonic_ns()
        return cls(clock, replica_clock.LogTime.start_term(now_ns, last_log_ns, _wall(clock)))

    def at(self, monotonic_ns: int) -> int:
        """Return the log time at a reading of the monotonic clock."""
        self.time.follow(self.clock.monotonic_ns(), _wall(self.clock))
        return self.time.at(monotonic_ns)

    def reached_at(self, log_ns: int) -> int:
        """Return the reading of the monotonic clock at which log time reaches `log_ns`."""
        return self.time.reached_at(log_ns)


def _wall(clock: Clock) -> WallTime:
    wall_ns = clock.wall_ns()
    return WallTime(wall_ns, wall_ns)
