"""Transfers leadership when the leader's disk is full, or much slower than another voter's.

Logic applies an entry only once it is on the local disk, so every client waits for the leader's
disk, however fast the others are. Each replica measures its journal's sync latency and reports it
to its peers (member_clocks.py). A disk is slow if its syncs take SLOWER_TIMES as long as another's,
and SLOWER_NS longer, for SLOW_WINDOWS in a row. Raft itself handles a disk that hangs
(OWN_DISK_TIMEOUTS).

If no other voter is better off, the leader stays.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...raft import Raft, Role
from ...shm import Histogram, HistogramSnapshot
from .log_compaction import LogCompaction
from .member_clocks import MemberClocks, duration

WINDOW_NS = 1_000_000_000
SLOW_WINDOWS = 3
SLOWER_TIMES = 4
SLOWER_NS = 50_000_000
AGAIN_NS = 10_000_000_000
"""The delay before another attempt, if the transfer failed or leadership came back."""


@define(eq=False)
class DiskHandover:
    """See the module docstring. `look` is called several times a second."""

    raft: Raft
    members: MemberClocks
    compaction: LogCompaction
    syncs: Histogram
    """How long the journal's syncs took; the journal writes it."""
    report: Callable[[dict[str, Any]], None]
    _before: HistogramSnapshot | None = field(default=None, init=False)
    _look_ns: int = field(default=0, init=False)
    _slow_windows: int = field(default=0, init=False)
    _again_ns: int = field(default=0, init=False)

    def look(self, now_ns: int) -> None:
        """Measure this disk, and hand over if it is full or slow."""
        self.members.full = self.compaction.refusal is not None
        if now_ns < self._look_ns:
            return
        self._look_ns = now_ns + WINDOW_NS
        synced = self._measure()
        if self.raft.role is not Role.LEADER:
            self._slow_windows = 0
            return
        faster = self._faster()
        self._slow_windows = self._slow_windows + synced if faster else 0
        if now_ns < self._again_ns:
            return
        if self.members.full:
            others = {
                id: condition for id, condition in self.members.known.items() if not condition.full
            }
            self._hand_over(frozenset(others), "The disk of this replica is full", now_ns)
        elif self._slow_windows >= SLOW_WINDOWS:
            best_ns = min(self.members.known[id].sync_ns for id in faster)
            why = (
                f"The disk of this replica takes {duration(self.members.sync_ns)} for a sync, and another one "
                f"{duration(best_ns)}"
            )
            self._hand_over(faster, why, now_ns)

    def _measure(self) -> bool:
        """Update the mean sync latency. Returns whether there were any new syncs."""
        found = self.syncs.snapshot()
        since = found if self._before is None else found.since(self._before)
        self._before = found
        if since.count:
            self.members.sync_ns = since.sum // since.count
        return since.count > 0

    def _faster(self) -> frozenset[int]:
        """The replicas whose disks are so much faster that clients would notice."""
        own_ns = self.members.sync_ns
        return frozenset(
            id
            for id, condition in self.members.known.items()
            if condition.sync_ns
            and not condition.full
            and own_ns > SLOWER_TIMES * condition.sync_ns
            and own_ns > condition.sync_ns + SLOWER_NS
        )

    def _hand_over(self, to: frozenset[int], why: str, now_ns: int) -> None:
        self._again_ns, self._slow_windows = now_ns + AGAIN_NS, 0
        target = self.raft.best_transfer_target(self.raft.membership.voters - to)
        if target and self.raft.transfer(target):
            self.report({"warning": f"{why}: replica {target} takes over as the leader."})
