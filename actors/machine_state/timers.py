"""Timers: messages that actors have scheduled. They are replicated and fire in the order (deadline,
id).

Timers fire only in TIME entries, which hold no commands. The logic process reports the next
deadline, and the leader writes such an entry when it is due, so an idle cluster writes nothing. The
leader also writes one ahead of any requests that would otherwise overtake a timer. A recurring
timer has a *schedule*, and each of its firings is a *run*.

A timer whose method has failed is *parked*: it stays in the table, but is not due until an operator
or a new build retries it. One whose method has rejected it is *dropped*, into a dead-letter queue.

A pending effect is stored as a timer too, with the message id EFFECT and a `PendingEffect` as its
body. So its result can be parked or dropped in the same way. An effect whose retries have ended is
*given up*. There are dead-letter queues for dropped timers, for dropped results, and for the
given-up effects of each class. An item in them is *owed*, since it still waits for an operator, and
is an *orphan* once its actor has been deleted. An `owner` is the type and the key of an actor.

A timer gets its id when a handler sets it, so the order is deterministic. The id packs the index
and the ordinal of that command with a counter. Timers are kept in a table that never pauses
(timer_table.h), and that holds nothing of the app's code, so it passes from one build to the next
as it is.
"""

from collections.abc import Callable, Container, Iterator, Mapping, ValuesView
from itertools import chain
from typing import Any, Self

import msgspec
from attrs import Factory, define, evolve, field, frozen, setters

from .. import _native
from ..effect import options_by_id
from ..limits import LARGE_DROPPED_BYTES_MAX
from ..protocol.rules import Rules
from ..table import Table
from .dead_letter_queue import DeadLetterQueue
from .effect_index import EffectIndex
from .effect_throttles import Throttles
from .pending_effects import CANCELLED_NS, EFFECT, NEVER_NS, PendingEffect, Phase, decode_effect
from .timer_causes import cause_of, with_cause

ORDINAL_SHIFT = 14
"""An id is `index << INDEX_SHIFT | ordinal << ORDINAL_SHIFT | counter`. The counter has this many
bits, which are enough for all the timers that one command can set."""
INDEX_SHIFT = 13 + ORDINAL_SHIFT
"""The ordinal has 13 bits, which are enough for all the commands in one entry."""
LATE_INDEX = 1 << 35
"""The entry by which half of the ids that fit into a signed 64-bit integer are used up, which may
take only months. From here on, each command gets 16 ids, and a command that needs more takes the
next command's."""
FIRST_LATE_ID = LATE_INDEX << INDEX_SHIFT
LATE_SHIFT = ORDINAL_SHIFT - 4
"""From LATE_INDEX on, an id's distance from FIRST_LATE_ID is shifted right by this many bits, which
leaves 4 bits for the counter. Such *late* ids last for 55 years, at 20,000 entries a second."""
PAGE_TIMERS = 256
"""A loop over the table makes Python objects of this many timers at a time."""
PARKED_RUNS_MAX = 100
"""A schedule with this many parked runs is parked itself, so that it cannot fill the table."""
DROPPED_MAX = 1_000
"""Before cluster version 16, only this many dropped timers were kept, and as many dropped results."""
GIVEN_UP_MAX = 10_000
"""Before cluster version 16, only this many given-up effects of each class were kept."""
SMALL_DROPPED_BYTES_MAX = 64 << 10
"""The size limit of a timer or an effect before cluster version 13. With its result, an effect had
up to twice that."""


def position_in(id: int) -> tuple[int, int]:
    """Return the index and the ordinal of the command that has reserved the id of a timer or a job."""
    if id > FIRST_LATE_ID:
        id = FIRST_LATE_ID + ((id - FIRST_LATE_ID) << LATE_SHIFT)
    index, rest = divmod(id, 1 << INDEX_SHIFT)
    return index, rest >> ORDINAL_SHIFT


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
    cause: bytes | msgspec.UnsetType = field(default=msgspec.UNSET, repr=False)
    """The encoded `TimerCause`, unless the timer is its own cause (timer_causes.py)."""
    tick: int | msgspec.UnsetType = field(default=msgspec.UNSET, repr=False)
    """The timer's kind of `Tick`, if it is a tick (ticks.py)."""

    @property
    def owner(self) -> tuple[int, bytes]:
        """The type and the key of its actor."""
        return self.actor_type, self.key

    def rewritten(self, id: int, body: bytes, rules: Rules) -> Timer:
        """Return the same call under another id, or in another encoding."""
        timer = evolve(self, id=id, body=body, cause=msgspec.UNSET)
        if rules.timer_causes_kept:
            return with_cause(timer, cause_of(self))
        return timer


@frozen
class Parked:
    """Why a timer or an effect waits for a new build or an operator: its method has failed."""

    timer_id: int
    deadline_ns: int
    """When the timer was due."""
    failure: str


@frozen
class Dropped:
    """A timer, an effect's result or a returned post whose method has rejected it; or an effect that was
    given up, and has no method. It is not among the timers any more, and runs again only if an
    operator asks for that."""

    timer: Timer
    failure: str
    version: int | msgspec.UnsetType = msgspec.UNSET
    """The version of a timer's message, which no upgrade converts. A result holds its own."""
    is_orphaned: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether the item's actor was deleted. It is never False, since older snapshots must not have
    the field."""
    is_given_up: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether a retry runs the effect again, and not a method. Never False, for the same reason."""


@frozen
class Schedule:
    """How a timer recurs (clock/schedules.py): at a fixed interval, or else by a cron expression."""

    timer_id: int
    every_ns: int
    cron: str
    zone: str
    catch_up: bool
    failed_runs: tuple[int, ...] = ()
    """The ids of the schedule's runs that were parked."""


class TimerTable(_native.TimerTable, Mapping[int, Timer]):
    """Timers by id, in the order in which they were set. No timer may be added during a loop over
    the table."""

    __slots__ = ()

    def __new__(cls) -> Self:
        return super().__new__(cls, Timer, msgspec.UNSET)

    def __iter__(self) -> Iterator[int]:
        return (timer.id for timer in self.values())

    def __repr__(self) -> str:
        return repr({timer.id: timer for timer in self.values()})

    def values(self) -> ValuesView[Timer]:
        return _TimersView(self)

    def all_positions(self) -> Iterator[int]:
        """Yield the position of each timer, for `page` and `encode`."""
        start = 0
        while positions := self.positions(start, PAGE_TIMERS):
            yield from positions
            start = positions[-1] + 1

    def pages(self) -> Iterator[list[Timer]]:
        """All timers, a few at a time."""
        page, position = self.page(0, PAGE_TIMERS)
        while page:
            yield page
            page, position = self.page(position, PAGE_TIMERS)


class _TimersView(ValuesView[Timer]):
    _mapping: TimerTable

    def __iter__(self) -> Iterator[Timer]:
        return chain.from_iterable(self._mapping.pages())


_decode_dead_letter = msgspec.msgpack.Decoder(tuple[int, Dropped]).decode


def _new_dead_letter_queue() -> DeadLetterQueue[Any]:
    return DeadLetterQueue(_decode_dead_letter)


def _forget_oldest_large(queue: DeadLetterQueue[Any], small_bytes_max: int) -> None:
    """Remove the oldest of the large items, until the rest fit into LARGE_DROPPED_BYTES_MAX."""
    large_bytes = 0
    for name in reversed([*queue]):
        if (size_bytes := len(queue[name].timer.body)) > small_bytes_max:
            large_bytes += size_bytes
            if large_bytes > LARGE_DROPPED_BYTES_MAX:
                del queue[name]


@define(repr=False)
class Timers:
    """All timers of a machine."""

    next_id: int = 1
    by_id: TimerTable = field(factory=TimerTable)
    """The table of timers and effects. Only the methods below and timer_calls.c change it."""
    effects: EffectIndex = field(factory=EffectIndex, eq=False)
    throttles: Throttles = field(
        default=Factory(lambda self: Throttles(self.effects), takes_self=True), kw_only=True
    )
    schedules: Table[int, Schedule] = field(factory=Table[int, Schedule], kw_only=True)
    """How the recurring timers recur, by timer id."""
    parked: dict[int, Parked] = field(factory=dict[int, Parked])
    """Why timers are parked, by timer id. These timers stay in `by_id`, and are never due."""
    dropped: DeadLetterQueue[int] = field(factory=_new_dead_letter_queue, kw_only=True)
    """The dropped results and returned posts, by timer id, oldest first."""
    dropped_timers: DeadLetterQueue[int] = field(factory=_new_dead_letter_queue, kw_only=True)
    """The dropped timers, in the same way. A schedule has only its last dropped run."""
    given_up: dict[int, DeadLetterQueue[str]] = field(
        factory=dict[int, DeadLetterQueue[str]], kw_only=True
    )
    """The effects that were given up, by message id and key, oldest first. No class is empty."""

    def __repr__(self) -> str:
        """Keep the released form of this `repr`, since it can reach a reply of an old cluster
        version."""
        heap = sorted(timer.deadline_ns << 80 | timer.id for timer in self.by_id.values())
        return f"Timers(next_id={self.next_id}, by_id={self.by_id!r}, _heap={heap})"

    def reserve(self, position: tuple[int, int] | None = None, rules: Rules | None = None) -> int:
        """Reserve and return the id of the next timer. Only a transaction that is rolled back gives
        its ids back.

        `position` is the index and the ordinal of the running command. With it, the id skips ahead
        to that command's first id. So it does not depend on how many timers others have set.
        """
        id = self.next_id
        if position is not None:
            assert rules is not None, "the ids of a position depend on the rules"
            index, ordinal = position
            first_id = index << INDEX_SHIFT | ordinal << ORDINAL_SHIFT
            if index >= LATE_INDEX and rules.late_ids_packed:
                first_id = FIRST_LATE_ID + ((first_id - FIRST_LATE_ID) >> LATE_SHIFT)
            id = max(id, first_id)
        self.next_id = id + 1
        return id

    def set(self, timer: Timer) -> None:
        """Keep a timer."""
        assert timer.id not in self.by_id and timer.id < self.next_id
        self.restore(timer)

    def replace(self, timer: Timer, effect: PendingEffect | None = None) -> None:
        """Give the timer of an effect another deadline and body. It keeps its position. `effect` is
        that body, if the caller has it decoded."""
        assert timer.message_id == EFFECT and timer.id in self.by_id
        self.parked.pop(timer.id, None)
        self.restore(timer, effect)

    def park(self, timer: Timer, failure: str) -> None:
        """Keep a timer that was taken out, and let it wait for `unpark`."""
        self.restore(evolve(timer, deadline_ns=NEVER_NS))
        self.parked[timer.id] = Parked(timer.id, timer.deadline_ns, failure)

    def park_run(
        self, run: Timer, failure: str, position: tuple[int, int], timers_max: int, rules: Rules
    ) -> None:
        """Park the failed run of a schedule as a timer of its own, so that the schedule continues.
        If too many runs are parked, or there are `timers_max` timers, the schedule itself is parked
        at this run."""
        schedule = self.schedules[run.id]
        still_parked = tuple(id for id in schedule.failed_runs if id in self.by_id)
        if len(still_parked) < PARKED_RUNS_MAX and len(self.by_id) < timers_max:
            # A run has the id of its schedule. Under a new id, it becomes a separate timer.
            run = run.rewritten(self.reserve(position, rules), run.body, rules)
            failed_runs = (*still_parked, run.id)
            self.schedules[schedule.timer_id] = evolve(schedule, failed_runs=failed_runs)
        self.park(run, failure)

    def drop(self, item: Dropped, rules: Rules) -> None:
        """Put a timer, a result or an effect into its dead-letter queue. The caller has taken it
        out of the table."""
        queue = self.add_dead_letter(item)
        # Only older cluster versions limit the queues.
        if rules.owed_work_kept:
            return
        if len(queue) > (GIVEN_UP_MAX if item.is_given_up else DROPPED_MAX):
            queue.forget_oldest()
        small_bytes_max = SMALL_DROPPED_BYTES_MAX
        if queue is self.dropped:  # Its items hold both an effect and a result.
            small_bytes_max *= 2
        if rules.messages_enlarged and len(item.timer.body) > small_bytes_max:
            _forget_oldest_large(queue, small_bytes_max)

    def add_dead_letter(self, item: Dropped) -> DeadLetterQueue[Any]:
        """Append an item to the dead-letter queue for its kind, and return that queue."""
        if not item.is_given_up:
            queue = self.dropped if item.timer.message_id == EFFECT else self.dropped_timers
            queue.pop(item.timer.id, None)  # An item that is dropped again goes to the end.
            queue[item.timer.id] = item
            return queue
        effect = decode_effect(item.timer.body)
        self.forget_given_up(effect.key)  # An earlier effect may have had the same key.
        if effect.message_id not in self.given_up:
            self.given_up[effect.message_id] = _new_dead_letter_queue()
        self.given_up[effect.message_id][effect.key] = item
        return self.given_up[effect.message_id]

    def find_given_up(self, key: str) -> Dropped | None:
        """The effect with this key that was given up, if it is kept."""
        return next((kept[key] for kept in self.given_up.values() if key in kept), None)

    def forget_given_up(self, key: str) -> bool:
        """Remove a given-up effect, and return whether it was there."""
        for id, kept in self.given_up.items():
            if key in kept:
                del kept[key]
                if not kept:
                    del self.given_up[id]
                return True
        return False

    def _dead_letter_queues(self) -> list[DeadLetterQueue[Any]]:
        """Return the queues of all dropped items, in the same order on every replica."""
        given_up = (self.given_up[id] for id in sorted(self.given_up))
        return [self.dropped, self.dropped_timers, *given_up]

    def orphan_dropped(self, owner: tuple[int, bytes]) -> None:
        """Mark the dropped items of an actor that was deleted."""
        for queue in self._dead_letter_queues():
            queue.orphan(owner)

    def forget_orphaning(self) -> None:
        """Remove the marks of `orphan_dropped`, which older cluster versions do not record."""
        for item in [*self.all_dropped()]:
            self.add_dead_letter(evolve(item, is_orphaned=msgspec.UNSET))

    def forget_causes(self) -> None:
        """Make each timer its own cause, since older cluster versions record no other."""
        for timer in self.by_id.values():
            if timer.cause is not msgspec.UNSET:
                self.restore(evolve(timer, cause=msgspec.UNSET))
        for id, item in [*self.dropped_timers.items()]:
            self.dropped_timers[id] = evolve(item, timer=evolve(item.timer, cause=msgspec.UNSET))

    def all_dropped(self) -> Iterator[Dropped]:
        """Yield the dropped results, the dropped timers, and the effects that were given up."""
        return chain.from_iterable(queue.values() for queue in self._dead_letter_queues())

    def forget_dropped_of(self, owner: tuple[int, bytes]) -> None:
        """Remove the dropped items of all actors that have had this key."""
        for queue in self._dead_letter_queues():
            queue.forget_all_of(owner)
        self._forget_empty_classes()

    def dropped_of(self, owner: tuple[int, bytes]) -> list[Dropped]:
        """The dropped items of all actors that have had this key, by timer id."""
        items = (
            item for queue in self._dead_letter_queues() for item in queue.items_of(owner).values()
        )
        return sorted(items, key=lambda item: item.timer.id)

    def forget_dropped_if(
        self, owner: tuple[int, bytes], is_chosen: Callable[[Dropped], bool]
    ) -> None:
        """Remove one actor's dropped items for which `is_chosen` is true."""
        for queue in self._dead_letter_queues():
            for name, item in queue.items_of(owner).items():
                if is_chosen(item):
                    del queue[name]
        self._forget_empty_classes()

    def _forget_empty_classes(self) -> None:
        self.given_up = {id: kept for id, kept in self.given_up.items() if kept}

    def earliest_dropped(self) -> Dropped | None:
        """The dropped item with the earliest deadline."""
        items = filter(None, (queue.earliest() for queue in self._dead_letter_queues()))
        return min(items, key=lambda item: item.timer.deadline_ns, default=None)

    def oldest_owed_ns(self) -> int:
        """Return the earliest deadline among the first items of the queues, or NEVER_NS if all are
        empty."""
        items = filter(None, (queue.oldest() for queue in self._dead_letter_queues()))
        return min((item.timer.deadline_ns for item in items), default=NEVER_NS)

    def oldest_orphan_ns(self) -> int:
        """The earliest deadline of a deleted actor's dropped item; NEVER_NS if there is none."""
        orphans = filter(None, (queue.oldest_orphan() for queue in self._dead_letter_queues()))
        return min((deadline_ns for deadline_ns, _ in orphans), default=NEVER_NS)

    def expire_orphans(self, cutoff_ns: int, count_max: int) -> None:
        """Forget up to `count_max` items of deleted actors that were added by this time."""
        for queue in self._dead_letter_queues():
            while count_max and (orphan := queue.oldest_orphan()):
                deadline_ns, name = orphan
                if deadline_ns > cutoff_ns:
                    break
                del queue[name]
                count_max -= 1
        self._forget_empty_classes()

    def expire_owed(self, cutoff_ns: int, count_max: int) -> None:
        """Forget up to `count_max` old items, including living actors' items, as before cluster
        version 17.

        Deadlines ascend within a queue, except for a timer that has failed again. That timer
        expires after the items before it.
        """
        for queue in self._dead_letter_queues():
            while count_max and (item := queue.oldest()) and item.timer.deadline_ns <= cutoff_ns:
                queue.forget_oldest()
                count_max -= 1
        self._forget_empty_classes()

    def expire_dropped_timers(self, cutoff_ns: int) -> None:
        """Forget the dropped timers that were due by this time. It reads all of them."""
        for id, item in [*self.dropped_timers.items()]:
            if item.timer.deadline_ns <= cutoff_ns:
                del self.dropped_timers[id]

    @property
    def owed_count(self) -> int:
        """How many effects, results and dropped timers wait for a worker or an operator."""
        return len(self.effects.by_key) + sum(map(len, self._dead_letter_queues()))

    def unpark(self, id: int) -> None:
        """Make a parked timer due again."""
        self.restore(evolve(self.by_id[id], deadline_ns=self.parked.pop(id).deadline_ns))

    def checkpoint(self, *, with_schedules: bool) -> Callable[[], None]:
        """Returns a function that undoes what the activation of a build does to timers: it unparks
        them, and may move the runs of schedules."""
        parked = dict(self.parked)
        ids = chain(parked, self.schedules if with_schedules else ())
        timers = [self.by_id[id] for id in ids if id in self.by_id]

        def undo() -> None:
            for timer in timers:
                self.restore(timer)
            self.parked.clear()
            self.parked.update(parked)

        return undo

    def cancel(self, id: int | str, actor_type: int, key: bytes) -> None:
        """Remove a timer of this actor, if it has not fired. A string is the key of an effect."""
        if isinstance(id, str):
            # The app is not told that an effect was given up, so it may still cancel that effect.
            given_up = self.find_given_up(id)
            if given_up is not None and given_up.timer.owner == (actor_type, key):
                self.forget_given_up(id)
            timer_id = self.effects.by_key.get(id, 0)  # No timer has the id 0.
        else:
            timer_id = id
        timer = self.by_id.get(timer_id)
        if timer is None or timer.key != key or timer.actor_type != actor_type:
            return
        if timer.message_id != EFFECT:
            self.take(timer.id)
        elif isinstance(id, str):
            self._cancel_effect(timer)

    def _cancel_effect(self, timer: Timer) -> None:
        """Cancel an effect. Its timer stays, to deliver the result: at once, or when the running
        attempt has ended."""
        effect = decode_effect(timer.body)
        if effect.phase is Phase.FINISHED:
            return
        if effect.phase is not Phase.RUNNING:
            # Keep workers from leasing it, and make its timer due at once.
            effect = evolve(effect, phase=Phase.BACKOFF)
            timer = evolve(timer, deadline_ns=CANCELLED_NS)
        body = msgspec.msgpack.encode(evolve(effect, give_up_ns=CANCELLED_NS))
        self.replace(evolve(timer, body=body))

    def effect_with(self, key: str) -> PendingEffect:
        """A copy of the pending effect with this key."""
        return decode_effect(self.by_id[self.effects.by_key[key]].body)

    def group_effects(self, messages: Mapping[int, type]) -> None:
        """Queue effects by the groups that an app with these messages declares. If many are waiting
        in other groups, the logic process moves the rest with `regroup_effects`."""
        options = options_by_id(messages)
        group_fields = {id: option.group for id, option in options.items() if option.group}
        self.effects.group_by(group_fields)
        self.regroup_effects()

    def regroup_effects(self) -> bool:
        """Move some effects that belong in other queues. Returns whether there were any."""
        if not self.effects.misfiled:
            return False
        self.effects.regroup_slice(self.effect_with)
        return True

    def of_actor(self, actor_type: int, key: bytes) -> list[Timer]:
        """The timers and effects of one actor."""
        return self.by_id.of_actor(actor_type, key)

    def due(
        self, now_ns: int, maximum: int, waiting: Container[tuple[int, bytes]] = ()
    ) -> list[Timer]:
        """Return the timers that are due, at most `maximum`, in the order in which they fire.

        They stay in the table until `take`, since one that fires may cancel the next. But they are
        *held*, which means that they are not due again until `wake`. The due timers of the actors
        in `waiting` are held too, but not returned.
        """
        if not waiting:
            return self.by_id.hold_due(now_ns, maximum)
        due: list[Timer] = []
        while held := self.by_id.hold_due(now_ns, maximum - len(due)):
            due += (timer for timer in held if (timer.actor_type, timer.key) not in waiting)
        return due

    def wake(self) -> None:
        """Release the timers that were waiting for their actors."""
        self.by_id.wake()

    def take(self, id: int, effect: PendingEffect | None = None) -> Timer | None:
        """Remove and return a timer; None if it was already cancelled. `effect` is as in `replace`."""
        timer = self.by_id.take(id)
        if self.parked:
            self.parked.pop(id, None)
        if self.schedules:
            self.schedules.pop(id, None)
        if timer is not None and timer.message_id == EFFECT:
            self.effects.remove(effect or decode_effect(timer.body))
        return timer

    @property
    def next_deadline_ns(self) -> int | None:
        """When the first timer is due."""
        return self.by_id.next_deadline_ns()

    def restore(self, timer: Timer, effect: PendingEffect | None = None) -> None:
        """Put a timer whose id is reserved into the table, or replace the one with that id. A
        snapshot's timers must be added in the snapshot's order. `effect` is the decoded body, if
        the caller has it."""
        self.by_id.put(timer)
        if timer.message_id == EFFECT:
            self.effects.add(timer.id, effect or decode_effect(timer.body))

    def check(self) -> None:
        """Assert the invariants of the table, and that the other fields agree with it. This reads
        every timer, so it is for tests."""
        self.by_id.check()
        assert all(id < self.next_id for id in self.by_id)
        assert all(id in self.by_id for id in self.schedules)
        assert all(self.by_id[id].deadline_ns == NEVER_NS for id in self.parked)
        effects = {timer.id for timer in self.by_id.values() if timer.message_id == EFFECT}
        assert effects == set(self.effects.by_key.values())
        pending = map(self.effect_with, self.effects.by_key)
        indexed = {(id, key) for id, keys in self.effects.by_class.items() for key in keys}
        unfinished = (effect for effect in pending if effect.phase is not Phase.FINISHED)
        assert indexed == {(effect.message_id, effect.key) for effect in unfinished}
