"""Finds the spikes in the latency of requests that no other line of the slow log explains.

A request can be slow although no single step is: it may wait for several syncs in a row, for other
replicas, or for a process that was suspended.

The *slow log* has a line for each event that took longer than --slow-ms (slow_log.py). This module
polls the histograms of the replica's processes: the *gateway* measures the latency of requests, the
*journal* the time spent on the disk, and *logic* the time spent in the app's handlers. A slow
request waits for GRACE_S, and is then logged unless overlapping events account for most of its
time.
"""

from collections import deque
from collections.abc import Iterator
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
EXPLAINED_SHARE = 0.75
"""The share of a request's time that other lines must explain, for the request to need no line of
its own."""
SPIKE_FACTOR = 3
"""A request is a spike only if it took this many times the usual latency. Between distant replicas,
every request may exceed --slow-ms."""
USUAL_PERCENTILE = 10
"""The percentile that counts as the usual latency. It is low, since a long overload would raise the
median."""


class Totals(NamedTuple):
    """The sums of some histograms at one poll."""

    at_s: float
    disk_ns: int
    logic_ns: int


class Spike(NamedTuple):
    """The slowest request between two polls."""

    event: SlowEvent
    """The slow request, dated as if it had ended at the later of the two polls around it."""
    earliest_s: float
    """When the request began, if it ended at the earlier poll."""


class SlowRequests:
    """Watches the latency of one replica's requests."""

    def __init__(self, counters_path: Path, slow_ns: int, now_s: float) -> None:
        self._journal = Counters.attach(counters_path, JOURNAL)
        self._logic = Counters.attach(counters_path, LOGIC)
        histograms = Counters.attach(counters_path, GATEWAY).histograms
        latencies = histograms["latency_ns"], histograms["query_latency_ns"]
        self._tails = [HistogramTail(latency, slow_ns) for latency in latencies]
        for tail in self._tails:
            tail.take()
        self._polls = deque([self._totals(now_s)], POLLS_KEPT)
        self._causes = deque[SlowEvent](maxlen=CAUSES_KEPT)
        self._spikes = deque[Spike](maxlen=POLLS_KEPT)
        self._is_in_burst = False

    def note_cause(self, event: SlowEvent) -> None:
        """Record a slow event, so that the requests which it has delayed get no line of their
        own."""
        self._causes.append(event)
        if event.burst_calls:
            self._is_in_burst = event.is_ongoing

    def poll(self, now_s: float) -> Iterator[SlowEvent]:
        """Yield the slowest request of each spike that has passed unexplained."""
        totals = self._totals(now_s)
        if took_ns := max(map(_take_spike_ns, self._tails)):
            earliest_s = self._polls[-1].at_s - took_ns / NS_PER_S
            self._spikes.append(Spike(self._event_of(took_ns, totals), earliest_s))
        self._polls.append(totals)
        while self._spikes and self._spikes[0].event.ended_s + GRACE_S <= now_s:
            spike = self._spikes.popleft()
            if not self._is_explained(spike):
                yield spike.event

    def _totals(self, now_s: float) -> Totals:
        return Totals(
            now_s,
            disk_ns=sum(self._journal.histograms[name].sum for name in ("write_ns", "fsync_ns")),
            logic_ns=self._logic.histograms["apply_service_ns"].sum,
        )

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

    def _is_explained(self, spike: Spike) -> bool:
        """Return whether the events that overlap the spike account for most of its time. An ongoing
        burst of calls, which logic reports as one event, explains any spike."""
        explained_ms = sum(
            cause.took_ms
            for cause in self._causes
            if cause.began_s <= spike.event.ended_s and cause.ended_s >= spike.earliest_s
        )
        return self._is_in_burst or explained_ms >= EXPLAINED_SHARE * spike.event.took_ms


def _take_spike_ns(tail: HistogramTail) -> int:
    """Return the longest latency since the last call if it stands out, or else 0."""
    if not (took_ns := max(tail.take(), default=0)):
        return 0
    usual_ns = tail.histogram.snapshot().percentile(USUAL_PERCENTILE)
    return took_ns if took_ns >= SPIKE_FACTOR * usual_ns else 0
