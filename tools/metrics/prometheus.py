"""Exports a replica's metrics, by Prometheus's conventions: base units, counters that never
decrease while the replica runs, and histograms whose `le` is inclusive.

Histogram bounds lie just below powers of two, where our own buckets end (shm/histogram.h), so no
count is estimated. A metric keeps its name forever. Where another name fits the conventions better,
both are exported: see `ALIASES`.

Most metrics are the counters and histograms that a replica's four processes keep in shared memory,
exported as `leftfold_PROCESS_NAME`. Their help texts are in the tables below. The processes pass
messages through *rings*, which are queues in shared memory, and each process sleeps on a *doorbell*
until a ring has work for it. `Collector.collect` lists all groups of metrics.
"""

import shutil
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from attrs import define
lazy from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)

from ...actors.machine.recording.activities import ACTIVITY_NAMES
from ...runtime.errors import OperatorError
from ...runtime.metrics.recording import DOORBELL
from ...runtime.metrics.server_metrics import OUTCOMES, REQUEST_NS
from ...runtime.protocol.oldest_copy import Keeper
from ...runtime.replica.config import NS_PER_S, TransportLimits
from ...runtime.replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC, PROCESSES, RINGS
from ...shm import HistogramSnapshot
from ..replicas.backup_record import BackupRecord
from ..replicas.fix_record import COUNTERS as FIX_COUNTERS
from ..replicas.fix_record import fix_status
from ..replicas.health import LEADER
from ..replicas.mirror_record import mirror_status
from ..replicas.servers import listening_servers
from ..replicas.status_file import ring_used_bytes
from .backlogs import backlog_metrics
from .handler_times import HandlerNames, busy_ns, handler_counts, time_rows
from .sample import Reading, take_reading

NS_BITS = range(10, 35)
"""The powers of two that bound the buckets, from a microsecond to seventeen seconds."""
BYTES_BITS = range(6, 28)

HELP = {
    GATEWAY: {
        "connections": "Connected clients.",
        "sessions": "Sessions with an open connection.",
        "subscriptions": "Active event subscriptions.",
        "output_bytes": "Bytes waiting for clients to read them.",
        "accepted": "Client connections accepted.",
        "closed": "Client connections closed.",
        "errors": "Connections closed with an error.",
        "slow_readers": "Connections closed because the client did not read.",
        "turned_away": "Connections refused because there were too many.",
        "frames_in": "Messages received from clients.",
        "bytes_in": "Bytes received from clients.",
        "frames_out": "Messages sent to clients.",
        "bytes_out": "Bytes sent to clients.",
        "events_out": "Events sent to subscribers.",
        "unrouted": "Replies whose client had disconnected.",
        "peers_linked": "Other replicas that this one is connected to.",
        "peer_messages_in": "Messages received from other replicas.",
        "peer_messages_out": "Messages sent to other replicas.",
        "peer_dropped_in": "Messages from other replicas dropped because a ring was full.",
        "peer_dropped_out": "Messages to other replicas dropped because a queue was full.",
        "peer_refused": "Connections from other replicas that were refused.",
        "bulk_pauses": "How often a transfer of snapshots or old entries had to pause.",
        "tls_failed": "Failed TLS handshakes with clients.",
        "certificate_end_s": "When the TLS certificate expires, as a Unix timestamp; 0 without "
        "TLS.",
        "certificate_expired": "1 if the TLS certificate or its CA has expired, else 0.",
        "token_file_unusable": "1 while the token file is missing or has an error, else 0.",
        "limits_half_used": "How often, since starting, the replica warned of a half-used "
        "connection or subscription limit.",
        "pauses": "How often clients had to wait because the replica was busy.",
        "turns": "Iterations of the event loop.",
        "latency_ns": "Time from reading a command to its reply. It excludes the network and the client.",
        "query_latency_ns": "Time from reading an app query to its reply.",
    },
    CONSENSUS: {
        "commands": "Commands appended to the log, including the openings of sessions.",
        "refused": "Commands refused because this replica is not the leader or lacks disk space or memory.",
        "entries": "Entries appended to the log.",
        "commit_index": "Index of the last entry that is durable on a quorum.",
        "applied_index": "Index of the last entry known to be applied.",
        "term": "The current Raft term.",
        "snapshot_index": "Index of the last entry that the newest snapshot covers.",
        "log_first_index": "Index of the oldest entry retained in the log.",
        "restart_estimate_ms": "About how long a restart would take if the replica crashed now.",
        "role": "The Raft role: 0 follower, 1 pre-candidate, 2 candidate, 3 leader.",
        "leader": "The leader's id; 0 if none is known.",
        "requests_queued": "Requests that wait for admission, because the handlers are busy.",
        "requests_recalled": "Waiting requests that clients withdrew, to resend later or abandon.",
        "overloaded_s": "How long the leader has had more requests than it can serve; 0 if it keeps up.",
        "timers_late_ms": "How long the app's oldest timer has been due. Only the leader reports this.",
        "waiting_for_timers": "1 while requests wait for late timers, else 0.",
        "timer_wait_expired": "1 from the end of `wait_for_timers_s` until timers catch up, else 0.",
        "expired_timer_waits": "How often `wait_for_timers_s` has run out.",
        "logic_lag_ms": "How long the oldest committed entry or query has waited for the handlers.",
        "logic_stalled": "1 if the handlers have had work for 5 s and made no progress, else 0.",
        "disk_stalled": "1 if the disk has had entries to store for 10 s and stored none, else 0.",
        "disk_full": "1 if the disk is so full that the replica takes no new entries, else 0.",
        "memory_in_use_bytes": "Memory that counts toward the limit.",
        "memory_state_bytes": "Memory used by the logic process, mostly for the state.",
        "memory_growth_bytes": "The logic process's sustained memory growth per second, in the last 6 s.",
        "memory_limit_bytes": "The memory limit that is closest to being reached.",
        "memory_full": "1 if memory is so full that a leader refuses commands, else 0.",
        "forget_after_s": "The period within which deleted data is removed; 0 if there is none.",
        "oldest_copy_s": "The date of the oldest copy of deleted data, as a Unix timestamp.",
        "oldest_copy_keeper": "A code for the location shown in leftfold_oldest_copy_age_seconds.",
        "election_timeout_ms": "The election timeout in use.",
        "snapshot_received_bytes": "Bytes received so far of another replica's snapshot.",
        "snapshot_incoming_bytes": "Size of the incoming snapshot; 0 if none is arriving.",
        "sequenced_to_durable_ns": "Time from sequencing an entry until it is on disk.",
        "sequenced_to_applied_ns": "Time from sequencing an entry until it is applied.",
        "admission_wait_ns": "How long queued requests waited for admission.",
        "entry_bytes": "Size of each entry of commands that this replica has proposed as the leader.",
    },
    JOURNAL: {
        "batches": "Writes to the log.",
        "bytes": "Bytes written to the log.",
        "syncs": "Calls to fdatasync.",
        "durable_index": "Index of the last entry synced to this replica's disk.",
        "segments": "Number of log segment files.",
        "disk_bytes": "Size of the log and snapshots on disk, without the history and kept states.",
        "snapshot_written_bytes": "Bytes written so far for the snapshot in progress.",
        "oldest_snapshot_index": "Index of the last entry that the oldest snapshot covers.",
        "log_begin_ms": "How far back the log reaches, as a Unix timestamp in milliseconds.",
        "history_bytes": "Size of the older log and snapshots that are kept only for the tools.",
        "history_begin_ms": "How far back the history reaches, as a Unix timestamp in milliseconds.",
        "kept_bytes": "Extra disk space used by pre-upgrade snapshots.",
        "kept_begin_ms": "How far back pre-upgrade snapshots reach, as a Unix timestamp in milliseconds.",
        "write_ns": "How long a write to the log took.",
        "fsync_ns": "How long an fdatasync took.",
        "batch_bytes": "Size of each write to the log.",
    },
    LOGIC: {
        "entries": "Entries applied.",
        "applied_index": "Index of the last entry applied.",
        "waits_for_space": "How often the handlers had to wait for the gateway.",
        "snapshots": "Snapshots started.",
        "snapshot_begun_index": "Index of the last entry in the snapshot that was started last.",
        "quarantined": "Actors that refuse commands because the replicas disagreed about them.",
        "broken_invariants": "Invariants of the app that did not hold when they were last checked.",
        "unchecked_invariants": "Invariants that the last check did not finish.",
        "jobs_running": "Jobs that have not ended.",
        "jobs_with_failures": "Jobs with failures that have not been retried or discarded.",
        "job_debts": "Jobs that an operator must complete or discard, including those with failures.",
        "job_visits_left": "Actors that the running jobs have yet to visit.",
        "limits_half_used": "How often, since starting, the replica warned of a half-used app limit.",
        "build_refused": "1 if this replica's build was refused or aborted.",
        "build_waiting": "1 if this replica's build is neither active nor refused.",
        "build_activated_ms": "When the last release was, in Unix milliseconds; 0 if unknown.",
        "web_pages": "Pages that are connected to web servers. Only the leader reports this.",
        "web_live_queries": "Distinct live queries of connected pages.",
        "apply_ns": "How long the handlers took to apply an entry.",
        "fork_ns": "How long the handlers were paused for a snapshot.",
    },
}
COMMON_HELP = {
    "parked_ns": "How long the process slept.",
    "awake_ns": "How long the process worked between two sleeps.",
    "gc_ns": "How long a garbage collection took.",
    "ingress_claim_ns": "How long it took to write a batch into the ingress ring.",
}
RING_HELP = {
    "wait_ns": "How long each write to the ring waited to be read.",
    "service_ns": "How long a batch from the ring took to process.",
    "batch_bytes": "Bytes read from the ring in one batch.",
    "fill_bytes": "Bytes in the ring when it was polled.",
    "used_bytes": "Bytes currently in the ring.",
}
DOORBELL_HELP = {
    "waits": "Times the process waited on its doorbell, which wakes it when a ring is ready.",
    "parks": "Times the process blocked in the kernel while waiting.",
    "timeouts": "Waits that timed out with every ring empty.",
    "timeout_rescues": "Lost wakeups: waits that timed out although a ring was ready. Normally 0.",
    "spurious": "Wakeups, excluding timeouts, that found every ring empty.",
    "rings": "Wakeups sent through the process's own doorbell handle.",
    "spun": "Waits that found work while spinning, without blocking.",
}
GAUGES = {
    *("build_refused", "build_waiting", "build_activated_ms"),
    *("connections", "sessions", "subscriptions", "output_bytes", "peers_linked"),
    *("commit_index", "applied_index", "durable_index", "snapshot_index", "log_first_index"),
    *("broken_invariants", "unchecked_invariants", "restart_estimate_ms"),
    *("web_pages", "web_live_queries"),
    *("limits_half_used", "snapshot_begun_index"),
    *("jobs_running", "jobs_with_failures", "job_debts", "job_visits_left"),
    *("term", "role", "leader", "segments", "disk_bytes", "snapshot_written_bytes", "quarantined"),
    *("certificate_end_s", "certificate_expired", "token_file_unusable"),
    *("election_timeout_ms", "snapshot_received_bytes", "snapshot_incoming_bytes"),
    *("requests_queued", "overloaded_s"),
    *("timers_late_ms", "waiting_for_timers", "timer_wait_expired"),
    *("logic_lag_ms", "logic_stalled", "disk_stalled", "disk_full"),
    *("memory_in_use_bytes", "memory_state_bytes", "memory_limit_bytes", "memory_full"),
    "memory_growth_bytes",
    *("forget_after_s", "oldest_copy_s", "oldest_copy_keeper"),
    *("oldest_snapshot_index", "log_begin_ms", "kept_bytes", "kept_begin_ms"),
    *("history_bytes", "history_begin_ms"),
}
"""The counters that are really gauges. Names that end in _used_bytes are gauges too."""
ALIASES = {
    (GATEWAY, "bytes_in"): "leftfold_gateway_received_bytes",
    (GATEWAY, "bytes_out"): "leftfold_gateway_sent_bytes",
    (JOURNAL, "bytes"): "leftfold_journal_written_bytes",
}
"""The preferred names of these counters, with the unit at the end."""


def help_of(process: str, name: str) -> str:
    """The help text of a counter or a histogram."""
    if text := HELP[process].get(name) or COMMON_HELP.get(name):
        return text
    # A ring's metrics begin with the ring's name, as in `apply_wait_ns`.
    ring = next((ring.name for ring in RINGS if name.startswith(f"{ring.name}_")), "")
    return RING_HELP.get(name.removeprefix(f"{ring}_"), f"{name} of {process}.")


@define(eq=False)
class Collector:
    """Reads the metrics at each scrape."""

    directory: Path

    def collect(self) -> Iterator[Metric]:
        """The current values of all metrics."""
        try:
            # The replicas of `leftfold up` share their servers. Only one replica reports those, so
            # that a sum over the replicas counts each request once.
            reading = take_reading(self.directory, shares_servers=False)
        except OperatorError:
            reading = None
        alive = reading is not None and reading.alive
        yield GaugeMetricFamily("leftfold_up", "Whether the replica is running.", int(alive))
        if reading is None:
            return
        cpu = CounterMetricFamily(
            "leftfold_cpu_seconds",
            "CPU time of the running processes, including web processes and the FIX acceptor.",
            labels=["process"],
        )
        for name, spent_ns in reading.cpu_ns.items():
            cpu.add_metric([name], spent_ns / NS_PER_S)
        yield cpu
        waits = CounterMetricFamily(
            "leftfold_core_wait_seconds",
            "Time that the processes waited for a CPU core.",
            labels=["process"],
        )
        for name, waited_ns in reading.core_wait_ns.items():
            waits.add_metric([name], waited_ns / NS_PER_S)
        yield waits
        yield from _state(reading)
        yield from _members(reading)
        yield from _backups(self.directory)
        yield _servers(reading)
        yield from _server_processes(reading)
        yield from _fix(self.directory)
        yield from _mirrors(self.directory)
        yield from _oldest_copies(reading)
        yield from backlog_metrics(reading, time.time())
        yield from _counters(reading)
        yield from _rings(reading)
        yield from _doorbells(reading)
        yield from _handlers(reading)
        yield from _logic_time(reading)
        yield from _histograms(reading)


def _state(reading: Reading) -> Iterator[Metric]:
    """Yield the metrics that alerts check first. A dead replica is neither ready nor the leader."""
    ready = reading.alive and reading.state == "ready"
    is_leader = ready and reading.counter(CONSENSUS, "role") == LEADER
    knows_leader = ready and reading.counter(CONSENSUS, "leader") > 0
    yield GaugeMetricFamily("leftfold_ready", "Whether the replica serves clients.", int(ready))
    yield GaugeMetricFamily("leftfold_leads", "Whether the replica is the leader.", int(is_leader))
    yield GaugeMetricFamily(
        "leftfold_leader_known", "Whether the replica knows of a leader.", int(knows_leader)
    )
    yield CounterMetricFamily(
        "leftfold_starts",
        "How often the replica's processes were started, over its lifetime.",
        reading.status["generation"],
    )
    disk = shutil.disk_usage(reading.directory)
    yield GaugeMetricFamily("leftfold_disk_free_bytes", "Free space on the disk.", disk.free)
    yield GaugeMetricFamily("leftfold_disk_size_bytes", "Size of the disk.", disk.total)


def _members(reading: Reading) -> Iterator[Metric]:
    """Yield the metrics of each member. There is no sample for a removed member, or for a time that
    is unknown.
    """
    labels = ["member"]
    linked = GaugeMetricFamily(
        "leftfold_member_linked", "Whether this replica can reach a member.", labels=labels
    )
    round_trip = GaugeMetricFamily(
        "leftfold_member_round_trip_seconds", "The round trip to a member.", labels=labels
    )
    sync = GaugeMetricFamily(
        "leftfold_member_sync_seconds", "How long a member's disk takes to sync.", labels=labels
    )
    for row in reading.members:
        member = [str(row.id)]
        linked.add_metric(member, int(row.is_linked))
        if row.round_trip_ns:
            round_trip.add_metric(member, row.round_trip_ns / NS_PER_S)
        if row.sync_ns:
            sync.add_metric(member, row.sync_ns / NS_PER_S)
    yield from (linked, round_trip, sync)


def _backups(directory: Path) -> Iterator[Metric]:
    """Yield the metrics of backups, if any are scheduled."""
    if (record := BackupRecord.load(directory)) is not None:
        yield GaugeMetricFamily(
            "leftfold_backup_age_seconds",
            "Age of the cluster's last good backup. If there is none, time since backups were scheduled.",
            record.age_s(time.time()),
        )
        yield GaugeMetricFamily(
            "leftfold_backup_interval_seconds", "How often a backup is due.", record.every_s
        )
        yield GaugeMetricFamily(
            "leftfold_backup_failures", "Consecutive failed backup attempts.", record.failures
        )
        yield GaugeMetricFamily(
            "leftfold_backups_of_other_histories",
            "Backups with this cluster's id but a different log history. They never expire.",
            record.of_other_histories,
        )


def _servers(reading: Reading) -> Metric:
    """Report which servers listen. There are no samples unless the replica is ready, since only
    then does it start its servers."""
    up = GaugeMetricFamily(
        "leftfold_server_up",
        "Whether the replica's web server or FIX acceptor listens.",
        labels=["server"],
    )
    if reading.state == "ready":
        for server, listens in listening_servers(reading.directory).items():
            up.add_metric([server], int(listens))
    return up


def _server_processes(reading: Reading) -> Iterator[Metric]:
    """Yield the metrics of the replica's web server and FIX acceptor, with no samples if it has
    neither."""
    restarts = CounterMetricFamily(
        "leftfold_server_restarts",
        "How often a web process or the FIX acceptor was replaced since the replica started.",
        labels=["process"],
    )
    requests = CounterMetricFamily(
        "leftfold_server_requests",
        "Requests of a web process or the FIX acceptor, by outcome.",
        labels=["process", "outcome"],
    )
    seconds = HistogramMetricFamily(
        "leftfold_server_request_seconds",
        "Time from reading a request to writing its answer, in a web process or the FIX acceptor.",
        labels=["process"],
    )
    for name in reading.servers:
        restarts.add_metric([name], reading.counter(name, "restarts"))
        for outcome in OUTCOMES:
            requests.add_metric([name, outcome], reading.counter(name, outcome))
        times = reading.histogram(name, REQUEST_NS)
        seconds.add_metric([name], buckets_of(times, NS_BITS, NS_PER_S), times.sum / NS_PER_S)
    yield from (restarts, requests, seconds)


def _fix(directory: Path) -> Iterator[Metric]:
    """Yield the metrics of the replica's FIX acceptor, if it has one."""
    if (status := fix_status(directory, time.time())) is None:
        return
    yield GaugeMetricFamily("leftfold_fix_up", "Whether the FIX acceptor runs.", int(status["up"]))
    yield GaugeMetricFamily(
        "leftfold_fix_members", "Members logged on at this acceptor.", len(status["members"])
    )
    for name, help_text in FIX_COUNTERS.items():
        yield CounterMetricFamily(f"leftfold_fix_{name}", help_text, status["counters"][name])


def _mirrors(directory: Path) -> Iterator[Metric]:
    """Yield the metrics of the mirrors beside the replica, with no samples if there are none."""
    lag = GaugeMetricFamily(
        "leftfold_mirror_lag_seconds",
        "How far a mirror's tables are behind the cluster. It keeps growing if the mirror dies.",
        labels=["target"],
    )
    problem = GaugeMetricFamily(
        "leftfold_mirror_problem",
        "Whether a mirror has a problem or a warning, which `leftfold status` shows.",
        labels=["target"],
    )
    for mirror in mirror_status(directory, time.time()):
        lag.add_metric([mirror["target"]], mirror["lag_s"])
        problem.add_metric([mirror["target"]], int(bool(mirror["problem"] or mirror["warning"])))
    yield from (lag, problem)


def _oldest_copies(reading: Reading) -> Iterator[Metric]:
    """Yield the ages of the oldest copies of deleted data, with no samples unless --forget-after or
    --max-age is set."""
    age = GaugeMetricFamily(
        "leftfold_oldest_copy_age_seconds",
        "Age of the oldest copy of deleted data, by where it is stored.",
        labels=["kept_by"],
    )
    limit = GaugeMetricFamily(
        "leftfold_oldest_copy_limit_seconds",
        "The maximum age for copies of deleted data: --forget-after, or a backup's --max-age.",
        labels=["kept_by"],
    )
    # Each is (where the copy is kept, its date as a Unix time, the most age that it may have).
    copies: list[tuple[str, float, int]] = []
    if period_s := reading.counter(CONSENSUS, "forget_after_s"):
        keeper = Keeper(reading.counter(CONSENSUS, "oldest_copy_keeper"))
        copies.append((keeper.label, reading.counter(CONSENSUS, "oldest_copy_s"), period_s))
        if lags_s := [each["lag_s"] for each in mirror_status(reading.directory, time.time())]:
            copies.append(("mirror", time.time() - max(lags_s), period_s))
    record = BackupRecord.load(reading.directory)
    if record is not None and record.max_age_s and record.oldest_s is not None:
        copies.append(("backup", record.oldest_s, record.max_age_s))
    for kept_by, date_s, limit_s in copies:
        age.add_metric([kept_by], max(0.0, time.time() - date_s))
        limit.add_metric([kept_by], limit_s)
    yield age
    yield limit


def _counters(reading: Reading) -> Iterator[Metric]:
    """Yield the counters of the four processes. `reading.roles` has each one's metrics, by name."""
    for process in PROCESSES:
        if process not in reading.roles:
            continue
        for name, value in reading.roles[process].counters.items():
            is_gauge = name in GAUGES or name.endswith("_used_bytes")
            family = GaugeMetricFamily if is_gauge else CounterMetricFamily
            text = help_of(process, name)
            if preferred := ALIASES.get((process, name)):
                yield family(preferred, text, value)
                text = f"An older name of {preferred}_total, with the same value. Use that one."
            yield family(f"leftfold_{process}_{name}", text, value)


def _rings(reading: Reading) -> Iterator[Metric]:
    limits = TransportLimits()
    used = GaugeMetricFamily("leftfold_ring_used_bytes", RING_HELP["used_bytes"], labels=["ring"])
    size = GaugeMetricFamily("leftfold_ring_size_bytes", "Size of the ring.", labels=["ring"])
    for ring in RINGS:
        used.add_metric([ring.name], ring_used_bytes(reading.roles, ring.name))
        size.add_metric([ring.name], ring.capacity_bytes(limits))
    yield used
    yield size


def _doorbells(reading: Reading) -> Iterator[Metric]:
    """Yield each doorbell count under its own name, and all of them in `leftfold_doorbell_total`,
    which must not be summed."""
    help_text = "All doorbell counters in one metric, by the label `what`. Do not sum over it."
    combined = CounterMetricFamily("leftfold_doorbell", help_text, labels=["process", "what"])
    for at, counter in enumerate(DOORBELL):
        separate = CounterMetricFamily(
            f"leftfold_doorbell_{counter}", DOORBELL_HELP[counter], labels=["process"]
        )
        for process, snapshot in reading.roles.items():
            words = snapshot.words.get("doorbell", ())
            if at < len(words):
                combined.add_metric([process, counter], words[at])
                separate.add_metric([process], words[at])
        yield separate
    yield combined


def _handlers(reading: Reading) -> Iterator[Metric]:
    labels = ["actor", "handler", "message"]
    calls = CounterMetricFamily("leftfold_handler_calls", "Handler calls.", labels=labels)
    seconds = CounterMetricFamily(
        "leftfold_handler_seconds",
        "Time spent in each method, including its guard, hooks and encoding.",
        labels=labels,
    )
    longest = GaugeMetricFamily(
        "leftfold_handler_max_seconds", "The longest call since the start.", labels=labels
    )
    in_timers = CounterMetricFamily(
        "leftfold_timer_seconds",
        "As leftfold_handler_seconds_total, but only for the methods that timers call.",
        labels=["handler"],
    )
    names = HandlerNames.of(reading.status)
    timers_ns = Counter[str]()
    for id, row in handler_counts(reading).items():
        message, actor, handler = names.of_message(id)
        calls.add_metric([actor, handler, message], row.calls)
        seconds.add_metric([actor, handler, message], row.spent_ns / NS_PER_S)
        longest.add_metric([actor, handler, message], row.max_ns / NS_PER_S)
        if names.is_timer(id):
            timers_ns[handler] += row.spent_ns  # A release may have given it a second id.
    for handler, spent_ns in timers_ns.items():
        in_timers.add_metric([handler], spent_ns / NS_PER_S)
    yield from (calls, seconds, longest, in_timers)
    yield from _failures(reading, names)


def _logic_time(reading: Reading) -> Iterator[Metric]:
    yield CounterMetricFamily(
        "leftfold_logic_busy_seconds",
        "Time that the handlers' thread was not idle.",
        busy_ns(reading) / NS_PER_S,
    )
    activities = CounterMetricFamily(
        "leftfold_logic_activity_seconds",
        "Time that the handlers' thread spent outside the app's methods.",
        labels=["activity"],
    )
    for id, row in time_rows(reading).items():
        if id in ACTIVITY_NAMES:
            activities.add_metric([ACTIVITY_NAMES[id]], row.spent_ns / NS_PER_S)
    yield activities


def _failures(reading: Reading, names: HandlerNames) -> Iterator[Metric]:
    """Yield the metrics of failed and dropped work. Every handler has a sample from the start, or
    Prometheus's `increase` would miss its first failure.
    """
    # Work that no client waits for, such as a timer, is *parked* for a retry if its method fails.
    # It is *dropped* if its method raises Rejected.
    report: dict[str, Any] = reading.status.get("failures") or {"counts": {}, "parked": 0}
    failures = CounterMetricFamily(
        "leftfold_handler_failures",
        "Commands, timers and effect results that were rolled back because of a bug, and queries "
        "that failed.",
        labels=["handler"],
    )
    counts: dict[str, int] = report["counts"] | report.get("queries", {})
    for handler, count in (dict.fromkeys(names.methods(), 0) | counts).items():
        failures.add_metric([handler], count)
    yield failures
    yield GaugeMetricFamily(
        "leftfold_parked",
        "Timers, effect results and returned posts that failed and are waiting for a retry.",
        report["parked"],
    )
    dropped: dict[str, Any] = report.get("dropped") or {"counts": {}, "kept": 0}
    drops = CounterMetricFamily(
        "leftfold_handler_drops",
        "Timers, effect results and returned posts that were dropped, because their method raised Rejected.",
        labels=["handler"],
    )
    for handler, count in (dict.fromkeys(names.writers(), 0) | dropped["counts"]).items():
        drops.add_metric([handler], count)
    yield drops
    yield GaugeMetricFamily(
        "leftfold_dropped",
        "Dropped effect results and returned posts that can be retried.",
        dropped["kept"],
    )
    yield GaugeMetricFamily(
        "leftfold_dropped_timers",
        "Dropped timers that can be retried.",
        dropped.get("kept_timers", 0),
    )


def _histograms(reading: Reading) -> Iterator[Metric]:
    for process in PROCESSES:
        if process not in reading.roles:
            continue
        for name, histogram in reading.roles[process].histograms.items():
            is_time = name.endswith("_ns")
            exported = f"{name.removesuffix('_ns')}_seconds" if is_time else name
            unit = NS_PER_S if is_time else 1
            family = HistogramMetricFamily(f"leftfold_{process}_{exported}", help_of(process, name))
            bits = NS_BITS if is_time else BYTES_BITS
            family.add_metric([], buckets_of(histogram, bits, unit), histogram.sum / unit)
            yield family


def buckets_of(histogram: HistogramSnapshot, bits: range, unit: int) -> list[tuple[str, float]]:
    """Return (upper bound in units, cumulative count) for a bound just below each power of two,
    ending with +Inf.
    """
    bounds = [(1 << bit) - 1 for bit in bits]
    cumulative = [0] * len(bounds)
    # `last` is the largest value that falls into one of our own buckets.
    for last, count in histogram.counted():
        for at, bound in enumerate(bounds):
            if last <= bound:
                cumulative[at] += count
    buckets = [(repr(bound / unit), float(n)) for bound, n in zip(bounds, cumulative, strict=True)]
    return [*buckets, ("+Inf", float(histogram.count))]
