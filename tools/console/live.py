"""The live tab: what `leftfold top` shows, as plain values, at no cost to the replica."""

import threading
import time
from collections import deque
from pathlib import Path

import attrs
from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.logic.jobs import job_lines
from ...runtime.replica.topology import CONSENSUS, GATEWAY, LOGIC, PROCESSES
from ..metrics.handler_times import handler_counts, measure_handlers
from ..metrics.sample import HOPS, Reading, Window, take_reading
from .values import Row

ROLES = ("follower", "pre-candidate", "candidate", "leader")
WINDOW_NS_MIN, WINDOW_NS_MAX = 500_000_000, 10_000_000_000
HANDLERS_SHOWN = 12
HISTORY_S = 300
SAMPLE_S = 1.0
CHARTS = "commands_per_s", "latency_ns", "logic_percent", "connections", "pages", "live_queries"


@define
class Live:
    """Remembers the last reading of a replica, and of the other replicas in the same directory."""

    directory: Path
    _windows: dict[Path, Window] = field(factory=dict[Path, Window], init=False)
    _lock: threading.Lock = field(factory=threading.Lock, init=False)
    _history: deque[tuple[float, Row]] = field(
        factory=lambda: deque[tuple[float, Row]](maxlen=int(HISTORY_S / SAMPLE_S)), init=False
    )
    _sampled: Reading | None = field(default=None, init=False)

    def sample(self) -> None:
        """Add a point to the charts if one is due, whether or not a page is open."""
        now_s = time.monotonic()
        if self._history and now_s - self._history[-1][0] < SAMPLE_S:
            return
        before = self._sampled
        try:
            self._sampled = now = take_reading(self.directory)
        except OperatorError:
            self._sampled = now = None
        point: Row = dict.fromkeys(CHARTS)
        if before is not None and now is not None and now.alive:
            window = Window(before, now)
            latency_ns = sum(
                window.histogram(hop.process, name).percentile(50)
                for hop in HOPS
                for name in (hop.wait_histogram, hop.service_histogram)
            )
            point = {
                "commands_per_s": window.rate(CONSENSUS, "commands"),
                "latency_ns": latency_ns or None,
                "logic_percent": window.cpu_percent(LOGIC),
                "connections": now.counter(GATEWAY, "connections"),
            } | _web_load(now)
        with self._lock:
            self._history.append((now_s, point))

    def report(self, cluster: list[Path]) -> Row:
        """Rates since the last call. Without traffic, times are those since the replica started."""
        with self._lock:
            window = self._window(self.directory)
            since_start = Window(window.after, window.after)
            is_busy = handler_counts(window.before) != handler_counts(window.after)
            timed = window if is_busy else since_start
            status = window.after.status
            handlers = measure_handlers(timed)
            handlers.sort(key=lambda handler: -(handler.each_ns or 0))
            return {
                "replicas": [
                    row
                    for directory in cluster
                    if (row := self._replica(directory, window)) is not None
                ],
                "members": [attrs.asdict(row) for row in window.after.members],
                "recent": is_busy,
                "jobs": [*job_lines(status.get("jobs"))],
                "history_s": HISTORY_S,
                "history": [
                    point | {"age_s": time.monotonic() - at_s} for at_s, point in self._history
                ],
                "processes": [
                    {"name": name, "cpu_percent": window.cpu_percent(name)} for name in PROCESSES
                ],
                "hops": [
                    {"name": hop.name, "process": hop.process}
                    | {
                        f"{part}_p{percent}_ns": timed.histogram(hop.process, name).percentile(
                            percent
                        )
                        for part, name in (
                            ("wait", hop.wait_histogram),
                            ("work", hop.service_histogram),
                        )
                        for percent in (50, 99)
                    }
                    for hop in HOPS
                ],
                "handlers": [attrs.asdict(handler) for handler in handlers[:HANDLERS_SHOWN]],
            }

    def _window(self, directory: Path) -> Window:
        now, last = take_reading(directory), self._windows.get(directory)
        before: Reading = now
        if last is not None and now.alive:
            age_ns = now.at_ns - last.after.at_ns
            if age_ns < WINDOW_NS_MIN:  # Several tabs are open.
                return last
            before = last.after if age_ns < WINDOW_NS_MAX else now
        self._windows[directory] = window = Window(before, now)
        return window

    def _replica(self, directory: Path, own_window: Window) -> Row | None:
        try:
            window = own_window if directory == self.directory else self._window(directory)
        except OperatorError:
            return None
        now = window.after
        return {
            "name": directory.name,
            "state": now.state,
            "role": ROLES[now.counter(CONSENSUS, "role")] if now.alive else "",
            "term": now.counter(CONSENSUS, "term"),
            "commands_per_s": window.rate(CONSENSUS, "commands"),
            "entries_per_s": window.rate(LOGIC, "entries"),
            "connections": now.counter(GATEWAY, "connections") if now.alive else 0,
        } | _web_load(now)


def _web_load(reading: Reading) -> Row:
    names = "pages", "live_queries"
    return {name: reading.counter(LOGIC, f"web_{name}") if reading.alive else 0 for name in names}
