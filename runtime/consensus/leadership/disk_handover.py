"""Transfers leadership when the leader's disk is full, or much slower than another voter's.

The logic process applies an entry only once it is on the local disk, so every client waits for the
leader's disk, however fast the others are. Each replica measures its journal's sync latency and
reports it to its peers (../member_clocks.py). A disk is slow if its syncs take both SLOWER_FACTOR
times as long as another's and SLOWER_NS longer, for SLOW_WINDOWS measurements in a row. Raft itself
handles a disk that hangs (OWN_DISK_TIMEOUTS).

If no other voter is better off, the leader stays.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ....raft import Raft, Role
from ....shm import Histogram, HistogramSnapshot
from ..compaction.log_compaction import LogCompaction
from ..member_clocks import MemberClocks, duration

WINDOW_NS = 1_000_000_000
SLOW_WINDOWS = 3
SLOWER_FACTOR = 4
SLOWER_NS = 50_000_000
RETRY_NS = 10_000_000_000
"""The delay before another attempt, if the transfer failed or leadership came back."""


@define(eq=False)
class DiskHandover:
    """Watches the leader's disk. `poll` is called several times a second."""

    raft: Raft
    members: MemberClocks
    compaction: LogCompaction
    syncs: Histogram
    """How long the journal's syncs took; the journal writes it."""
    report: Callable[[dict[str, Any]], None]
    _previous: HistogramSnapshot | None = field(default=None, init=False)
    _next_poll_ns: int = field(default=0, init=False)
    _slow_windows: int = field(default=0, init=False)
    _retry_ns: int = field(default=0, init=False)

    def poll(self, now_ns: int, lagging: frozenset[int] = frozenset()) -> None:
        """Measure this disk, and hand over if it is full or slow, but not to one of `lagging`, the
        followers that are behind in applying the log."""
        self.members.full = self.compaction.refusal is not None
        if now_ns < self._next_poll_ns:
            return
        self._next_poll_ns = now_ns + WINDOW_NS
        has_synced = self._measure()
        if self.raft.role is not Role.LEADER:
            self._slow_windows = 0
            return
        faster = self._faster() - lagging
        if not faster:
            self._slow_windows = 0
        elif has_synced:  # A window without a sync has measured nothing, and does not count.
            self._slow_windows += 1
        if now_ns < self._retry_ns:
            return
        if self.members.full:
            known = self.members.known
            with_room = frozenset(id for id, condition in known.items() if not condition.full)
            self._hand_over(with_room - lagging, "This replica's disk is full", now_ns)
        elif self._slow_windows >= SLOW_WINDOWS:
            best_ns = min(self.members.known[id].sync_ns for id in faster)
            reason = (
                f"This replica's disk takes {duration(self.members.sync_ns)} per sync, while "
                f"another takes {duration(best_ns)}"
            )
            self._hand_over(faster, reason, now_ns)

    def suits_a_leader(self, replica: int) -> bool:
        """Return whether another replica's disk would let it keep the lead."""
        known = self.members.known
        condition = known.get(replica)
        if condition is None or condition.full:
            return False
        syncs_ns = [self.members.sync_ns, *(other.sync_ns for other in known.values())]
        return not any(_is_much_slower(condition.sync_ns, other_ns) for other_ns in syncs_ns)

    def _measure(self) -> bool:
        """Update the mean sync latency. Returns whether there were any new syncs."""
        current = self.syncs.snapshot()
        since = current if self._previous is None else current.since(self._previous)
        self._previous = current
        if since.count:
            self.members.sync_ns = since.sum // since.count
        return since.count > 0

    def _faster(self) -> frozenset[int]:
        """Return the replicas whose disks are so much faster that clients would notice."""
        own_ns = self.members.sync_ns
        return frozenset(
            id
            for id, condition in self.members.known.items()
            if not condition.full and _is_much_slower(own_ns, condition.sync_ns)
        )

    def _hand_over(self, candidates: frozenset[int], reason: str, now_ns: int) -> None:
        self._retry_ns, self._slow_windows = now_ns + RETRY_NS, 0
        excluded = self.raft.membership.voters - candidates
        target = self.raft.best_transfer_target(excluded)
        if target and self.raft.transfer(target):
            self.report({"warning": f"{reason}: replica {target} takes over as the leader."})


def _is_much_slower(sync_ns: int, other_ns: int) -> bool:
    return other_ns > 0 and sync_ns > max(SLOWER_FACTOR * other_ns, other_ns + SLOWER_NS)
