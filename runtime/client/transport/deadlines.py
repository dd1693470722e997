"""The deadlines of all calls of an asyncio client, on one timer.

A call only stores its deadline in its request. The timer is set for the earliest one, and when it
fires, it scans the requests that are still waiting. So a call that is answered costs no timer.
"""

import asyncio
import time
from collections.abc import Callable
from math import inf

from attrs import define, field

from ..request import Request
from ..throttle import PACE_S

SCAN_GAP_S = 2e-6
"""The minimum time between two scans, for each waiting request; it bounds their share of the CPU."""

SPARE_S = 0.05
"""A second timer is set this much later, in case an exception aborts the first one's scan."""
EARLY_S = max(0.002, time.get_clock_info("monotonic").resolution)
"""How much too early an event loop may run a timer."""


@define(eq=False)
class Deadlines:
    """The timer for all deadlines. `waiting` returns the requests without an outcome."""

    waiting: Callable[[], list[Request]]
    due_s: float = field(default=inf, init=False)
    """When the timer fires. A request with an earlier deadline needs `set`."""
    _timers: list[asyncio.TimerHandle] = field(factory=list[asyncio.TimerHandle], init=False)
    _pace_s: float = field(default=-inf, init=False)
    """When the callback of `call_after_pace` is next due."""

    def set(self, due_s: float) -> None:
        """Set the timer to this time on the running loop's clock; `inf` stops it."""
        loop, replaced = asyncio.get_running_loop(), self._timers
        # The second timer fires only if a signal handler's exception aborts the first one's scan.
        times_s = (due_s, due_s + SPARE_S) if due_s < inf else ()
        self._timers = [loop.call_at(time_s, self._scan) for time_s in times_s]
        self.due_s = due_s
        for timer in replaced:
            timer.cancel()

    def call_after_pace(self, callback: Callable[[], None]) -> None:
        """Have the callback run within PACE_S, since a throttled client acts before its deadlines."""
        loop = asyncio.get_running_loop()
        if self._pace_s <= loop.time() + EARLY_S:
            self._pace_s = loop.time() + PACE_S
            loop.call_at(self._pace_s, callback)

    def _scan(self) -> None:
        """Time out the requests whose deadlines have passed, and set the timer for the next."""
        # A loop may run a timer early by the resolution of its clock.
        now_s = max(asyncio.get_running_loop().time(), self.due_s)
        next_s = inf
        requests = self.waiting()
        for request in requests:
            if request.deadline_s <= now_s:
                request.time_out()
            elif request.deadline_s < next_s:
                next_s = request.deadline_s
        self.set(max(next_s, now_s + SCAN_GAP_S * len(requests)))
