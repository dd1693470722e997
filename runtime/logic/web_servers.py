"""Adds up what the web servers report about their pages, for the metrics.

A web server sends its report with each poll for changes. That poll is a query, so none of this is
replicated state, and only the leader receives the reports. A web server that has stopped reporting
no longer counts.
"""

from collections.abc import Callable

from attrs import define, field

from ...actors.system_messages.web_requests import WebLoad
from ...shm import Counters

UPDATE_NS = 250_000_000
SILENCE_NS = 3_000_000_000


@define(eq=False)
class WebServers:
    """The web servers that have reported recently."""

    counters: Counters
    clock_ns: Callable[[], int]
    _recent: dict[bytes, tuple[int, WebLoad]] = field(factory=dict, init=False)
    """The last report of each web server, with its time."""
    _due_ns: int = field(default=0, init=False)

    def poll(self, reports: dict[bytes, WebLoad]) -> None:
        """Update the metrics, and take the reports out of the dict. Call this between entries."""
        if not (reports or self._recent) or (now_ns := self.clock_ns()) < self._due_ns:
            return
        self._due_ns = now_ns + UPDATE_NS
        recent = self._recent | {server: (now_ns, load) for server, load in reports.items()}
        self._recent = {id: each for id, each in recent.items() if now_ns - each[0] < SILENCE_NS}
        reports.clear()
        loads, counters = [load for _, load in self._recent.values()], self.counters.counters
        counters["web_pages"].set(sum(load.pages for load in loads))
        counters["web_live_queries"].set(sum(load.live_queries for load in loads))
