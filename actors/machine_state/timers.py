"""Timers: messages that actors have scheduled. They are replicated and fire in the order (deadline,
id).

Timers fire only in TIME entries. Logic reports the next deadline, and the leader writes such an
entry when it is due, so an idle replica writes nothing, and the ordinals of an entry's commands are
their positions. A command that arrives meanwhile may run first; its handler can tell from the time.

A timer gets its id when a handler sets it, so the order is deterministic. The dict is the state.
The heap is only an index, which is rebuilt after a restore; a cancelled timer, or a deadline that
was moved, stays in it until it comes to the top.
"""

from collections.abc import Container
from heapq import heapify, heappop, heappush

import msgspec
from attrs import Factory, define, evolve, field, frozen, setters

from .pending_effects import (
    CANCELLED_NS,
    EFFECT,
    NEVER_NS,
    EffectIndex,
    PendingEffect,
    Phase,
    decode_effect,
)

ORDINAL_SHIFT = 14
"""Enough bits for all the timers that one command can set."""
INDEX_SHIFT = 13 + ORDINAL_SHIFT
"""Enough bits for all the commands in one entry."""
ID_BITS = 80
ID_MASK = (1 << ID_BITS) - 1
STALE_MIN = 64
"""The heap is rebuilt once its stale entries outnumber the timers by more than this."""
PARKED_RUNS_MAX = 100
"""Per schedule."""
DROPPED_MAX = 1_000
"""Beyond this many dropped results, the oldest is forgotten."""


@define(unsafe_hash=True, on_setattr=setters.NO_OP)
class Timer:
    """A message that is delivered to its actor at a set time. It never changes, but is not frozen,
    since that makes its construction several times slower."""

    id: int
    deadline_ns: int
    actor_type: int
    key: bytes
    message_id: int
    body: bytes


@frozen
class Parked:
    """Why a timer or an effect waits for a new build or an operator: its method has failed."""

    timer_id: int
    deadline_ns: int
    """When it was due."""
    failure: str


@frozen
class Dropped:
    """The result of an effect, or a returned post, whose method has rejected it. It is not among the
    timers any more, and runs again only if an operator asks for that."""

    timer: Timer
    failure: str


@frozen
class Schedule:
    """How a timer recurs (clock/schedules.py): at a fixed interval, or else by a cron expression."""

    timer_id: int
    every_ns: int
    cron: str
    zone: str
    catch_up: bool
    failed_runs: tuple[int, ...] = ()
    """The ids of its runs that were parked."""


@define
class Timers:
    """All timers of a machine."""

    next_id: int = 1
    by_id: dict[int, Timer] = Factory(dict[int, Timer])
    _heap: list[int] = Factory(list[int])
    """Each entry is a deadline and an id in one integer, which compares faster than a pair."""
    effects: EffectIndex = field(factory=EffectIndex, repr=False, eq=False)
    schedules: dict[int, Schedule] = field(factory=dict[int, Schedule], repr=False, kw_only=True)
    """By timer id."""
    parked: dict[int, Parked] = field(factory=dict[int, Parked], repr=False)
    """By timer id. These timers stay in `by_id`, and are never due."""
    dropped: dict[int, Dropped] = field(factory=dict[int, Dropped], repr=False, kw_only=True)
    """By timer id, oldest first."""
    _by_actor: dict[tuple[int, bytes], dict[int, None]] | None = field(
        default=None, init=False, repr=False, eq=False
    )
    """The ids of each actor's timers. An app that deletes no actors never needs this index."""

    def reserve(self, position: tuple[int, int] | None = None) -> int:
        """The id of the next timer. Only a transaction that is rolled back gives its ids back.

        With the position of the command, the id depends on that alone, and not on how many timers
        others have set.
        """
        id = self.next_id
        if position is not None:
            index, ordinal = position
            first = index << INDEX_SHIFT | ordinal << ORDINAL_SHIFT
            id = max(id, first)
        self.next_id = id + 1
        return id

    def set(self, timer: Timer) -> None:
        """Keep a timer."""
        assert timer.id not in self.by_id and timer.id < self.next_id
        self.restore(timer)

    def replace(self, timer: Timer) -> None:
        """Give the timer of an effect another deadline and body. It keeps its position."""
        assert self.by_id[timer.id].message_id == EFFECT
        self.parked.pop(timer.id, None)
        self.restore(timer)
        self._limit_heap()

    def park(self, timer: Timer, failure: str) -> None:
        """Keep a timer that was taken out, and let it wait for `unpark`."""
        self.restore(evolve(timer, deadline_ns=NEVER_NS))
        self.parked[timer.id] = Parked(timer.id, timer.deadline_ns, failure)

    def park_run(
        self, run: Timer, failure: str, position: tuple[int, int], timers_max: int
    ) -> None:
        """Park the failed run of a schedule as a timer of its own, so that the schedule continues.
        If too many runs are parked, or there are `timers_max` timers, the schedule itself is parked
        at this run."""
        schedule = self.schedules[run.id]
        failed = tuple(id for id in schedule.failed_runs if id in self.by_id)
        if len(failed) < PARKED_RUNS_MAX and len(self.by_id) < timers_max:
            run = evolve(run, id=self.reserve(position))
            self.schedules[schedule.timer_id] = evolve(schedule, failed_runs=(*failed, run.id))
        self.park(run, failure)

    def drop(self, timer: Timer, failure: str) -> None:
        """Remember the timer of a result, which was taken out."""
        self.dropped[timer.id] = Dropped(timer, failure)
        if len(self.dropped) > DROPPED_MAX:
            del self.dropped[next(iter(self.dropped))]

    def unpark(self, id: int) -> None:
        """Make a parked timer due again."""
        self.restore(evolve(self.by_id[id], deadline_ns=self.parked.pop(id).deadline_ns))

    def cancel(self, id: int | str, actor_type: int, key: bytes) -> None:
        """Remove a timer of this actor, if it has not fired. A string is the key of an effect."""
        by_id = self.by_id
        timer = by_id.get(self.effects.by_key.get(id, 0) if isinstance(id, str) else id)
        if timer is None or timer.key != key or timer.actor_type != actor_type:
            return
        if timer.message_id != EFFECT:
            self.take(timer.id)
            if len(self._heap) > STALE_MIN + 2 * len(by_id):  # As `_limit_heap`, without a call.
                self._rebuild()
        elif isinstance(id, str):
            self._cancel_effect(timer)

    def _cancel_effect(self, timer: Timer) -> None:
        """The timer stays, to deliver the result: at once, or when the running attempt has ended."""
        effect = decode_effect(timer.body)
        if effect.phase is Phase.FINISHED:
            return
        if effect.phase is not Phase.RUNNING:
            effect = evolve(effect, phase=Phase.PAUSED)
            timer = evolve(timer, deadline_ns=CANCELLED_NS)
        body = msgspec.msgpack.encode(evolve(effect, give_up_ns=CANCELLED_NS))
        self.replace(evolve(timer, body=body))

    def of_actor(self, actor_type: int, key: bytes) -> list[Timer]:
        """The timers and effects of one actor."""
        if self._by_actor is None:
            self._by_actor = {}
            for timer in self.by_id.values():
                self._by_actor.setdefault((timer.actor_type, timer.key), {})[timer.id] = None
        self._limit_heap()
        return [self.by_id[id] for id in self._by_actor.get((actor_type, key), ())]

    def due(
        self, now_ns: int, maximum: int, waiting: Container[tuple[int, bytes]] = ()
    ) -> list[int]:
        """Take the ids of timers that are due, at most `maximum`, in the order they fire.

        They stay cancellable until `take`, since one that fires may cancel the next. Timers of the
        actors in `waiting` are kept, and fire after `wake`.
        """
        ids: list[int] = []
        heap, by_id, last = self._heap, self.by_id, None
        end = (now_ns + 1) << ID_BITS
        while heap and heap[0] < end and len(ids) < maximum:
            entry = heappop(heap)
            timer = by_id.get(id := entry & ID_MASK)
            # An effect may have had the same deadline before, and be in the heap twice.
            if timer is None or timer.deadline_ns != entry >> ID_BITS or id == last:
                continue
            if not waiting or (timer.actor_type, timer.key) not in waiting:
                ids.append(last := id)
        return ids

    def wake(self) -> None:
        """Release the timers that were waiting for their actors."""
        self._rebuild()

    def take(self, id: int) -> Timer | None:
        """Remove and return a timer; None if it was already cancelled."""
        timer = self.by_id.pop(id, None)
        if self._by_actor is not None and timer is not None:
            ids = self._by_actor[name := (timer.actor_type, timer.key)]
            del ids[id]
            if not ids:
                del self._by_actor[name]
        if self.parked:
            self.parked.pop(id, None)
        if self.schedules:
            self.schedules.pop(id, None)
        if timer is not None and timer.message_id == EFFECT:
            self.effects.remove(timer.body)
            self._limit_heap()
        return timer

    @property
    def next_deadline_ns(self) -> int | None:
        """When the first timer is due."""
        heap = self._heap
        while heap:
            timer = self.by_id.get(heap[0] & ID_MASK)
            if timer is not None and timer.deadline_ns == heap[0] >> ID_BITS:
                return timer.deadline_ns
            heappop(heap)
        return None

    def restore(self, timer: Timer, effect: PendingEffect | None = None) -> None:
        """Keep a timer whose id is reserved; those of a snapshot must come in its order. `effect` is
        the decoded body, if the caller has that."""
        self.by_id[timer.id] = timer
        if self._by_actor is not None:
            self._by_actor.setdefault((timer.actor_type, timer.key), {})[timer.id] = None
        heappush(self._heap, timer.deadline_ns << ID_BITS | timer.id)
        if timer.message_id == EFFECT:
            self.effects.add(timer.id, effect or decode_effect(timer.body))

    def _limit_heap(self) -> None:
        if len(self._heap) > STALE_MIN + 2 * len(self.by_id):
            self._rebuild()

    def _rebuild(self) -> None:
        self._heap = [timer.deadline_ns << ID_BITS | id for id, timer in self.by_id.items()]
        heapify(self._heap)
