"""Answers queries and subscriptions between entries, with a recent time and within their budget.

A query or a subscription (a *read*) sees the time of the log's last entry. The consensus process
says when that time is too old (runtime/consensus/read_times.py). A read that then asks for the time
is aborted, waits for one new entry (timed_reads.py), and runs again. If this replica does not lead,
or stops, the read is sent back, and its client goes to the leader. If the leader cannot write, a
query gets the old time, but an access guard that asks for it fails, and a subscription goes on
waiting.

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
    after a wait     `_resume` runs the read again, or sends it back.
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
    slot: bytes
    needed: NeededTime
    check: ReaderCheck | None = None
    """The progress of the reader's check, once the subscription has had a slice."""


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
        if waiting:
            self._by_session[session] = waiting
        return subscription


@define
class _Slice:
    """A slice of time. It begins when it is first asked whether it is over, so that a guard runs
    however long finding its event takes."""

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
    long_polls: LongPolls
    part_bytes: int
    clock_ns: Callable[[], int]
    needed: NeededTime = field(default=NeededTime(), init=False)
    """The time that the reads which arrive now need."""
    timed: TimedReads = field(init=False)
    _arrived: deque[tuple[bytes, NeededTime]] = field(factory=deque, init=False)
    """The subscriptions that nothing has looked at yet."""
    _turns: _Turns = field(factory=_Turns, init=False)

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
        with machine.hiding_time(OBSTACLES.get(needed.reason, "")):
            answers, done = guard.answer(machine, run, self.part_bytes, self.long_polls.hold)
        while guard.aborted:
            answers += self._wait_for_time(guard.aborted.popleft(), needed)
        return answers, done

    def receive(self, run: memoryview) -> tuple[bytes, int]:
        """Keep the subscriptions at the start of a run for `work`. Return the refusals of any that
        find no room, and the bytes consumed."""
        refusals, done = bytearray(), 0
        for kind, _, slot in slots.slots_of(run):
            if kind != slots.SUBSCRIBE:
                break
            done += slots.padded(len(slot))
            if len(self._arrived) < SUBSCRIPTIONS_MAX:
                self._arrived.append((bytes(slot), self.needed))
            else:
                refusals += pack_refused(bytes(slot), slots.REFUSED_NOT_READY)
        return bytes(refusals), done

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
        turn = _Slice(self.clock_ns)
        while self._arrived and not turn.is_over():
            yield self._subscribe(machine, *self._arrived.popleft())
        turn = _Slice(self.clock_ns)
        while self._turns and not turn.is_over():
            yield self._continue(machine, self._turns.take())
        for slot, obstacle in self.timed.take_due(machine.state.time_ns, self.needed):
            yield self._resume(machine, slot, obstacle)

    def drain(self, machine: Machine) -> Iterator[bytes]:
        """End all waits, since the replica is stopping."""
        stopping = NeededTime(reason=slots.REFUSED_DRAINING)
        for slot, obstacle in self.timed.take_due(machine.state.time_ns, stopping):
            yield self._resume(machine, slot, obstacle)
        while self._arrived:
            yield pack_refused(self._arrived.popleft()[0], stopping.reason)
        while self._turns:
            yield pack_refused(self._turns.take().slot, stopping.reason)

    def _wait_for_time(self, slot: bytes, needed: NeededTime) -> bytes:
        is_waiting = self.timed.add(slot, needed)
        return b"" if is_waiting else pack_refused(slot, slots.REFUSED_NOT_READY)

    def _continue(self, machine: Machine, subscription: _Subscription) -> bytes:
        """Give a subscription one slice. Returns its answer, or b"" if it is queued again or waits
        for the time."""
        slot, needed, check = subscription
        check = check or ReaderCheck()
        check.may_read = partial(self.guard.may_read, machine)
        check.is_late = _Slice(self.clock_ns).is_over
        is_old = machine.state.time_ns < needed.time_ns
        try:
            with machine.hiding_time() if is_old else nullcontext():
                answer = machine.subscribe(slot, check)
        except TimeHidden:
            return self._wait_for_time(slot, needed)
        if not answer:
            self._turns.add(_Subscription(slot, needed, check))
        return answer

    def _resume(self, machine: Machine, slot: bytes, obstacle: NeededTime | None) -> bytes:
        """Run a read again after its wait for the time. `obstacle` says why no new entry came, or
        is None if one did."""
        if obstacle is not None and obstacle.reason in ELSEWHERE:
            return pack_refused(slot, obstacle.reason, obstacle.hint)
        if slots.HEADER.unpack_from(slot)[1] == slots.SUBSCRIBE:
            # The wait is over, so this attempt accepts any time.
            return self._subscribe(machine, slot, NeededTime())
        if obstacle is None:
            return self._run(machine, slot)
        # No entry can be written. The query gets the old time, but its guard does not.
        with machine.hiding_time(OBSTACLES[obstacle.reason], only_from_guards=True):
            return self._run(machine, slot)

    def _run(self, machine: Machine, query: bytes) -> bytes:
        run = memoryview(query.ljust(slots.padded(len(query)), b"\0"))
        answer, _ = self.guard.answer(machine, run, self.part_bytes)
        return answer
