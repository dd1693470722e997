"""Holds the queries and subscriptions (*reads*) that have asked for the time while it was too old.

They wait for a new entry, which brings a newer time. One entry serves them all.

The consensus process describes the situation in a `NeededTime`: the oldest log time that a read may
see, and a `reason` that is not 0 if this replica cannot write an entry. A `NeededTime` with a
reason is an *obstacle*. A read is held as its *slot*, the encoded request.

Guarantees: each read stops waiting once the state has the time that it needs, or once this replica
no longer leads. A query also stops waiting if the disk is full, and after WAIT_NS_MAX.
"""

from collections.abc import Callable
from typing import NamedTuple

from attrs import define, field

from ..protocol import slots
from ..protocol.read_time_slots import NeededTime

BYTES_MAX = 8 * 1024 * 1024
WAIT_NS_MAX = 5_000_000_000
"""The longest wait of a query. A leader without a quorum steps down sooner, so this limit matters
only if the disk hangs."""
ELSEWHERE = (slots.REFUSED_NOT_LEADER, slots.REFUSED_DRAINING)
"""The obstacles that send a read to another replica."""


class _Waiting(NamedTuple):
    """A read that waits."""

    slot: bytes
    needed: NeededTime
    """What consensus had said when the read arrived."""
    due_ns: int
    """When a query gives up, by `TimedReads.clock_ns`."""

    def obstacle(self, newest: NeededTime, now_ns: int) -> NeededTime | None:
        """Return what ends this read's wait without an entry, if anything does."""
        if self.needed.reason == slots.REFUSED_NOT_LEADER:
            return self.needed
        if newest.reason in ELSEWHERE:
            return newest
        _, kind, _ = slots.HEADER.unpack_from(self.slot)
        if kind == slots.SUBSCRIBE:
            # A subscription goes on waiting, since a refusal would make its client pause all other
            # requests too.
            return None
        if newest.reason:
            return newest
        return NeededTime(reason=slots.REFUSED_NOT_READY) if now_ns >= self.due_ns else None


@define(eq=False)
class TimedReads:
    """The reads that wait, oldest first."""

    clock_ns: Callable[[], int]
    waiting: list[_Waiting] = field(factory=list[_Waiting], init=False)
    _bytes: int = field(default=0, init=False)
    _requested_ns: int = field(default=0, init=False)
    """The log time that consensus was last asked for."""

    def add(self, slot: bytes, needed: NeededTime) -> bool:
        """Let a read wait. Returns False if too many do."""
        if self._bytes >= BYTES_MAX:
            return False
        self.waiting.append(_Waiting(slot, needed, self.clock_ns() + WAIT_NS_MAX))
        self._bytes += len(slot)
        return True

    def take_due(self, time_ns: int, newest: NeededTime) -> list[tuple[bytes, NeededTime | None]]:
        """Remove the reads whose wait is over, now that the state has this time. Each comes with the
        obstacle that has ended its wait, if one has. `newest` is what consensus has said last."""
        now_ns, waiting = self.clock_ns(), self.waiting
        self.waiting = []
        due: list[tuple[bytes, NeededTime | None]] = []
        for read in waiting:
            if time_ns >= read.needed.time_ns:
                due.append((read.slot, None))
            elif obstacle := read.obstacle(newest, now_ns):
                due.append((read.slot, obstacle))
            else:
                self.waiting.append(read)
        self._bytes -= sum(len(slot) for slot, _ in due)
        return due

    def take_request(self) -> bytes:
        """Return the slot that asks consensus for a new entry, or b"" if it has already been
        asked."""
        time_ns = max((read.needed.time_ns for read in self.waiting), default=self._requested_ns)
        if time_ns == self._requested_ns:
            return b""
        self._requested_ns = time_ns
        return NeededTime(time_ns).pack()
