"""Decides when a snapshot is due, and what may be discarded once it is verified.

*Logic* is the process that applies committed log entries to the actors. The *journal* is the
process that writes the log to disk. Logic writes a snapshot from a forked child, and the journal
then verifies the file.

A *regular* snapshot is due after 256 MiB of log (`--snapshot-log-mib`), but not before the log has
grown by the size of the last snapshot. The first rule limits the log; the second keeps snapshots from
writing more to the disk than the log does. A requested snapshot is a regular one too.

With slow handlers, that much log takes minutes to replay. So an *interim* snapshot is due once
applying entries has taken 8 s (`--snapshot-replay-s`), and ten times the CPU time of the last
snapshot. That CPU time includes the forked child that writes the snapshot, and the pages that the
logic process had to copy. So interim snapshots cost at most a tenth of the throughput, even without
a spare core. An interim snapshot only shortens a restart: it releases no log, comes with no
comparison of the states and no check of the invariants, and does not put off the next regular
snapshot.

In a cluster each replica exceeds these limits by a different amount, and the leader by the largest,
so that not all fork at once.

There is one snapshot at a time, from the request until the journal has verified it or reported a
failure. After a failure, the next attempt waits for the same amount of log again, or for twice the
time: a failure tends to repeat, and each attempt costs a fork.
"""

from collections.abc import Callable

from attrs import define, field

from ...protocol import slots
from ...replica.config import NS_PER_S
from ...replica.recovery_costs import (
    APPLIED_AT_FORK_NS,
    APPLIED_NS,
    COPYING_NS,
    LOAD_NS,
    SNAPSHOT_CPU_NS,
    no_costs,
)

COST_FACTOR = 10
BACKOFF_MAX = 64
HOLD_NS = 30 * NS_PER_S
START_NS = NS_PER_S
"""About how long a replica takes to start with an empty log."""


@define
class SnapshotSchedule:
    """The newest snapshot, the one that is being written, and when the next is due."""

    log_bytes: int
    """The amount of log after which a regular snapshot is due."""
    taken: int = 0
    """The index of the newest verified snapshot; 0 if there is none."""
    file_bytes: int = 0
    keep_from: int = 0
    """The first entry that a snapshot still needs; 0: all are needed."""
    replay_ns: int = field(default=0, kw_only=True)
    """The time of a replay at which an interim snapshot is due; 0: never."""
    costs: memoryview = field(factory=no_costs, kw_only=True)
    """Logic's measurements of applying, loading and forking, in shared memory
    (runtime/replica/recovery_costs.py)."""
    has_room: Callable[[], bool] = field(default=lambda: True, kw_only=True, eq=False)
    """Whether the disk has room for an interim snapshot."""
    is_interim: bool = field(default=False, init=False)
    """Whether the newest verified snapshot is an interim one."""
    running: slots.TakeSnapshot | None = field(default=None, init=False)
    """The request for the snapshot that is being written or verified, if any."""
    wanted: int | None = field(default=None, init=False)
    """Why a snapshot was requested outside the schedule, if one was."""
    last_requested: int = field(default=0, init=False)
    """The index of the last regular snapshot that logic was told to write, failed or not."""
    since_bytes: int = field(default=0, init=False)
    """How many bytes of the log logic was given since the last regular snapshot was begun."""
    began_ns: int = field(default=0, init=False)
    failure: str = field(default="", init=False)
    """Why the last snapshot failed; empty if it did not."""
    _held_until_ns: int = field(default=0, init=False)
    _backoff: int = field(default=1, init=False)
    """The factor by which failures have lengthened the wait for an interim snapshot."""
    _covered_ns: int = field(default=0, init=False)
    """How long logic took for the entries that the newest verified snapshot covers."""

    def log_given(self, entry_bytes: int) -> None:
        """Note that logic was given entries of this size."""
        self.since_bytes += entry_bytes

    @property
    def busy(self) -> bool:
        """Whether a snapshot is being written or was requested."""
        return self.running is not None or self.wanted is not None

    def want(self, reason: int) -> None:
        """Request a snapshot, whatever the schedule says."""
        self.wanted = reason

    def due(self, *, share: float = 1.0) -> int | None:
        """Return the reason for a regular snapshot now, or None. `share` is the factor by which
        this replica exceeds the limit."""
        if self.running is not None:
            return None
        if self.wanted is not None:
            return self.wanted
        distance = self.log_bytes * share
        return slots.BY_SCHEDULE if self.since_bytes >= max(distance, self.file_bytes) else None

    def hold_interim(self, now_ns: int) -> None:
        """Begin no interim snapshot for a while, or until a regular one has begun."""
        self._held_until_ns = now_ns + HOLD_NS

    def is_interim_due(self, now_ns: int, *, share: float = 1.0) -> bool:
        """Return whether a replay would take so long that a snapshot is worth its cost."""
        if not self.replay_ns or self.busy or now_ns < self._held_until_ns or not self.has_room():
            return False
        costs = self.costs
        # Until a snapshot has been written, the time that loading one took stands in for its cost.
        cost_ns = (costs[SNAPSHOT_CPU_NS] or costs[LOAD_NS]) + costs[COPYING_NS]
        limit_ns = max(self.replay_ns, COST_FACTOR * cost_ns)
        # Apply only half of the stagger between replicas, since any extra wait lengthens a restart.
        limit_ns *= self._backoff * (1 + share) / 2
        return costs[APPLIED_NS] - costs[APPLIED_AT_FORK_NS] >= limit_ns

    @property
    def restart_ns(self) -> int:
        """About how long a restart would take after a crash now. Loading a snapshot is assumed to
        take as long as last time, or as writing it did."""
        costs = self.costs
        load_ns = max(costs[LOAD_NS], costs[SNAPSHOT_CPU_NS])
        return START_NS + load_ns + max(0, costs[APPLIED_NS] - self._covered_ns)

    def restored(self, index: int, file_bytes: int, keep_from: int) -> None:
        """Note that logic restores a snapshot from the leader, which replaces one that it was
        writing."""
        self.running, self.is_interim, self._covered_ns = None, False, 0
        self.taken, self.file_bytes, self.since_bytes = index, file_bytes, 0
        self.keep_from = max(self.keep_from, keep_from)

    def begun(self, requested: slots.TakeSnapshot, now_ns: int) -> None:
        """Note that logic was told to write a snapshot."""
        self.running, self.wanted, self.began_ns = requested, None, now_ns
        if requested.reason != slots.INTERIM:
            self.last_requested, self.since_bytes, self._held_until_ns = requested.index, 0, 0

    def ended(self, state: slots.SnapshotState) -> slots.TakeSnapshot | None:
        """Note that the journal has verified a snapshot, or why it has not. Returns the request for
        this snapshot, or None if it is not the one that is being written."""
        requested = self.running
        if requested is None or requested.index != state.index:
            return None
        self.running = None
        self.failure = state.reason
        if state.tag == slots.VERIFIED:
            self.taken, self.file_bytes = state.index, state.file_bytes
            self.keep_from = max(self.keep_from, state.keep_from)
            self.is_interim = requested.reason == slots.INTERIM
            self._covered_ns, self._backoff = self.costs[APPLIED_AT_FORK_NS], 1
        else:
            self._backoff = min(2 * self._backoff, BACKOFF_MAX)
        return requested
