"""Looks for whatever has stopped or fallen behind: logic, the disk, a member or the whole cluster.

Its checks warn the operator, or have a leader hand over to a member that would do better.
"""

from attrs import define

from ...shm import Counters
from ..replica.config import NS_PER_MS
from .leadership.disk_handover import DiskHandover
from .leadership.leader_placement import LeaderPlacement
from .leadership.logic_lag import LagHandover, Work
from .logic_feed import LogicFeed
from .standstill import Standstill
from .stragglers import Stragglers


@define(eq=False)
class Watchdog:
    """The checks of one replica, which housekeeping runs."""

    feed: LogicFeed
    lag_handover: LagHandover
    disk_handover: DiskHandover
    placement: LeaderPlacement
    standstill: Standstill
    stragglers: Stragglers
    counters: Counters

    def check_logic(self, now_ns: int, *, is_serving: bool) -> None:
        """Measure how far logic is behind, and publish that."""
        feed, lag = self.feed, self.lag_handover.lag
        position = feed.ring.position
        done = Work(feed.applied_index, position - feed.ring.used())
        lag.poll(now_ns, Work(feed.feedable, position), done)
        self.lag_handover.poll(now_ns, is_serving=is_serving)
        self.counters.counters["logic_lag_ms"].set(lag.lag_ns // NS_PER_MS)
        self.counters.counters["logic_stalled"].set(lag.is_stalled)

    def check_members(self, now_ns: int, *, is_fit_to_lead: bool) -> None:
        """Run the checks that need other members."""
        self.standstill.poll(now_ns)
        self.disk_handover.poll(now_ns, self.lag_handover.lagging)
        self.stragglers.poll(now_ns, self.lag_handover.lagging)
        self.placement.poll(now_ns, is_ready=is_fit_to_lead)
