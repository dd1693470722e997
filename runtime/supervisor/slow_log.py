"""The slow log: one line for each thing that has held up a process for longer than --slow-ms.

The *logic* process, which runs the app's handlers, reports its own slow calls. This module, which
runs in the replica's supervising process, finds the slow syncs, the other processes' garbage
collections, and waits for a CPU core. It reads them from the metrics and from /proc, so finding
them costs those processes nothing. The rate of lines is limited, and the latest are kept in
`replica.json`, also across a restart. A call that does not end is left to stalls.py.
"""

import json
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from attrs import define, field

from ...shm import Counter, Counters
from ..metrics.histogram_tail import HistogramTail
from ..metrics.slow_events import CORE_WAIT, SlowEvent, slow_events
from ..replica.config import NS_PER_MS, NS_PER_S
from ..replica.cpu_time import core_wait_ns, cpu_time_ns
from ..replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC
from ..serving.token_bucket import Bucket
from .slow_requests import SlowRequests

KEPT_MAX = 50
BURST_LINES, LINES_PER_S = 20, 1
HISTOGRAMS = {
    (JOURNAL, "fsync_ns"): "disk sync",
    (JOURNAL, "write_ns"): "disk write",
    **{(process, "gc_ns"): "garbage collection" for process in (GATEWAY, CONSENSUS, JOURNAL)},
}
STARVED_SHARE = 0.75
"""A process is *starved* if it spends this share of its time waiting for a core. With less, it is
only sharing its core."""
STARVED_NS_MAX = 5 * NS_PER_S
"""A process that stays starved gets a line each time that its waits add up to this."""
STARVED_CPU_SHARE = 0.1
"""A slow event is blamed on starvation only if it computed for at most this share of its time.
Otherwise its own work is part of the cause."""
POLLS_KEPT = 600


@define(eq=False)
class Starvation:
    """Adds up a process's waits for a core, for as long as they take most of its time."""

    polled_ns: int
    """The time of the last poll. The two totals below are the kernel's counts as of then."""
    total_wait_ns: int
    total_cpu_ns: int
    _wait_ns: int = field(default=0, init=False)
    """The wait so far in the current period of starvation. `_cpu_ns` is the CPU time in that
    period."""
    _cpu_ns: int = field(default=0, init=False)

    def poll(self, now_ns: int, total_wait_ns: int, total_cpu_ns: int) -> tuple[int, int]:
        """Take the latest totals. If a period of starvation has just ended, return its wait and its
        CPU time; otherwise return zeros."""
        wait_ns, cpu_ns = total_wait_ns - self.total_wait_ns, total_cpu_ns - self.total_cpu_ns
        if not wait_ns and not cpu_ns:
            self.polled_ns = now_ns
            # The process may still be waiting: the kernel counts a wait only when it ends.
            return 0, 0
        is_starved = wait_ns >= STARVED_SHARE * (now_ns - self.polled_ns)
        self.polled_ns, self.total_wait_ns, self.total_cpu_ns = now_ns, total_wait_ns, total_cpu_ns
        if is_starved:
            self._wait_ns += wait_ns
            self._cpu_ns += cpu_ns
            if self._wait_ns < STARVED_NS_MAX:
                return 0, 0
        period = self._wait_ns, self._cpu_ns
        self._wait_ns = self._cpu_ns = 0
        return period


@define(eq=False)
class RateLimit:
    """A token bucket that limits the rate of lines. An event passes anyway if it took twice as long
    as every event since the bucket was last full."""

    _bucket: Bucket = field(factory=lambda: Bucket(BURST_LINES, LINES_PER_S))
    _longest_ms: float = 0.0
    """The duration of the longest event that has passed since the bucket was last full."""
    _omitted: int = 0
    """How many events were omitted since the last one that has passed."""
    _last_omitted: SlowEvent | None = None

    def admit(self, event: SlowEvent, now_s: float) -> SlowEvent | None:
        """Return the event, with the count of events omitted before it, or None if it is omitted
        too."""
        if self._bucket.available(now_s) == BURST_LINES:
            self._longest_ms = 0.0
        if self._bucket.is_empty(now_s) and event.took_ms < 2 * self._longest_ms:
            self._omitted += 1
            self._last_omitted = event
            return None
        self._bucket.borrow(1, now_s)
        self._longest_ms = max(self._longest_ms, event.took_ms)
        omitted, self._omitted = self._omitted, 0
        self._last_omitted = None
        return msgspec.structs.replace(event, omitted=omitted)

    def admit_last(self, now_s: float) -> SlowEvent | None:
        """Return the last omitted event once the rate allows, so that the events at the end of a
        flood are counted too."""
        if self._last_omitted is None:
            return None
        self._omitted -= 1  # `admit` counts this event again if it is still omitted.
        return self.admit(self._last_omitted, now_s)


@define(eq=False)
class SlowLog:
    """The slow log of one replica."""

    directory: Path
    slow_ms: int
    """The time from which an event counts as slow. 0 means that nothing is logged."""
    on_event: Callable[[dict[str, Any]], None]
    _latest: deque[SlowEvent] = field(factory=lambda: deque[SlowEvent](maxlen=KEPT_MAX), init=False)
    _limits: dict[str, RateLimit] = field(factory=dict[str, RateLimit], init=False)
    """A rate limit for each kind of event, so that a flood of one kind does not hide another."""
    _tails: dict[tuple[str, str], HistogramTail] = field(
        factory=dict[tuple[str, str], HistogramTail], init=False
    )
    """What each histogram has recorded above `slow_ms`, by process and kind of event."""
    _starvations: dict[tuple[str, int], Starvation] = field(
        factory=dict[tuple[str, int], Starvation], init=False
    )
    """The record of each process's waits for a CPU core, by the process's name and id."""
    _logic_pid: int = field(default=0, init=False)
    _logic_waits: deque[tuple[float, int]] = field(
        factory=lambda: deque[tuple[float, int]](maxlen=POLLS_KEPT), init=False
    )
    """The time of each recent poll, and how long logic had waited for a core by then."""
    _requests: SlowRequests | None = field(default=None, init=False)
    _forget_after_s: Counter | None = field(default=None, init=False)
    """The metric with the cluster's `--forget-after`, the time after which personal data is erased.
    Its value is 0 without that option."""

    def load(self) -> None:
        """Take over the latest events of the previous run."""
        with suppress(OSError, ValueError):
            status = json.loads((self.directory / "replica.json").read_bytes())
            self._latest.extend(slow_events(status))

    def begin(self, pids: Mapping[str, int]) -> None:
        """Watch these processes, which have begun to serve."""
        if not self.slow_ms:
            return
        self._logic_pid = pids.get(LOGIC, 0)
        self._logic_waits.clear()
        path = self.directory / "counters"
        for (process, name), kind in HISTOGRAMS.items():
            histogram = Counters.attach(path, process).histograms[name]
            self._tails[process, kind] = tail = HistogramTail(histogram, self.slow_ms * NS_PER_MS)
            tail.take()  # Discard what was recorded before the replica served.
        self._requests = SlowRequests(path, self.slow_ms * NS_PER_MS, time.time())
        self._forget_after_s = Counters.attach(path, CONSENSUS).counters["forget_after_s"]
        with suppress(OSError):  # A process may have just exited.
            self._starvations = {
                (process, pid): Starvation(*_scheduling_of(pid)) for process, pid in pids.items()
            }

    def poll(self) -> None:
        """Log the slow events that have ended since the last poll. Call this several times a
        second."""
        for (process, kind), tail in self._tails.items():
            for took_ns in tail.take().elements():
                self.add(_just_ended(process, kind, took_ns))
        for event in self._core_waits():
            self.add(event)
        if self._requests:
            for event in self._requests.poll(time.time()):
                self.add(event)
        for limit in self._limits.values():
            if admitted := limit.admit_last(time.monotonic()):
                self._log(admitted)

    def _core_waits(self) -> Iterator[SlowEvent]:
        for (process, pid), starvation in self._starvations.items():
            try:
                wait_ns, cpu_ns = starvation.poll(*_scheduling_of(pid))
            except OSError:  # The process has exited.
                continue
            if process == LOGIC:
                self._logic_waits.append((time.time(), starvation.total_wait_ns))
            if wait_ns >= self.slow_ms * NS_PER_MS:
                yield _just_ended(process, CORE_WAIT, wait_ns, round(cpu_ns / NS_PER_MS, 1))

    def add(self, event: SlowEvent) -> None:
        """Log an event, if the rate allows."""
        if self._requests:
            self._requests.note_cause(event)
        if event.kind != CORE_WAIT:
            event = self._blame_starvation(event)
        limit = self._limits.setdefault(event.kind, RateLimit())
        if admitted := limit.admit(event, time.monotonic()):
            self._log(admitted)

    def _log(self, admitted: SlowEvent) -> None:
        self._latest.append(admitted)
        if self._forget_after_s is None or self._forget_after_s.value:
            # With `--forget-after`, leave out the key and the caller, since nothing can erase them
            # from the output. Do so before `begin` too, when the option is not known yet.
            admitted = msgspec.structs.replace(admitted, key=None, caller=None)
        self.on_event(msgspec.to_builtins(admitted))

    def _blame_starvation(self, event: SlowEvent) -> SlowEvent:
        """Blame a slow event on the wait for a core, if that explains most of its time.

        Without a core, whatever logic does is slow, and logic's own stopwatch cannot tell why.
        """
        if event.cpu_ms is None or event.cpu_ms > STARVED_CPU_SHARE * event.took_ms:
            return event
        if not self._logic_waits:
            return event
        # Find logic's total wait at the last poll before the event, or else at the oldest poll. The
        # growth since then may include waits outside of the event, so it is capped at the time in
        # which the event did not compute.
        _, oldest_total_ns = self._logic_waits[0]
        totals_before = (total_ns for at_s, total_ns in self._logic_waits if at_s <= event.began_s)
        total_before_ns = max(totals_before, default=oldest_total_ns)
        wait_ns = core_wait_ns(self._logic_pid) - total_before_ns
        wait_ms = min(wait_ns / NS_PER_MS, event.took_ms - event.cpu_ms)
        if wait_ms < STARVED_SHARE * event.took_ms:
            return event
        # An event that names a single call keeps its line, with a flag. Any other event becomes a
        # plain wait for a core.
        if event.method and not event.burst_calls:
            return msgspec.structs.replace(event, is_starved=True)
        return SlowEvent(event.began_s, LOGIC, CORE_WAIT, round(wait_ms, 1), event.cpu_ms)

    def expire(self, time_ns: int) -> None:
        """Drop the events up to this time, since keys and callers can be personal data."""
        kept = [event for event in self._latest if event.began_s * NS_PER_S > time_ns]
        self._latest = deque(kept, KEPT_MAX)

    def latest(self) -> list[dict[str, Any]]:
        """Return the latest events as plain values, for `replica.json`."""
        return msgspec.to_builtins([*self._latest])


def _scheduling_of(pid: int) -> tuple[int, int, int]:
    """Return the time now, and the process's total wait for a core and total CPU time."""
    return time.monotonic_ns(), core_wait_ns(pid), cpu_time_ns(pid)


def _just_ended(process: str, kind: str, took_ns: int, cpu_ms: float | None = None) -> SlowEvent:
    began_s = round(time.time() - took_ns / NS_PER_S, 3)
    return SlowEvent(began_s, process, kind, round(took_ns / NS_PER_MS, 1), cpu_ms)
