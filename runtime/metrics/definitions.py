"""Defines the counters and histograms of each of a replica's four processes.

The *gateway* owns the sockets, *consensus* runs Raft, the *journal* writes the log, and *logic*
runs the app. They talk through *rings*, which are queues in shared memory. Each process writes its
metrics into the mapped file `counters`, where tools read them. `words` are tables of 64-bit
numbers, whose layouts the modules that use them define.
"""

from collections import deque
from collections.abc import Mapping

from ...actors.protocol.slot_layout import HANDLER_WORDS
from ...shm import Consumer, Counters, Histogram, Producer, Schema
from ..protocol.kept_slots import KEPT_INDEXES_MAX
from ..replica.recovery_costs import COST_WORDS
from ..replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC, PROCESSES, rings_of
from . import recording
from .entry_times import EntryTimes
from .member_rows import ROW_WORDS, ROWS_MAX

HANDLERS_MAX = 512
"""The number of rows for handlers in logic's metrics. Further handlers share the last row."""
ACTIVITIES_MAX = 16
"""Rows for logic's other activities (actors/machine/recording/activities.py)."""

GATEWAY_COUNTERS = (
    "connections",
    "sessions",
    "subscriptions",
    "output_bytes",
    "accepted",
    "closed",
    "errors",
    "slow_readers",
    "turned_away",
    "tls_failed",
    "frames_in",
    "bytes_in",
    "frames_out",
    "bytes_out",
    "events_out",
    "unrouted",
)
"""The gateway's counters that have the same names in runtime/gateway/connections.h."""

PEER_COUNTERS = (
    "peers_linked",
    "peer_messages_in",
    "peer_messages_out",
    "peer_dropped_in",
    "peer_dropped_out",
    "peer_refused",
    "bulk_pauses",
)
"""The gateway's counters for its connections to other replicas."""

BACKLOG_RINGS = ("apply", "persist")
"""The rings whose fill consensus publishes as their writer. Their readers could not do so while
they are stalled."""

_SCHEMAS = {
    GATEWAY: Schema(
        counters=(
            *GATEWAY_COUNTERS,
            *PEER_COUNTERS,
            "certificate_end_s",
            "certificate_expired",
            "token_file_unusable",
            "limits_half_used",
            "pauses",
            "turns",
        ),
        histograms=("latency_ns", "query_latency_ns"),
    ),
    CONSENSUS: Schema(
        counters=(
            *("commands", "refused", "entries", "commit_index", "applied_index", "term"),
            *("snapshot_index", "log_first_index", "restart_estimate_ms", "role", "leader"),
            *("requests_queued", "requests_recalled", "overloaded_s"),
            *("timers_late_ms", "waiting_for_timers", "timer_wait_expired", "expired_timer_waits"),
            *("logic_lag_ms", "logic_stalled", "disk_stalled", "disk_full"),
            *("memory_in_use_bytes", "memory_state_bytes", "memory_limit_bytes", "memory_full"),
            "memory_growth_bytes",
            *(f"{ring}_used_bytes" for ring in BACKLOG_RINGS),
            *("forget_after_s", "oldest_copy_s", "oldest_copy_keeper"),
            *("election_timeout_ms", "snapshot_received_bytes", "snapshot_incoming_bytes"),
        ),
        histograms=(
            "sequenced_to_durable_ns",
            "sequenced_to_applied_ns",
            "entry_bytes",
            "admission_wait_ns",
        ),
        words={"members": ROW_WORDS * ROWS_MAX},
    ),
    JOURNAL: Schema(
        counters=(
            *("batches", "bytes", "syncs", "durable_index", "segments"),
            # The size of journal and snapshots on disk, and the bytes of the next snapshot written
            # so far.
            *("disk_bytes", "snapshot_written_bytes"),
            *("oldest_snapshot_index", "log_begin_ms"),
            *("kept_bytes", "kept_begin_ms", "history_bytes", "history_begin_ms"),
            # Logic reads this ring, but publishes nothing while it loads a snapshot.
            "restore_used_bytes",
        ),
        histograms=("write_ns", "fsync_ns", "batch_bytes"),
        words={"kept": KEPT_INDEXES_MAX, "keeping_obstacle": 1, "room_for_interim": 1},
    ),
    LOGIC: Schema(
        counters=(
            "entries",
            "applied_index",
            "waits_for_space",
            *("snapshots", "snapshot_begun_index"),
            "quarantined",
            *("broken_invariants", "unchecked_invariants"),
            *("web_pages", "web_live_queries"),
            "build_refused",
            "build_waiting",
            "build_activated_ms",
            "limits_half_used",
            *("jobs_running", "jobs_with_failures", "job_debts", "job_visits_left"),
        ),
        histograms=("apply_ns", "fork_ns"),
        words={
            "times": HANDLER_WORDS * (ACTIVITIES_MAX + HANDLERS_MAX),
            "recovery_costs": COST_WORDS,
        },
    ),
}


def schema() -> dict[str, Schema]:
    """Return the metrics of the four processes, including the fill level of the rings that each
    reads."""
    schemas: dict[str, Schema] = {}
    for process in PROCESSES:
        consumed, _ = rings_of(process)
        fill_levels = Schema(tuple(f"{ring.name}_used_bytes" for ring in consumed))
        schemas[process] = recording.merge_schemas(
            (_SCHEMAS[process], fill_levels, recording.schema_of(process))
        )
    return schemas


def publish_fill(
    counters: Counters, consumers: Mapping[str, Consumer], producers: Mapping[str, Producer]
) -> None:
    """Publish how many bytes are in the rings that consensus reads, and in BACKLOG_RINGS. Consensus
    calls this from time to time."""
    backlogs = {name: producers[name] for name in BACKLOG_RINGS}
    for name, ring in {**consumers, **backlogs}.items():
        counters.counters[f"{name}_used_bytes"].set(ring.used())


def record_reached(
    waiting: deque[tuple[int, int]] | deque[tuple[int, int, bytes, int]],
    through: int,
    now_ns: int,
    histogram: Histogram,
) -> None:
    """Record how long the entries up to index `through` took, and remove them from `waiting`.

    Its elements begin with the entry's index and the time at which it was *sequenced*, or given its
    place in the log.
    """
    # Some histograms also keep the times of single entries, for `leftfold trace`.
    trail = histogram if isinstance(histogram, EntryTimes) else None
    while waiting and waiting[0][0] <= through:
        index, since_ns, *_ = waiting.popleft()
        histogram.record(now_ns - since_ns)
        if trail is not None:
            trail.note(index, since_ns, now_ns)
