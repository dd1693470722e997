"""Looks for whatever has stopped or fallen behind: the logic process, the disk, a member or the
whole cluster.

*Logic* is the process that applies committed log entries to the actors. *Housekeeping* is the set
of checks that the main loop runs several times a second.

Its checks warn the operator, or have a leader hand over to a member that would do better.
"""

from attrs import define, field

from ...shm import Counters
from ..replica.config import NS_PER_MS, NS_PER_S
from .leadership.disk_handover import DiskHandover
from .leadership.leader_placement import LeaderPlacement
from .leadership.logic_lag import STEP_NS_MAX, LagHandover, Work
from .logic_feed import LogicFeed
from .standstill import Standstill
from .stragglers import Stragglers

DISK_STALLED_NS = 10 * NS_PER_S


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
    _durable: int = field(default=0, init=False)
    """The last durable entry, as of the previous check."""
    _disk_checked_ns: int = field(default=0, init=False)
    _disk_waited_ns: int = field(default=0, init=False)

    def check_logic(self, now_ns: int, *, is_serving: bool) -> None:
        """Measure how far logic is behind, and publish that."""
        feed, lag = self.feed, self.lag_handover.lag
        # Logic's work is measured in entries, and in the bytes of the ring through which it gets
        # them.
        written_bytes = feed.ring.position
        read_bytes = written_bytes - feed.ring.used()
        due = Work(feed.feedable, written_bytes)
        done = Work(feed.applied_index, read_bytes)
        lag.poll(now_ns, due, done)
        self.lag_handover.poll(now_ns, is_serving=is_serving)
        self.counters.counters["logic_lag_ms"].set(lag.lag_ns // NS_PER_MS)
        self.counters.counters["logic_stalled"].set(lag.is_stalled)

    def check_disk(self, now_ns: int) -> None:
        """Publish whether the disk hangs.

        On a follower, nothing else would show that: it still answers its leader, its logic process
        has nothing to do, and a sync is timed only when it ends.
        """
        raft = self.feed.raft
        # Limit the step, since a pause of the whole machine is not the disk's fault.
        step_ns = min(now_ns - self._disk_checked_ns, STEP_NS_MAX)
        # Entries wait to be written, and none has become durable since the previous check.
        is_waiting = self._durable == raft.durable < raft.log.last
        self._disk_waited_ns = self._disk_waited_ns + step_ns if is_waiting else 0
        self._durable, self._disk_checked_ns = raft.durable, now_ns
        self.counters.counters["disk_stalled"].set(self._disk_waited_ns >= DISK_STALLED_NS)

    def check_members(self, now_ns: int, *, is_ready: bool, has_room: bool) -> None:
        """Run the checks that need other members."""
        self.standstill.poll(now_ns)
        self.disk_handover.poll(now_ns, self.lag_handover.lagging)
        self.stragglers.poll(now_ns, self.lag_handover.lagging)
        self.placement.poll(now_ns, is_ready=is_ready, has_room=has_room)
