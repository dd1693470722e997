"""Keeps the time that queries and subscriptions (*reads*) see from becoming stale.

A read sees the time of the log's last entry, which falls behind in an idle cluster. This file tells
the logic process (*logic*), which answers the reads, when that time is too old for the reads that
arrive. Only logic can find out whether a read uses the time (runtime/logic/reads.py). If one does,
logic holds it back, and asks for a new entry.

Guarantees: unless logic is told that a newer time is needed, a read has arrived within READ_LAG_NS
of the last entry, which it will see. That age is measured by the monotonic clock, so the guarantee
also holds while the entries' time (*log time*) runs at half speed to let a corrected clock catch
up. Any later entry satisfies all reads that wait. Reads that do not use the time never wait for
such an entry, so a lone replica whose disk hangs still answers them.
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
    """What logic was last told that reads need."""
    awaited_ns: int = field(default=0, init=False)
    """The log time that logic's held reads need an entry to reach, or 0 if no read waits."""
    _own_entry: tuple[int, int] = field(default=(0, 0), init=False)
    """The term and the index of the last entry that only reads have asked for."""

    @property
    def is_entry_wanted(self) -> bool:
        """Whether a read waits for an entry that has not been proposed."""
        if self.awaited_ns <= self.raft.log.last_time_ns:
            self.awaited_ns = 0
        return self.awaited_ns > 0

    def note_own_entry(self) -> None:
        """Record that the last entry was proposed only because a read waits for the time."""
        self._own_entry = self.raft.term, self.raft.log.last

    @property
    def is_own_entry_pending(self) -> bool:
        """Whether the log's last entry was proposed only for reads, and is not committed yet.

        New queries need not wait for that entry in Raft. Logic itself holds back those that use the
        time, since the announced time is later than that of all earlier entries.
        """
        raft = self.raft
        return raft.commit < raft.log.last and self._own_entry == (raft.term, raft.log.last)

    def before_reads(self, now_ns: int) -> None:
        """Call this before logic is given queries or subscriptions that arrive now."""
        needed = self._needed(now_ns)
        # A follower announces every time, because restoring a snapshot may have discarded its
        # earlier announcement (`LogicFeed.restart`).
        if needed != self.announced or needed.time_ns == UNREACHABLE_NS:
            self._announce(needed)

    def poll(self, now_ns: int) -> None:
        """Tell logic if the reason why no entry can be written, such as a full disk, has appeared
        or gone."""
        if not self.announced.time_ns:
            return
        needed = self._needed(now_ns)
        if needed.reason != self.announced.reason:
            self._announce(needed)

    def _announce(self, needed: NeededTime) -> None:
        self.announced = needed
        # The announcement goes to logic in order with the queries. 0 means that it awaits no entry.
        self.feed.readable.append((0, needed.pack()))

    def _needed(self, now_ns: int) -> NeededTime:
        """Return the time that a read arriving now needs, and the refusal to send if no entry can
        provide it.

        UNREACHABLE_NS is a time that no entry has, and `last_ns + 1` asks for any newer entry.
        """
        log_time, last_ns = self.log_clock.time, self.raft.log.last_time_ns
        if log_time is None:  # Only the leader knows the log time.
            reason, bytes_max = slots.REFUSED_NOT_LEADER, self.feed.ring.slot_bytes_max
            leader = Refusal.of(reason, self.peers.leader_serves, bytes_max).text
            return NeededTime(UNREACHABLE_NS, reason, leader)
        if now_ns < log_time.reached_at(last_ns) + READ_LAG_NS:
            # The last entry is recent enough. This usually equals the previous announcement.
            return NeededTime(min(self.announced.time_ns, last_ns))
        if refusal := self.compaction.refusal:
            return NeededTime(last_ns + 1, refusal.reason, refusal.text)
        return NeededTime(last_ns + 1)
