"""Finds the spikes in the latency of requests that no other line of the slow log explains.

A request can be slow although no single step is: it may wait for several syncs in a row, for other
replicas, or for a process that was suspended.
"""

from collections import deque
from pathlib import Path
from typing import NamedTuple

from ...shm import Counters
from ..metrics.histogram_tail import HistogramTail
from ..metrics.slow_events import REQUEST, SlowEvent
from ..replica.config import NS_PER_MS, NS_PER_S
from ..replica.topology import GATEWAY, JOURNAL, LOGIC

POLLS_KEPT = 600
CAUSES_KEPT = 100
GRACE_S = 0.5
"""The line about a cause may come this much later than the reply."""
SPIKE_FACTOR = 3
"""Times the recent mean. Between distant replicas, every request may pass the threshold."""


class Totals(NamedTuple):
    """The sums of some histograms at one poll."""

    at_s: float
    requests: int
    latency_ns: int
    disk_ns: int
    logic_ns: int


class SlowRequests:
    """Those of one replica."""

    def __init__(self, counters_path: Path, slow_ns: int, now_s: float) -> None:
        self._journal = Counters.attach(counters_path, JOURNAL)
        self._logic = Counters.attach(counters_path, LOGIC)
        histograms = Counters.attach(counters_path, GATEWAY).histograms
        self._latencies = [histograms["latency_ns"], histograms["query_latency_ns"]]
        self._tails = [HistogramTail(latency, slow_ns) for latency in self._latencies]
        self._take_longest_ns()
        self._polls = deque([self._totals(now_s)], POLLS_KEPT)
        self._causes = deque[SlowEvent](maxlen=CAUSES_KEPT)
        self._spike: SlowEvent | None = None

    def note_cause(self, event: SlowEvent) -> None:
        """The requests that this has delayed need no line of their own."""
        self._causes.append(event)

    def poll(self, now_s: float) -> SlowEvent | None:
        """The slowest request of a spike that has passed unexplained, if there is one."""
        took_ns, totals = self._take_longest_ns(), self._totals(now_s)
        longest_ns = self._spike.took_ms * NS_PER_MS if self._spike else 0
        if took_ns > max(longest_ns, SPIKE_FACTOR * self._recent_mean_ns()):
            self._spike = self._event_of(took_ns, totals)
        self._polls.append(totals)
        if self._spike is None or now_s < self._spike.ended_s + GRACE_S:
            return None
        spike, self._spike = self._spike, None
        return None if self._is_explained(spike) else spike

    def _take_longest_ns(self) -> int:
        return max((ns for tail in self._tails for ns in tail.take()), default=0)

    def _totals(self, now_s: float) -> Totals:
        return Totals(
            now_s,
            requests=sum(latency.count for latency in self._latencies),
            latency_ns=sum(latency.sum for latency in self._latencies),
            disk_ns=sum(self._journal.histograms[name].sum for name in ("write_ns", "fsync_ns")),
            logic_ns=self._logic.histograms["apply_service_ns"].sum,
        )

    def _recent_mean_ns(self) -> float:
        first, last = self._polls[0], self._polls[-1]
        return (last.latency_ns - first.latency_ns) / max(1, last.requests - first.requests)

    def _event_of(self, took_ns: int, after: Totals) -> SlowEvent:
        began_s = after.at_s - took_ns / NS_PER_S
        before = max((poll for poll in self._polls if poll.at_s <= began_s), default=self._polls[0])
        return SlowEvent(
            round(began_s, 3),
            GATEWAY,
            REQUEST,
            round(took_ns / NS_PER_MS, 1),
            disk_ms=round(min(took_ns, after.disk_ns - before.disk_ns) / NS_PER_MS, 1),
            logic_ms=round(min(took_ns, after.logic_ns - before.logic_ns) / NS_PER_MS, 1),
            is_during_snapshot=self._journal.counters["snapshot_written_bytes"].value > 0,
        )

    def _is_explained(self, spike: SlowEvent) -> bool:
        explained_ms = sum(
            cause.took_ms
            for cause in self._causes
            if cause.began_s <= spike.ended_s and cause.ended_s >= spike.began_s
        )
        return 2 * explained_ms >= spike.took_ms
