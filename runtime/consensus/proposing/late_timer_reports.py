"""Tells the operator, in a leader's output, about timers that are late.

Guarantees: if requests wait for timers long enough for users to notice, one line reports the start
of the wait and another its end, unless an earlier wait was reported just before. Timers that keep
falling behind get a warning each minute, whether or not requests wait for them. These lines name
the busiest timer method.

A request normally waits until the timers that were due before it have fired (timers_first.py). A
*backlog* is more due timers than one log entry can fire.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from attrs import define, field

from ..._native import ffi
from ...replica.config import NS_PER_MS, NS_PER_S

if TYPE_CHECKING:
    from ..._native import CData

NOTICED_NS = 250 * NS_PER_MS
"""A shorter wait than this is not reported."""
WAITS_APART_NS = 10 * NS_PER_S
"""After a wait that was reported, the next is reported only if it lasts beyond this time."""
COMPARED_NS = 5 * NS_PER_S
"""Timers are falling behind if they are later than they were this long ago, when they were late too."""
LATE_NS = NS_PER_S
WARNINGS_APART_NS = 60 * NS_PER_S
REMEDY = "make that method cheaper or rarer, or give its schedule catch_up=False"


@define(eq=False)
class LateTimerReports:
    """The reports of one replica."""

    outlook: CData
    """The forecast of the app's timers (`struct timer_outlook`), which the logic process writes to
    shared memory."""
    report: Callable[[dict[str, Any]], None]
    _reported_wait_ns: int | None = field(default=None, init=False)
    """When the present wait began, if it has been reported."""
    _next_wait_report_ns: int = field(default=0, init=False)
    _next_comparison_ns: int = field(default=0, init=False)
    _earlier_lateness_ns: int = field(default=0, init=False)
    _next_warning_ns: int = field(default=0, init=False)

    def follow_wait(self, began_ns: int | None, late_ns: int, now_ns: int) -> None:
        """Report the start and the end of a wait for timers. Call this several times a second.

        `began_ns` is when requests began to wait for a backlog of timers, or None if they do not
        wait.
        """
        # The wait that was reported has ended, even if another has begun since.
        if self._reported_wait_ns is not None and self._reported_wait_ns != began_ns:
            waited = _seconds(now_ns - self._reported_wait_ns)
            self.report({"notice": f"Requests no longer wait for timers, after {waited}."})
            self._reported_wait_ns, self._next_wait_report_ns = None, now_ns + WAITS_APART_NS
        if began_ns is None or self._reported_wait_ns is not None:
            return
        if now_ns >= max(began_ns + NOTICED_NS, self._next_wait_report_ns):
            self._reported_wait_ns = began_ns
            notice = f"Requests wait for timers that are {_seconds(late_ns)} late{self._busiest()}."
            self.report({"notice": notice})

    def follow_lateness(self, late_ns: int, now_ns: int, *, requests_wait: bool) -> None:
        """Warn if the timers keep falling further behind. Call this several times a second."""
        if now_ns < self._next_comparison_ns:
            return
        is_falling_behind = LATE_NS <= self._earlier_lateness_ns < late_ns
        self._earlier_lateness_ns, self._next_comparison_ns = late_ns, now_ns + COMPARED_NS
        if not is_falling_behind or now_ns < self._next_warning_ns:
            return
        self._next_warning_ns = now_ns + WARNINGS_APART_NS
        warning = (
            f"The timers are {_seconds(late_ns)} late, and falling further behind{self._busiest()}. "
            f"Unless this is a single burst, {REMEDY}."
        )
        if requests_wait:
            warning += (
                " Requests wait for them, but releases do not: one with App(wait_for_timers_s=0) "
                "lets requests overtake them."
            )
        self.report({"warning": warning})

    def wait_ran_out(self, wait_ns: int) -> None:
        """Warn that requests have waited for the app's whole `wait_for_timers_s`."""
        warning = (
            f"The timers are still late after {wait_ns / NS_PER_S:g} s (wait_for_timers_s), so "
            f"requests now overtake them until they have caught up{self._busiest()}. To prevent "
            f"this, {REMEDY}."
        )
        self.report({"warning": warning})

    def order_restored(self) -> None:
        """Report that the backlog which outlasted `wait_for_timers_s` is gone."""
        self.report({"notice": "The timers have caught up, and requests follow them again."})

    def _busiest(self) -> str:
        name = ffi.string(self.outlook.busiest).decode(errors="replace")
        return f"; the busiest is {name}" if name else ""


def _seconds(time_ns: int) -> str:
    return f"{time_ns / NS_PER_S:,.1f} s"
