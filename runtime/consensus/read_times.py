"""Tells logic when the last entry's time is too old for the reads that arrive, and notes when one of
them waits for a new entry. Only logic finds out which reads use the time (runtime/logic/reads.py).

Guarantees: a read that is not announced as needing a newer time arrived within READ_LAG_NS of the
log's last entry, which it will see. That is measured by the monotonic clock, so it also holds while
log time runs at half speed. Any later entry satisfies all reads that wait. The other reads do not
wait for an entry that is written only for them, so a lone replica whose disk hangs still answers
them.
"""

from attrs import define, field

from ...raft import Raft
from .._native import lib
from ..protocol import slots
from ..protocol.read_time_slots import UNREACHABLE_NS, NeededTime
from .admission.ingress_split import Refusal
from .compaction.log_compaction import LogCompaction
from .log_clock import LogClock
from .logic_feed import LogicFeed
from .peer_messages import PeerMessages

READ_LAG_NS: int = lib.LEADER_READ_LAG_NS


@define(eq=False)
class ReadTimes:
    """What logic was last told about the age of log time, and the time that its reads wait for."""

    raft: Raft
    feed: LogicFeed
    log_clock: LogClock
    peers: PeerMessages
    compaction: LogCompaction
    announced: NeededTime = field(default=NeededTime(), init=False)
    awaited_ns: int = field(default=0, init=False)
    _own_entry: tuple[int, int] = field(default=(0, 0), init=False)
    """The term and the index of the last entry that only reads have asked for."""

    @property
    def is_entry_wanted(self) -> bool:
        """Whether a read waits for an entry that has not been proposed."""
        if self.awaited_ns <= self.raft.log.last_time_ns:
            self.awaited_ns = 0
        return self.awaited_ns > 0

    def note_own_entry(self) -> None:
        """An entry has just been proposed only because `is_entry_wanted`."""
        self._own_entry = self.raft.term, self.raft.log.last

    @property
    def is_own_entry_pending(self) -> bool:
        """Whether that entry is uncommitted, and the last. Logic holds back the reads that need it,
        since the announced time is later than that of all entries before it."""
        raft = self.raft
        return raft.commit < raft.log.last and self._own_entry == (raft.term, raft.log.last)

    def before_reads(self, now_ns: int) -> None:
        """Call this before logic is given queries or subscriptions that arrive now."""
        needed = self._needed(now_ns)
        # A snapshot may have replaced what a follower has announced (`LogicFeed.restart`).
        if needed != self.announced or needed.time_ns == UNREACHABLE_NS:
            self._announce(needed)

    def poll(self, now_ns: int) -> None:
        """Tell the reads that wait if an obstacle has come or gone."""
        if not self.announced.time_ns:
            return
        needed = self._needed(now_ns)
        if needed.reason != self.announced.reason:
            self._announce(needed)

    def _announce(self, needed: NeededTime) -> None:
        self.announced = needed
        self.feed.readable.append((0, needed.pack()))

    def _needed(self, now_ns: int) -> NeededTime:
        log_time, last_ns = self.log_clock.time, self.raft.log.last_time_ns
        if log_time is None:  # Only the leader knows the log time.
            reason, bytes_max = slots.REFUSED_NOT_LEADER, self.feed.ring.slot_bytes_max
            leader = Refusal.of(reason, self.peers.leader_serves, bytes_max).text
            return NeededTime(UNREACHABLE_NS, reason, leader)
        if now_ns < log_time.reached_at(last_ns) + READ_LAG_NS:
            return NeededTime(min(self.announced.time_ns, last_ns))  # Usually that is no news.
        if refusal := self.compaction.refusal:
            return NeededTime(last_ns + 1, refusal.reason, refusal.text)
        return NeededTime(last_ns + 1)
