"""Answers queries and subscriptions between entries, with a recent time and within their budget.

A query or a subscription (a *read*) sees the time of the log's last entry. The consensus process
says when that time is too old (runtime/consensus/read_times.py), by sending a `NeededTime`: the
oldest time that reads may see, and the reason if no new entry can be written. A read that then asks
for the time is aborted, waits for one new entry (timed_reads.py), and runs again. An *obstacle*
may keep that entry from coming:

- If this replica does not lead, or stops, the read is refused, and its client goes to the leader.
- If the leader cannot write, a query gets the old time, and a subscription goes on waiting. A
  *guard*, the app's function that decides on access, then refuses the query if it asks for the
  time, since a permission may have expired.

Reads and their answers are *slots*, the messages of the rings between the replica's processes. A
*run* is several adjacent slots.

A subscription that wants past events scans all that are retained, and may have to run the guards of
many actors. So these subscriptions are served in slices, between which entries are applied, and
each is answered as if it had arrived just before its last slice. Sessions take turns, so that one
client's burst does not delay another's subscription. Even sorting thousands of subscriptions by
session would hold up the entries behind them, so that is done in slices too.

The routes through `Reads`:

    a query          `answer` runs it at once. If it is aborted, it waits in `timed`.
    a subscription   `receive` puts it into `_arrived`. `work` answers it if it wants no past
                     events, and otherwise moves it to `_turns`, where it gets slices until it is
                     answered. If it is aborted, it waits in `timed`.
    after a wait     `_resume` runs the read again, or refuses it.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import partial
from typing import NamedTuple

from attrs import define, field

from ...actors.clock.read_time import TimeHidden
from ...actors.machine.machine import Machine
from ...actors.machine_state.retained_events import ReaderCheck
from ...actors.protocol.slot_layout import SUBSCRIBE, SUBSCRIBE_FROM_NOW
from ..protocol import slots
from ..protocol.read_time_slots import NeededTime, pack_refused
from .long_polls import LongPolls
from .query_guard import QueryGuard
from .timed_reads import ELSEWHERE, TimedReads

SLICE_NS = 5_000_000
SUBSCRIPTIONS_MAX = 16_384
"""The most subscriptions that may wait. It is as many as the gateway admits, since they all arrive
at once after a failover."""
OBSTACLES = {
    slots.REFUSED_DISK_FULL: "the leader's disk is full",
    slots.REFUSED_NOT_READY: "the leader cannot commit",
}
"""What a guard's refusal says, by the reason that no entry can be written."""


class _Subscription(NamedTuple):
    """A subscription that wants past events, and has not been answered yet."""

    slot: bytes
    needed: NeededTime
    check: ReaderCheck | None = None
    """How far the guards have come in deciding which past events the subscriber may read. It is
    None until the subscription has had a slice."""


class _Turns:
    """The subscriptions that need a slice of time. Sessions take turns, and so do the subscriptions
    within a session."""

    def __init__(self) -> None:
        self._by_session = OrderedDict[bytes, OrderedDict[bytes, _Subscription]]()
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def add(self, subscription: _Subscription) -> None:
        """Queue a subscription, unless it waits already: a client that has reconnected sends the
        same slot."""
        _, _, _, session, *_ = SUBSCRIBE.unpack_from(subscription.slot)
        waiting = self._by_session.setdefault(session, OrderedDict())
        if subscription.slot not in waiting:
            waiting[subscription.slot] = subscription
            self._count += 1

    def take(self) -> _Subscription:
        """Remove and return the subscription whose turn it is."""
        session, waiting = self._by_session.popitem(last=False)
        _, subscription = waiting.popitem(last=False)
        self._count -= 1
        if waiting:  # The session goes to the end of the line.
            self._by_session[session] = waiting
        return subscription


@define
class _Slice:
    """A slice of time, which begins only at the first call of `is_over`.

    That call therefore returns False, so each slice makes progress: at least one of the app's
    guards runs, however long it has taken to find the event that the guard has to judge.
    """

    clock_ns: Callable[[], int]
    _end_ns: int | None = field(default=None, init=False)

    def is_over(self) -> bool:
        if self._end_ns is None:
            self._end_ns = self.clock_ns() + SLICE_NS
            return False
        return self.clock_ns() >= self._end_ns


@define(eq=False)
class Reads:
    """The queries and subscriptions of one replica. The methods return slots for the ring `egress`,
    which leads to the gateway."""

    guard: QueryGuard
    """Runs queries and the app's guards, so that they cannot stop the replica."""
    long_polls: LongPolls
    """Holds the queries of idle workers and exporters, until there is work for them."""
    part_bytes: int
    """An answer that is longer than this is sent in parts."""
    clock_ns: Callable[[], int]
    needed: NeededTime = field(default=NeededTime(), init=False)
    """The time that the reads which arrive now need."""
    timed: TimedReads = field(init=False)
    """The reads that wait for a newer time."""
    _arrived: deque[tuple[bytes, NeededTime]] = field(factory=deque, init=False)
    """The subscriptions that nothing has looked at yet."""
    _turns: _Turns = field(factory=_Turns, init=False)
    """The subscriptions that want past events."""

    def __attrs_post_init__(self) -> None:
        self.timed = TimedReads(self.clock_ns)

    @property
    def has_subscriptions(self) -> bool:
        """Whether any subscription needs a slice."""
        return bool(self._arrived or self._turns)

    @property
    def are_waiting(self) -> bool:
        """Whether `work` has anything to do."""
        return bool(self._arrived or self._turns or self.timed.waiting)

    def answer(self, machine: Machine, run: memoryview) -> tuple[bytes, int]:
        """Answer a batch of the queries at the start of a run. Also returns the bytes consumed."""
        guard, needed = self.guard, self.needed
        if machine.state.time_ns >= needed.time_ns:
            return guard.answer(machine, run, self.part_bytes, self.long_polls.hold)
        # The time is too old. While it is hidden, a query that asks for it is aborted.
        with machine.hiding_time(OBSTACLES.get(needed.reason, "")):
            answers, consumed = guard.answer(machine, run, self.part_bytes, self.long_polls.hold)
        while guard.aborted:
            answers += self._wait_for_time(guard.aborted.popleft(), needed)
        return answers, consumed

    def receive(self, run: memoryview) -> tuple[bytes, int]:
        """Keep the subscriptions at the start of a run for `work`. Return the refusals of any that
        find no room, and the bytes consumed."""
        refusals, consumed = bytearray(), 0
        for kind, _, slot in slots.slots_of(run):
            if kind != slots.SUBSCRIBE:
                break
            consumed += slots.padded(len(slot))
            if len(self._arrived) < SUBSCRIPTIONS_MAX:
                self._arrived.append((bytes(slot), self.needed))
            else:
                refusals += pack_refused(bytes(slot), slots.REFUSED_NOT_READY)
        return bytes(refusals), consumed

    def _subscribe(self, machine: Machine, slot: bytes, needed: NeededTime) -> bytes:
        """Answer a subscription now if it wants no past events, or else queue it."""
        flags = SUBSCRIBE.unpack_from(slot)[-1]
        if flags & SUBSCRIBE_FROM_NOW:
            return machine.subscribe(slot)
        if len(self._turns) >= SUBSCRIPTIONS_MAX:
            return pack_refused(slot, slots.REFUSED_NOT_READY)
        self._turns.add(_Subscription(slot, needed))
        return b""

    def work(self, machine: Machine) -> Iterator[bytes]:
        """Give the new subscriptions and the queued ones a slice each, and resume the reads whose
        wait is over."""
        time_slice = _Slice(self.clock_ns)
        while self._arrived and not time_slice.is_over():
            slot, needed = self._arrived.popleft()
            yield self._subscribe(machine, slot, needed)
        time_slice = _Slice(self.clock_ns)
        while self._turns and not time_slice.is_over():
            yield self._give_slice(machine, self._turns.take())
        for slot, obstacle in self.timed.take_due(machine.state.time_ns, self.needed):
            yield self._resume(machine, slot, obstacle)

    def drain(self, machine: Machine) -> Iterator[bytes]:
        """End all waits, since the replica is stopping."""
        stopping = NeededTime(reason=slots.REFUSED_DRAINING)
        for slot, obstacle in self.timed.take_due(machine.state.time_ns, stopping):
            yield self._resume(machine, slot, obstacle)
        while self._arrived:
            slot, _ = self._arrived.popleft()
            yield pack_refused(slot, stopping.reason)
        while self._turns:
            yield pack_refused(self._turns.take().slot, stopping.reason)

    def _wait_for_time(self, slot: bytes, needed: NeededTime) -> bytes:
        """Let an aborted read wait. Returns b"", or a refusal if too many reads wait already."""
        is_waiting = self.timed.add(slot, needed)
        return b"" if is_waiting else pack_refused(slot, slots.REFUSED_NOT_READY)

    def _give_slice(self, machine: Machine, subscription: _Subscription) -> bytes:
        """Give a subscription one slice. Returns its answer, or b"" if it is queued again or waits
        for the time."""
        slot, needed, check = subscription
        check = check or ReaderCheck()
        check.may_read = partial(self.guard.may_read, machine)
        check.is_late = _Slice(self.clock_ns).is_over
        is_time_too_old = machine.state.time_ns < needed.time_ns
        try:
            with machine.hiding_time() if is_time_too_old else nullcontext():
                answer = machine.subscribe(slot, check)
        except TimeHidden:
            return self._wait_for_time(slot, needed)
        if not answer:  # The slice has ended before the guards were done.
            self._turns.add(_Subscription(slot, needed, check))
        return answer

    def _resume(self, machine: Machine, slot: bytes, obstacle: NeededTime | None) -> bytes:
        """Run a read again after its wait for the time. `obstacle` says why no new entry came, or
        is None if one did."""
        if obstacle is not None and obstacle.reason in ELSEWHERE:
            return pack_refused(slot, obstacle.reason, obstacle.hint)
        _, kind, _ = slots.HEADER.unpack_from(slot)
        if kind == slots.SUBSCRIBE:
            # The wait is over, so this attempt accepts any time.
            return self._subscribe(machine, slot, NeededTime())
        if obstacle is None:
            return self._answer_query(machine, slot)
        # No entry can be written. The query gets the old time, but its guard does not.
        with machine.hiding_time(OBSTACLES[obstacle.reason], only_from_guards=True):
            return self._answer_query(machine, slot)

    def _answer_query(self, machine: Machine, query: bytes) -> bytes:
        """Answer a single query, by padding its slot to make a run."""
        run = memoryview(query.ljust(slots.padded(len(query)), b"\0"))
        answer, _ = self.guard.answer(machine, run, self.part_bytes)
        return answer
