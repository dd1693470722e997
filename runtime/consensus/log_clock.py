"""Keeps a leader's log time in step with the wall clock, and reports when they differ.

*Log time* is the time that the leader records in each entry, and the only time that handlers see.
replica/clock.py defines how it is adjusted. A forward jump of more than LEAP_NS is a *leap*. The
log records a leap as time that did not elapse, as it does the gap before a new term, so that the
leap expires no client's session.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ..replica.clock import LogTime
from .member_clocks import MemberClocks, duration

LEAP_NS = 1_000_000_000
"""The smallest forward jump of the clock that counts as a leap. It is also the smallest skew
between log time and the clock that is reported."""
LONG_GAP_NS = 30 * 86_400 * 1_000_000_000
"""If a term starts this long after the log's last entry, the operator is asked to check the
clock."""


@define(eq=False)
class LogClock:
    """The log time of the terms that this replica leads."""

    clocks: MemberClocks
    report: Callable[[dict[str, Any]], None]
    time: LogTime | None = field(default=None, init=False)
    """The log time of this term, or None while this replica does not lead."""
    _is_reported: bool = field(default=False, init=False)
    """Whether the operator has been warned that log time is ahead."""

    def start_term(self, last_ns: int) -> None:
        """Start the log time of a new term. `last_ns` is the time of the log's last entry, or 0 if
        the log is empty."""
        now_ns, wall = self.clocks.clock.monotonic_ns(), self.clocks.wall()
        self.time = LogTime.start_term(now_ns, last_ns, wall)
        gap_ns = self.time.base_log_ns - last_ns
        if last_ns and gap_ns > LONG_GAP_NS:
            self.report(
                {
                    "notice": (
                        f"The log's last entry is {duration(gap_ns)} old according to the clock. "
                        "If it is not really that old, correct the clock."
                    )
                }
            )
        self._report_skew()

    def stop(self) -> None:
        """Stop keeping log time, because this leader's term has ended."""
        self.time = None

    def leap_ns(self) -> int:
        """Return the size of a forward jump in log time that must be logged, or 0."""
        behind_ns = -self.ahead_ns()
        return behind_ns if behind_ns > LEAP_NS else 0

    def follow(self) -> None:
        """Move log time to the wall clock, or toward it."""
        assert self.time is not None
        leap_ns = self.leap_ns()
        self.time.follow(self.clocks.clock.monotonic_ns(), self.clocks.wall())
        if leap_ns:
            cause = "the clock was set, or this machine was suspended"
            self.report({"notice": f"Log time went forward by {duration(leap_ns)}: {cause}."})
        self._report_skew()

    def ahead_ns(self) -> int:
        """Return how far log time is ahead of the wall clock; negative if it is behind."""
        if self.time is None:
            return 0
        now_ns = self.clocks.clock.monotonic_ns()
        return self.clocks.wall().ahead_ns(self.time.at(now_ns))

    def warning(self) -> str:
        """Return a message saying that log time is ahead, and for how long; empty if it is not."""
        ahead_ns = self.ahead_ns()
        if ahead_ns <= LEAP_NS:
            return ""
        return (
            f"Log time is {duration(ahead_ns)} ahead of the clock, because a leader's clock was "
            "once too fast. Log time runs at half speed until the clock has caught up, in "
            f"{duration(2 * ahead_ns)}; timers for a time of day fire early until then."
        )

    def status(self) -> dict[str, Any]:
        """Return the clock and log time, for `leftfold status`."""
        wrong = self.clocks.wrong()
        return {
            "log_ahead_s": round(self.ahead_ns() / 1e9, 1),
            "ahead_s": {str(id): round(ns / 1e9, 1) for id, ns in sorted(wrong.items())},
            "notes": [note for note in (self.clocks.warning(), self.warning()) if note],
        }

    def _report_skew(self) -> None:
        """Report once when log time gets ahead, and once when it is back in step."""
        message = self.warning()
        if message and not self._is_reported:
            self._is_reported = True
            self.report({"warning": message})
        elif self._is_reported and self.ahead_ns() <= 0:
            self._is_reported = False
            self.report({"notice": "Log time matches the clock again."})
