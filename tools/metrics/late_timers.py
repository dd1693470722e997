"""Whether the app's timers are late, which of their methods is the busiest, and what to do about it.

Only the leader fires timers, so the counters of any other replica say nothing.
"""

from collections.abc import Iterator

from attrs import frozen

from ...runtime.replica.topology import CONSENSUS
from ..terminal.plurals import counted
from .handler_times import measure_logic
from .sample import Window

NOTICED_MS = 1_000
REMEDY = (
    "make timers cheaper or fewer, or give catch_up=False to a schedule whose runs may be skipped"
)


@frozen
class LateTimers:
    """The state of the timers, as `status --json` and `stat --json` show it."""

    late_ms: int = 0
    """How long the oldest timer has been due."""
    busiest_method: str | None = None
    """The timer method that took the most time in the window; None if none ran."""
    busiest_share: float = 0.0
    """The fraction of the window that the busiest method took."""
    requests_wait: bool = False
    requests_queued: int = 0
    wait_has_run_out: bool = False

    @classmethod
    def of(cls, window: Window) -> LateTimers:
        """Read the state from a window. A replica that is not running gets the defaults, since its
        last counters say nothing about the present.
        """
        now = window.after
        if not now.alive:
            return cls()
        methods = measure_logic(window) if window.seconds else []
        busiest = next((method for method in methods if method.is_timer), None)
        requests_wait = bool(now.counter(CONSENSUS, "waiting_for_timers"))
        return cls(
            late_ms=now.counter(CONSENSUS, "timers_late_ms"),
            busiest_method=None if busiest is None else busiest.label,
            busiest_share=0.0 if busiest is None else round(busiest.share, 3),
            requests_wait=requests_wait,
            requests_queued=now.counter(CONSENSUS, "requests_queued") if requests_wait else 0,
            wait_has_run_out=bool(now.counter(CONSENSUS, "timer_wait_expired")),
        )

    def lines(self) -> Iterator[str]:
        """Yield what an operator should know, which is nothing while timers are on time."""
        if self.late_ms >= NOTICED_MS or self.requests_wait or self.wait_has_run_out:
            yield f"timers are {self.late_ms / 1000:,.1f} s late{self._cause()}"
        if self.requests_wait:
            queued = counted(self.requests_queued, "request")
            yield f"requests wait for the late timers, with {queued} queued here"
        if self.wait_has_run_out:
            yield "wait_for_timers_s has run out: requests overtake timers until those have caught up"

    def _cause(self) -> str:
        """Name the busiest timer method and a remedy. Say nothing if no timer has run, as without a
        quorum, since cheaper timers would not help."""
        if self.busiest_method is None:
            return ""
        busiest = f"{self.busiest_method}, with {100 * self.busiest_share:.0f} % of logic's time"
        return f"; the busiest is {busiest}: {REMEDY}"
