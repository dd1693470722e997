"""Ends a graceful stop, once the gateway takes no more commands.

The *gateway* is the process that owns the replica's sockets. *Logic* is the process that applies
committed log entries to the actors. The *supervisor* starts and monitors the replica's processes.

Consensus sends the logic process a DRAIN message after every command and query that was accepted,
and logic passes DRAIN on to the gateway. So when DRAIN reaches the gateway, all of those requests
have been answered. Before sending it, a leader hands over to another replica, if there is one that
can lead. The supervisor is told when nothing is left to write.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...raft import Raft
from ..protocol import slots
from .compaction.snapshot_schedule import SnapshotSchedule
from .divergence.monitor import HAND_OVER_NS
from .leadership.leader_placement import LeaderPlacement
from .logic_feed import LogicFeed


@define(eq=False)
class Drain:
    """The last steps of a graceful stop. Consensus calls it only while it drains."""

    raft: Raft
    feed: LogicFeed
    snapshots: SnapshotSchedule
    placement: LeaderPlacement
    snapshot_at_stop: bool
    report: Callable[[dict[str, Any]], None]
    is_sent: bool = field(default=False, init=False)
    """Whether logic has been given DRAIN, after which it gets no more entries."""
    is_settled: bool = field(default=False, init=False)
    """Whether the supervisor has been told that nothing is left to write."""
    _hand_over_until_ns: int = field(default=0, init=False)
    """When to stop waiting for the handover: 0 before it has begun, and 1, a time long past, if
    this replica has since stepped down."""

    def send(self, now_ns: int, *, leads_others: bool) -> int:
        """Give logic DRAIN, unless a transfer of leadership is under way. Return 0 while waiting
        for that transfer, and otherwise 1.

        Logic must already have been given all accepted commands and queries.
        """
        if leads_others and not self._has_handed_over(now_ns):
            return 0
        self.is_sent = self.feed.ring.write(slots.pack_drain())
        if self.is_sent and self.snapshot_at_stop and self.feed.fed > self.snapshots.taken:
            self.snapshots.want(slots.AT_STOP)
        return 1

    def settle(self) -> None:
        """Tell the supervisor once the journal may close."""
        if self.is_sent and not self.is_settled and not self.snapshots.busy:
            self.is_settled = True
            self.report({"settled": self.feed.fed})

    def stepped_down(self) -> None:
        """Give up any further handover, now that this replica has stepped down. If it is elected
        again, its peers must be stopping too, and handing over once more would be pointless."""
        self._hand_over_until_ns = min(self._hand_over_until_ns, 1)

    def _has_handed_over(self, now_ns: int) -> bool:
        """Begin the handover at the first call, and return whether there is no more reason to
        wait."""
        if not self._hand_over_until_ns:
            self._hand_over_until_ns = now_ns + HAND_OVER_NS
            target = self.placement.successor()
            if not target or not self.raft.transfer(target):
                return True
        return now_ns >= self._hand_over_until_ns
