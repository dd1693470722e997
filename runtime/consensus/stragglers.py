"""Tells the operator about members that are not keeping up, while the cluster still serves. No I/O.

The leader warns of a member that does not answer, and of one that falls ever further behind. A member
that receives a snapshot reports its progress. A cluster that has stopped is left to standstill.py.
"""

from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, field

from ...raft import Raft
from ...shm import Counters
from ..replica.config import NS_PER_S

CHECK_NS = 10 * NS_PER_S
CHECKS_TO_WARN = 3
"""A restart, or a burst of commands, is usually over within this many checks."""
PROGRESS_NS = 5 * NS_PER_S
BYTES_PER_MB = 1_000_000


@define
class Trend:
    """A follower's lag in entries, and for how many checks in a row it has been in trouble."""

    lag: int = 0
    growing_checks: int = 0
    silent_checks: int = 0


@define(eq=False)
class Stragglers:
    """Watches the followers of a leader. `poll` is called several times a second."""

    raft: Raft
    applied: Mapping[int, int]
    """The last entry that each follower is known to have applied."""
    report: Callable[[dict[str, Any]], None]
    _trends: dict[int, Trend] = field(factory=dict[int, Trend], init=False)
    _next_check_ns: int = field(default=0, init=False)

    def poll(self, now_ns: int, lagging: frozenset[int]) -> None:
        """Warn once of each spell of trouble. `lagging` has the followers that are seconds behind."""
        if now_ns < self._next_check_ns:
            return
        self._next_check_ns = now_ns + CHECK_NS
        self._trends = {id: self._trends.get(id, Trend()) for id in self.raft.progress}
        for id, trend in self._trends.items():
            if self.raft.progress[id].is_silent(self.raft.config.election_ticks):
                self._count_silence(id, trend)
            elif id in lagging:
                self._compare_lag(id, trend)
            else:
                self._trends[id] = Trend()

    def _count_silence(self, id: int, trend: Trend) -> None:
        trend.silent_checks += 1
        if trend.silent_checks == CHECKS_TO_WARN:
            warning = (
                f"Replica {id} does not answer the leader. Start it or check the network; if it is "
                f"lost for good, replace it with `leftfold join --replace {id}`. To go on without "
                f"it, run `leftfold members remove {id}`."
            )
            self.report({"warning": warning})

    def _compare_lag(self, id: int, trend: Trend) -> None:
        lag = self.raft.commit - self.applied[id]
        # A follower that is receiving a snapshot (`outgoing`) applies nothing, so its lag is
        # expected to grow.
        is_growing = lag > trend.lag and self.raft.progress[id].outgoing is None
        trend.growing_checks = trend.growing_checks + 1 if is_growing else 0
        trend.silent_checks = 0
        trend.lag = lag
        if trend.growing_checks == CHECKS_TO_WARN:
            warning = (
                f"Replica {id} keeps falling further behind, now by {lag:,} entries. Its disk, CPU or "
                "link is too slow for this load: compare it with the others in `leftfold members`."
            )
            self.report({"warning": warning})


@define(eq=False)
class SnapshotProgress:
    """Shows how much of a peer's snapshot this replica has received."""

    counters: Counters
    report: Callable[[dict[str, Any]], None]
    _next_report_ns: int = field(default=0, init=False)
    _reported_bytes: int = field(default=0, init=False)

    def poll(self, now_ns: int, received_bytes: int, size_bytes: int) -> None:
        """Publish the progress, and report it every few seconds. Both byte counts are 0 while there
        is no transfer."""
        self.counters.counters["snapshot_received_bytes"].set(received_bytes)
        self.counters.counters["snapshot_incoming_bytes"].set(size_bytes)
        has_news = received_bytes not in (self._reported_bytes, size_bytes)
        if has_news and now_ns >= self._next_report_ns:
            self._next_report_ns = now_ns + PROGRESS_NS
            self._reported_bytes = received_bytes
            share = received_bytes / size_bytes
            size_mb = size_bytes / BYTES_PER_MB
            self.report({"notice": f"Receiving a snapshot: {share:.0%} of {size_mb:,.1f} MB."})
