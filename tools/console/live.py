"""Gathers the data of the console's live tab: what `leftfold top` shows, as plain values.

The figures come from the replica's memory-mapped counters, so they cost it nothing. A `Reading` has
all of them at one moment, and a `Window` is the difference between two (metrics/sample.py).
"""

import threading
import time
from collections import deque
from pathlib import Path

import attrs
from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.metrics.server_metrics import OUTCOMES, REQUEST_NS
from ...runtime.metrics.slow_events import latest_events
from ...runtime.replica.topology import CONSENSUS, GATEWAY, LOGIC, PROCESSES
from ..metrics.diagnosis import UNSEEN, busy_share, diagnosis, longest_seen_ns
from ..metrics.durations import NOTICEABLE_NS, SLOW_NS
from ..metrics.handler_times import measure_logic
from ..metrics.late_timers import LateTimers
from ..metrics.sample import HOPS, Hop, Reading, Window, take_reading
from ..replicas.backlog_lines import effect_lines
from ..replicas.job_lines import job_lines
from .values import Row

ROLES = ("follower", "pre-candidate", "candidate", "leader")
WINDOW_NS_MIN, WINDOW_NS_MAX = 500_000_000, 10_000_000_000
HANDLERS_SHOWN = 12
HISTORY_S = 300
SAMPLE_S = 1.0
RECENT_SAMPLES = 10
"""The tables cover this many samples, so that a spike stays long enough to be read."""
SLOW_SHOWN = 8
CHARTS = (
    *("commands_per_s", "latency_ns", "query_latency_ns", "logic_percent"),
    *("connections", "pages", "live_queries"),
)


@define
class Live:
    """Remembers the recent readings of a replica."""

    directory: Path
    _last_window: Window | None = field(default=None, init=False)
    """The window that `_window` last returned. It advances when the page asks, while the readings
    below advance with each call of `sample`.
    """
    _lock: threading.Lock = field(factory=threading.Lock, init=False)
    _history: deque[tuple[float, Row]] = field(
        factory=lambda: deque[tuple[float, Row]](maxlen=int(HISTORY_S / SAMPLE_S)), init=False
    )
    """The points of the charts, each with its time on the monotonic clock."""
    _recent: deque[Reading] = field(
        factory=lambda: deque[Reading](maxlen=RECENT_SAMPLES), init=False
    )
    """The last samples since the replica started, from which the tables are computed."""
    _sampled: Reading | None = field(default=None, init=False)
    """The last sample, or None if it could not be taken."""

    @property
    def is_alive(self) -> bool:
        """Whether the replica was running at the last sample."""
        return (sampled := self._sampled) is not None and sampled.alive

    @property
    def is_leader(self) -> bool:
        """Whether the replica took itself for the leader at the last sample."""
        return ROLES[self._consensus_counter("role")] == "leader"

    @property
    def term(self) -> int:
        """The replica's term at the last sample, or 0 if it was not running."""
        return self._consensus_counter("term")

    def sample(self) -> None:
        """Add a point to the charts. Call it every SAMPLE_S, whether or not a page is open."""
        now_s, before = time.monotonic(), self._sampled
        try:
            self._sampled = now = take_reading(self.directory)
        except OperatorError:
            self._sampled = now = None
        point: Row = dict.fromkeys(CHARTS)
        if before is not None and now is not None and now.alive:
            window = Window(before, now)
            point = {
                "commands_per_s": window.rate(CONSENSUS, "commands"),
                "latency_ns": window.histogram(GATEWAY, "latency_ns").p99 or None,
                "query_latency_ns": window.histogram(GATEWAY, "query_latency_ns").p99 or None,
                "logic_percent": 100 * busy_share(window),
                "connections": now.counter(GATEWAY, "connections"),
            } | _web_load(now)
        with self._lock:
            self._history.append((now_s, point))
            if now is not None and now.alive:
                self._recent.append(now)
            else:
                self._recent.clear()

    def report(self) -> Row:
        """Return the data of the live tab.

        The use of the CPU covers the time since the last call. The tables cover the `recent`
        window, which reaches back over the last samples. If that had no traffic, the times cover
        the replica's whole run instead, which a window from one reading to itself stands for.
        """
        with self._lock:
            window = self._window()
            now, status = window.after, window.after.status
            before = min([window.before, *self._recent], key=lambda reading: reading.at_ns)
            recent = Window(before, now)
            is_busy = before is not now and _has_traffic(recent)
            return {
                "members": [attrs.asdict(row) for row in window.after.members],
                "recent": is_busy,
                "timers": [*LateTimers.of(recent).lines()],
                "jobs": [*job_lines(status.get("jobs"))],
                "effects": [*effect_lines(status.get("backlogs"), time.time())]
                if now.alive
                else [],
                "history_s": HISTORY_S,
                "history": [
                    point | {"age_s": time.monotonic() - at_s} for at_s, point in self._history
                ],
                "processes": [
                    {
                        "name": name,
                        "cpu_percent": window.cpu_percent(name),
                        "core_wait_percent": window.core_wait_percent(name),
                    }
                    for name in PROCESSES
                ],
                "servers_s": recent.seconds,
                "servers": [_server(recent, name) for name in now.servers],
                "slow": [
                    {
                        "began_s": event.began_s,
                        "text": event.sentence(),
                        "remedy": event.remedy(self.directory),
                    }
                    for event in latest_events(status, SLOW_SHOWN)[::-1]
                ],
            } | _times(recent if is_busy else Window(now, now))

    def summary(self) -> Row | None:
        """Return the replica's row in the table of replicas, or None if it has no metrics."""
        try:
            with self._lock:
                window = self._window()
        except OperatorError:
            return None
        now = window.after
        return {
            "name": self.directory.name,
            "state": now.state,
            "role": ROLES[now.counter(CONSENSUS, "role")] if now.alive else "",
            "term": now.counter(CONSENSUS, "term"),
            "commands_per_s": window.rate(CONSENSUS, "commands"),
            "entries_per_s": window.rate(LOGIC, "entries"),
            "connections": now.counter(GATEWAY, "connections") if now.alive else 0,
        } | _web_load(now)

    def _consensus_counter(self, name: str) -> int:
        sampled = self._sampled
        return sampled.counter(CONSENSUS, name) if sampled is not None and sampled.alive else 0

    def _window(self) -> Window:
        """Return the window from the last call until now. If that is too short, return the previous
        window, and if it is too long, an empty one.
        """
        now, last = take_reading(self.directory), self._last_window
        before: Reading = now
        if last is not None and now.alive:
            age_ns = now.at_ns - last.after.at_ns
            if age_ns < WINDOW_NS_MIN:  # Too short for a rate.
                return last
            before = last.after if age_ns < WINDOW_NS_MAX else now
        self._last_window = Window(before, now)
        return self._last_window


def _has_traffic(window: Window) -> bool:
    """Return whether the window had any requests. A server may be busy with requests that reach no
    handler, such as requests for files."""
    # The logic process's time is divided into handlers and its own other "activities".
    has_calls = any(not row.is_activity for row in measure_logic(window))
    answers = (window.histogram(name, REQUEST_NS).count for name in window.after.servers)
    return has_calls or any(answers)


def _times(window: Window) -> Row:
    """Describe where the time of a window went."""
    rows = [attrs.asdict(row) | {"label": row.label} for row in measure_logic(window)]
    return {
        "timed_s": window.seconds,
        "diagnosis": diagnosis(window),
        "longest_ns": longest_seen_ns(window),
        "unseen": UNSEEN,
        "highlights": {"slow": SLOW_NS, "noticeable": NOTICEABLE_NS},
        "hops": [_hop(window, hop) for hop in HOPS],
        "handlers": [row for row in rows if not row["is_activity"]][:HANDLERS_SHOWN],
        "activities": [row for row in rows if row["is_activity"]],
    }


def _server(window: Window, name: str) -> Row:
    times = window.histogram(name, REQUEST_NS)
    return {
        "name": name,
        "is_running": name in window.after.cpu_ns,
        "cpu_percent": window.cpu_percent(name),
        "core_wait_percent": window.core_wait_percent(name),
        "restarts": window.after.counter(name, "restarts"),
        "requests": {outcome: window.count(name, outcome) for outcome in OUTCOMES},
        "p50_ns": times.p50,
        "p99_ns": times.p99,
        "max_ns": times.max,
    }


def _hop(window: Window, hop: Hop) -> Row:
    """Describe one stage of a command's path: how long it waits there, and how long the work
    takes."""
    row: Row = {"name": hop.name, "process": hop.process}
    for phase, name in ("wait", hop.wait_histogram), ("work", hop.service_histogram):
        histogram = window.histogram(hop.process, name)
        for statistic in "p50", "p99", "max":
            row[f"{phase}_{statistic}_ns"] = getattr(histogram, statistic)
    return row


def _web_load(reading: Reading) -> Row:
    names = "pages", "live_queries"
    return {name: reading.counter(LOGIC, f"web_{name}") if reading.alive else 0 for name in names}
