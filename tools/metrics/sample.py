"""Readings of a replica's metrics, and windows between two, for `stat`, `top` and others.

A reading comes from the memory-mapped counters in the replica's directory, from replica.json and
from /proc. So a reading costs the replica nothing, and works for a dead replica too, except for its
CPU time. The metrics of a window are the differences between two readings.

A replica's processes pass batches of work through *rings*, which are queues in shared memory. A
process without work is *parked*: it sleeps until another process rings its *doorbell*.
"""

import time
from pathlib import Path
from typing import Any

from attrs import field, frozen

from ...runtime.metrics.member_rows import MemberRow, read_rows
from ...runtime.metrics.recording import DOORBELL
from ...runtime.metrics.server_metrics import OUTCOMES, REQUEST_NS, ServerReading, read_servers
from ...runtime.replica.config import TransportLimits
from ...runtime.replica.cpu_time import core_wait_ns
from ...runtime.replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC, PROCESSES, RINGS
from ...runtime.supervisor.status_record import read_status
from ...shm import HistogramSnapshot, Snapshot
from ..replicas.local_cluster import CLUSTER_NAME, Layout
from ..replicas.status_file import FINAL_STATES, is_leftfold, read_counters, ring_used_bytes

PERCENTS = (("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p999", 99.9))
EMPTY_HISTOGRAM = HistogramSnapshot(0, 0, 0, ())


@frozen
class Hop:
    """One step of a command's path through the processes, and the histograms that time it."""

    name: str
    process: str
    wait_histogram: str | None
    """The histogram of how long a batch waited in the ring before this hop, or None if there is no
    ring.
    """
    service_histogram: str | None
    description: str


HOPS = (
    Hop("gateway in", GATEWAY, None, "ingress_claim_ns", "sockets read, frames checked, copied"),
    Hop("sequenced", CONSENSUS, "ingress_wait_ns", "ingress_service_ns", "batched into one entry"),
    Hop("journalled", JOURNAL, "persist_wait_ns", "persist_service_ns", "written and synced"),
    Hop("committed", CONSENSUS, "persisted_wait_ns", "persisted_service_ns", "known to be durable"),
    Hop("applied", LOGIC, "apply_wait_ns", "apply_service_ns", "handled"),
    Hop("gateway out", GATEWAY, "egress_wait_ns", "egress_service_ns", "queued on connections"),
)
"""A command's path through the replica, in order. The times are per batch."""

END_TO_END = (
    ("in to out", GATEWAY, "latency_ns"),
    ("query in to out", GATEWAY, "query_latency_ns"),
    ("admission queue", CONSENSUS, "admission_wait_ns"),
    ("sequenced to durable", CONSENSUS, "sequenced_to_durable_ns"),
    ("sequenced to applied", CONSENSUS, "sequenced_to_applied_ns"),
)
"""The times across several hops, each as (label, process, name of the histogram)."""


@frozen
class Reading:
    """All metrics at one moment."""

    directory: Path
    at_ns: int
    """When the reading was taken, on the monotonic clock."""
    status: dict[str, Any]
    """The contents of replica.json."""
    roles: dict[str, Snapshot]
    """The counters and histograms of each process, by its name."""
    cpu_ns: dict[str, int] = field(factory=dict[str, int])
    """The CPU time of each process that is alive."""
    core_wait_ns: dict[str, int] = field(factory=dict[str, int])
    """How long each live process has waited for a core."""
    servers: tuple[str, ...] = ()
    """The replica's web processes and FIX acceptor. The fields above include them."""

    @property
    def alive(self) -> bool:
        """Whether the replica is running."""
        return "supervisor" in self.cpu_ns

    @property
    def state(self) -> str:
        """The state in replica.json; "dead" for a replica that was killed."""
        state: str = self.status["state"]
        return state if self.alive or state in FINAL_STATES else f"dead (it was {state})"

    @property
    def members(self) -> list[MemberRow]:
        """What the replica has measured about each member; nothing unless it is running."""
        return self.last_members if self.alive else []

    @property
    def last_members(self) -> list[MemberRow]:
        """The last published measurements of each member, even if the replica has stopped."""
        consensus = self.roles.get(CONSENSUS)
        if consensus is None:
            return []
        return read_rows(consensus.words.get("members", ()))

    def histogram(self, process: str, name: str | None) -> HistogramSnapshot:
        """One histogram; an empty one if there is none of this name."""
        snapshot = self.roles.get(process)
        if snapshot is None or name is None:
            return EMPTY_HISTOGRAM
        return snapshot.histograms.get(name, EMPTY_HISTOGRAM)

    def counter(self, process: str, name: str) -> int:
        """One counter; 0 if there is none of this name."""
        snapshot = self.roles.get(process)
        return 0 if snapshot is None else snapshot.counters.get(name, 0)


def take_reading(directory: Path, *, shares_servers: bool = True) -> Reading:
    """Read everything now. With `shares_servers`, the servers of `leftfold up` count for each of
    its replicas. Raises OperatorError if there is no replica."""
    status = read_status(directory)
    at_ns = time.monotonic_ns()  # Taken first, so that a running call is never overstated.
    roles = read_counters(directory)
    pids: dict[str, int] = dict(status["pids"])
    servers = read_servers(directory)
    if shares_servers:
        servers = _shared_servers(directory) | servers
    for name, server in servers.items():
        roles[name] = server.snapshot
        if server.is_running:
            pids[name] = server.snapshot.counters["pid"]
    cpu_ns = {name: spent for name, pid in pids.items() if (spent := cpu_of(pid)) is not None}
    waits_ns = {name: core_wait_ns(pids[name]) for name in cpu_ns}
    return Reading(directory, at_ns, status, roles, cpu_ns, waits_ns, tuple(servers))


def _shared_servers(directory: Path) -> dict[str, ServerReading]:
    """Read the servers that the replicas of `leftfold up` share. The directory's name is checked
    too, since a project may have an unrelated cluster.json beside its data directory.
    """
    replica = directory.absolute()
    if not (replica.match("replica-*") and replica.with_name(CLUSTER_NAME).exists()):
        return {}
    return read_servers(Layout.load(replica.parent).servers_directory)


def cpu_of(pid: int) -> int | None:
    """The CPU time of a leftfold process in ns, including exited threads; None if it is gone."""
    if not is_leftfold(pid):
        return None
    try:
        # The state follows the program's name, which is in brackets and may contain anything.
        _, _, after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")
        state = after_name.split()[0]
        # The kernel's number for the clock of another process (clock_getcpuclockid).
        spent = time.clock_gettime_ns(~pid << 3 | 2)
    except OSError:
        return None
    # Z is a zombie, and X a dead process.
    return None if state in "ZX" else spent


@frozen
class Window:
    """What happened between two readings; with the same reading twice, since startup."""

    before: Reading
    after: Reading

    @property
    def seconds(self) -> float:
        """The time between the two readings."""
        return (self.after.at_ns - self.before.at_ns) / 1e9

    def histogram(self, process: str, name: str | None) -> HistogramSnapshot:
        """What was recorded in the window."""
        after = self.after.histogram(process, name)
        before = self.before.histogram(process, name)
        if self.before is self.after or not before.buckets:
            return after
        return after.since(before)

    def count(self, process: str, name: str) -> int:
        """How much a counter grew."""
        earlier = 0 if self.before is self.after else self.before.counter(process, name)
        return max(0, self.after.counter(process, name) - earlier)

    def rate(self, process: str, name: str) -> float:
        """How much a counter grew per second."""
        return self.count(process, name) / self.seconds if self.seconds else 0.0

    def cpu_percent(self, process: str) -> float | None:
        """CPU time as a percentage of one core; None if the process is gone."""
        return self._percent(self.before.cpu_ns.get(process), self.after.cpu_ns.get(process))

    def core_wait_percent(self, process: str) -> float | None:
        """The percentage of time that the process was ready to run, but had no core."""
        before, after = self.before.core_wait_ns, self.after.core_wait_ns
        percent = self._percent(before.get(process), after.get(process))
        # The kernel counts a wait only when it ends, so a window may include more than its length.
        return None if percent is None else min(100.0, percent)

    def _percent(self, before_ns: int | None, after_ns: int | None) -> float | None:
        if after_ns is None or before_ns is None or not self.seconds:
            return None
        return max(0, after_ns - before_ns) / (self.after.at_ns - self.before.at_ns) * 100

    def awake_percent(self, process: str) -> float | None:
        """The percentage of time that the process was not asleep. It includes waits for the disk."""
        if not self.seconds:
            return None
        # Only finished periods are recorded. Sleeps are short while awake periods may be long, so
        # count the sleeps.
        slept_ns = self.histogram(process, "parked_ns").sum
        if process not in self.after.cpu_ns or not self.after.histogram(process, "parked_ns").count:
            return None
        return max(0.0, 100.0 - slept_ns / (self.after.at_ns - self.before.at_ns) * 100)

    def wakes_per_s(self, process: str) -> float:
        """How often per second the process slept."""
        return self._doorbell(process, "parks") / self.seconds if self.seconds else 0.0

    def _doorbell(self, process: str, name: str) -> int:
        word = DOORBELL.index(name)
        counts = [
            reading.roles[process].words["doorbell"][word]
            for reading in (self.before, self.after)
            if process in reading.roles and "doorbell" in reading.roles[process].words
        ]
        if len(counts) < 2:  # One of the readings lacks the count.
            return 0
        before, after = counts
        return max(0, after - before)


def summarize(histogram: HistogramSnapshot) -> dict[str, float]:
    """The percentiles of a histogram."""
    return {
        "count": histogram.count,
        **{name: histogram.percentile(percent) for name, percent in PERCENTS},
        "max": histogram.max,
        "mean": round(histogram.mean, 1),
    }


def report_of(window: Window) -> dict[str, Any]:
    """Everything as plain values: since startup and, for a live replica, over the window."""
    after = window.after
    limits = TransportLimits()
    return {
        "directory": str(after.directory),
        "app": after.status.get("app"),
        "state": after.state,
        "alive": after.alive,
        "generation": after.status["generation"],
        "error": after.status.get("error"),
        "window_s": round(window.seconds, 3),
        "processes": {name: _process(window, name) for name in PROCESSES},
        "servers": {name: _server(window, name) for name in after.servers},
        "hops": [_hop(window, hop) for hop in HOPS],
        "whole": {name: _times(window, process, metric) for name, process, metric in END_TO_END},
        "rings": [
            {
                "name": ring.name,
                "from": ring.producer,
                "to": ring.consumer,
                "used_bytes": ring_used_bytes(after.roles, ring.name),
                "capacity_bytes": ring.capacity_bytes(limits),
                "fill_bytes": _times(window, ring.consumer, f"{ring.name}_fill_bytes"),
                "batch_bytes": _times(window, ring.consumer, f"{ring.name}_batch_bytes"),
            }
            for ring in RINGS
        ],
    }


def _process(window: Window, name: str) -> dict[str, Any]:
    snapshot = window.after.roles.get(name, Snapshot({}, {}, {}))
    rates = {counter: round(window.rate(name, counter), 1) for counter in snapshot.counters}
    return {
        "pid": window.after.status["pids"].get(name),
        "alive": name in window.after.cpu_ns,
        "cpu_percent": _rounded(window.cpu_percent(name)),
        "core_wait_percent": _rounded(window.core_wait_percent(name)),
        "awake_percent": _rounded(window.awake_percent(name)),
        "counters": dict(snapshot.counters),
        "rates_per_s": rates if window.seconds else {},
        "doorbell": dict(zip(DOORBELL, snapshot.words.get("doorbell", ()), strict=False)),
        "histograms": {metric: _times(window, name, metric) for metric in snapshot.histograms},
    }


def _server(window: Window, name: str) -> dict[str, Any]:
    after = window.after
    rates = {outcome: round(window.rate(name, outcome), 1) for outcome in OUTCOMES}
    return {
        "pid": after.counter(name, "pid"),
        "alive": name in after.cpu_ns,
        "cpu_percent": _rounded(window.cpu_percent(name)),
        "core_wait_percent": _rounded(window.core_wait_percent(name)),
        "restarts": after.counter(name, "restarts"),
        "requests": {outcome: after.counter(name, outcome) for outcome in OUTCOMES},
        "rates_per_s": rates if window.seconds else {},
        REQUEST_NS: _times(window, name, REQUEST_NS),
    }


def _hop(window: Window, hop: Hop) -> dict[str, Any]:
    return {
        "name": hop.name,
        "process": hop.process,
        "wait_ns": _times(window, hop.process, hop.wait_histogram) if hop.wait_histogram else None,
        "service_ns": _times(window, hop.process, hop.service_histogram)
        if hop.service_histogram
        else None,
    }


def _times(window: Window, process: str, name: str) -> dict[str, Any]:
    """The percentiles since startup and, if there is a window, over the window."""
    summary: dict[str, Any] = summarize(window.after.histogram(process, name))
    if window.seconds:
        summary["window"] = summarize(window.histogram(process, name))
    return summary


def _rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 1)
