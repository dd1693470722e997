"""The clock of a process, and log time.

`Clock` has the wall clock and the monotonic clock. Tests and rehearsals shift the wall clock by
`wall_offset_ns`.

The leader stamps each entry of the log with *log time*, the only time that handlers see, which
never goes backwards. It advances with the leader's monotonic clock, so that setting the wall clock
does not disturb it, and then tracks the wall clock. If log time is behind, because the clock was
set forward or the machine slept, it jumps forward; if it is ahead, it runs at half speed until the
clock has caught up. Half speed is a compromise: until the clock has caught up, a timer for a time
of day fires early, and a timer for a duration takes up to twice as long.

Which wall clock is right is decided elsewhere (runtime/consensus/member_clocks.py).
"""

import time

from attrs import define, frozen

NEAR_NS = 100_000_000
"""Log time is not adjusted while it is within this distance of the wall clock."""


@define
class Clock:
    """The clocks that a process may read."""

    wall_offset_ns: int = 0

    monotonic_ns = staticmethod(time.monotonic_ns)
    """Nanoseconds of the monotonic clock, comparable between the processes of one machine."""

    def wall_ns(self) -> int:
        """Return the wall clock in nanoseconds since the epoch."""
        return time.time_ns() + self.wall_offset_ns


@frozen
class WallTime:
    """The time of day as an interval of uncertainty, in nanoseconds."""

    earliest_ns: int
    latest_ns: int

    def ahead_ns(self, log_ns: int) -> int:
        """Return how far a log time is ahead of this interval; negative if it is behind."""
        return log_ns - min(max(log_ns, self.earliest_ns), self.latest_ns)


@define
class LogTime:
    """The leader's log time within one term. It was `base_log_ns` when the monotonic clock read
    `base_monotonic_ns`, and has advanced at a constant speed since."""

    base_log_ns: int
    base_monotonic_ns: int
    halvings: int = 0
    """This is 1 while log time runs at half speed, and otherwise 0. The C code computes log time
    from these three fields too."""

    @classmethod
    def start_term(cls, now_ns: int, last_log_ns: int, wall: WallTime) -> LogTime:
        """Start log time for a new term. The log ends at `last_log_ns`, or is empty (0)."""
        log_time = cls(max(last_log_ns, wall.earliest_ns), now_ns)
        log_time.follow(now_ns, wall)
        return log_time

    def at(self, monotonic_ns: int) -> int:
        """Return the log time at a reading of the monotonic clock.

        It is rounded up to whole microseconds, the precision of `context.now`. So a timer for the
        time `now + delay` has the same deadline as a timer for the duration `delay`.
        """
        elapsed_ns = max(0, monotonic_ns - self.base_monotonic_ns)
        exact_ns = self.base_log_ns + (elapsed_ns >> self.halvings)
        return exact_ns + -exact_ns % 1_000

    def reached_at(self, log_ns: int) -> int:
        """Return the reading of the monotonic clock at which log time reaches `log_ns`."""
        return self.base_monotonic_ns + ((log_ns - self.base_log_ns) << self.halvings)

    def follow(self, now_ns: int, wall: WallTime) -> None:
        """Jump or slew towards the wall clock, which read `wall` at monotonic time `now_ns`."""
        log_ns = self.at(now_ns)
        ahead_ns = wall.ahead_ns(log_ns)
        if ahead_ns < -NEAR_NS:
            self.base_log_ns, self.base_monotonic_ns, self.halvings = log_ns - ahead_ns, now_ns, 0
            return
        # Slow down once log time is NEAR_NS ahead, and stay slow until it is not ahead at all.
        tolerated_ns = 0 if self.halvings else NEAR_NS
        halvings = 1 if ahead_ns > tolerated_ns else 0
        if halvings != self.halvings:
            self.base_log_ns, self.base_monotonic_ns, self.halvings = log_ns, now_ns, halvings
