"""What keeps an effect that is ready from being leased: the rate of its class, or a pause.

Both are replicated and use log time, so they hold for any number of workers, and through a failover.

A *rate* is a time before which no attempt of a class may start. Each lease advances it by one interval.
It may lag behind the present, so that up to BURST_NS of unused time is made up for.

A *pause* covers a class, a group or a receiver (effect_groups.py). When its time is over, it allows one
attempt in the next second, and twice as many in each further one. It ends with the first second whose
attempts were not all used.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Mapping

from attrs import define, evolve, field, frozen

from ..limits import SECOND_NS
from ..table import Table
from .effect_groups import WHOLE_CLASS, group_in, queue_of
from .effect_index import EffectIndex
from .pending_effects import NEVER_NS, PendingEffect

BURST_NS = SECOND_NS // 2
"""Leases that a failover delays reach the provider together with the next ones. Two such bursts still
fit into one second's allowance."""
PAUSE_MAX_NS = 300 * SECOND_NS
"""A provider that still refuses after this time gets one call, and can ask for another pause."""
PAUSES_MAX = 100_000
"""For each class. Beyond that, only the effect that has failed waits."""
STEP_NS = SECOND_NS
STEPS_PER_ENTRY_MAX = 100
"""These take a few milliseconds, on top of the entry's timers."""


@frozen
class Pause:
    """One step of a pause."""

    message_id: int
    name: str
    until_ns: int
    allowed: int = 0
    """How many attempts may start in this step."""
    used: int = 0

    @property
    def left(self) -> int:
        """How many more may start."""
        return self.allowed - self.used


def scopes_of(effect: PendingEffect, group_field: str | None) -> dict[str, str]:
    """The names of the pauses that would cover an effect, by `PauseScope`, the widest first."""
    queue = queue_of(effect, group_field) or WHOLE_CLASS
    return {"class": WHOLE_CLASS, "group": group_in(queue), "url": queue}


@define
class Throttles:
    """The rates and pauses of a machine, by message id."""

    _index: EffectIndex = field(eq=False, repr=False)
    not_before_ns: dict[int, int] = field(factory=dict[int, int], init=False)
    pauses: dict[int, Table[str, Pause]] = field(factory=dict[int, Table[str, Pause]], init=False)
    """By name. No class is empty."""
    _steps: list[tuple[int, int, str]] = field(
        factory=list[tuple[int, int, str]], init=False, eq=False, repr=False
    )
    """The end, the class and the name of each pause's step, sorted. A heap would keep the steps of
    pauses that have ended early, and one entry might have to discard them all."""

    def blocks(self, id: int, now_ns: int) -> bool:
        """Whether no attempt of this class may start."""
        return self.not_before_ns.get(id, 0) > now_ns or self._index.limit_of(id, WHOLE_CLASS) == 0

    def allowance(self, id: int, interval_ns: int, now_ns: int) -> int:
        """How many attempts of this class may start now. An interval of 0 is no rate."""
        limit = self._index.limit_of(id, WHOLE_CLASS)
        allowance = NEVER_NS if limit is None else limit
        if interval_ns:
            unused_ns = now_ns - self._next_turn_ns(id, interval_ns, now_ns)
            allowance = min(allowance, max(0, unused_ns // interval_ns + 1))
        return allowance

    def is_spent(self, id: int, interval_ns: int, now_ns: int) -> bool:
        """Whether attempts have lately started as fast as the rate of this class allows."""
        return now_ns - self.not_before_ns.get(id, 0) < max(interval_ns, BURST_NS // 2)

    def _next_turn_ns(self, id: int, interval_ns: int, now_ns: int) -> int:
        earliest_ns = now_ns - max(0, BURST_NS - interval_ns)
        return max(self.not_before_ns.get(id, 0), earliest_ns)

    def pauses_of(self, effect: PendingEffect, group_field: str | None) -> list[Pause]:
        """The pauses that cover an effect, the widest first."""
        if (pauses := self.pauses.get(effect.message_id)) is None:
            return []
        names = dict.fromkeys(scopes_of(effect, group_field).values())
        return [pauses[name] for name in names if name in pauses]

    def admit(
        self, effect: PendingEffect, group_field: str | None, interval_ns: int, now_ns: int
    ) -> bool:
        """Count an attempt of an effect that is ready, if it may start."""
        id, pauses = effect.message_id, self.pauses_of(effect, group_field)
        if self.blocks(id, now_ns) or not all(pause.left for pause in pauses):
            return False
        for pause in pauses:
            self._keep(evolve(pause, used=pause.used + 1))
        if interval_ns:
            self.not_before_ns[id] = self._next_turn_ns(id, interval_ns, now_ns) + interval_ns
        return True

    def pause(self, id: int, name: str, span_ns: int, now_ns: int) -> None:
        """Begin a pause, or prolong it."""
        until_ns = now_ns + min(span_ns, PAUSE_MAX_NS)
        pauses = self.pauses.get(id, ())
        current = self._find(id, name)
        if current is None and len(pauses) >= PAUSES_MAX:
            return
        if current is None or current.allowed or current.until_ns < until_ns:
            self.begin_step(Pause(id, name, until_ns))

    def begin_step(self, pause: Pause) -> None:
        """Keep a step until its end. Those of a snapshot must come in its order."""
        if former := self._find(pause.message_id, pause.name):
            self._forget_step(former)
        self._keep(pause)
        insort(self._steps, (pause.until_ns, pause.message_id, pause.name))

    def end(self, pauses: Iterable[Pause]) -> None:
        """Remove these pauses."""
        for pause in pauses:
            id = pause.message_id
            self._forget_step(self.pauses[id].pop(pause.name))
            if not self.pauses[id]:
                del self.pauses[id]
            self._index.set_limit(id, pause.name, None)

    def pass_time(self, now_ns: int) -> None:
        """Begin the next step of each pause whose time is over."""
        for _ in range(STEPS_PER_ENTRY_MAX):
            pause = self._first_to_end()
            if pause is None or pause.until_ns > now_ns:
                return
            if pause.left:
                self.end([pause])
            else:
                allowed = max(1, 2 * pause.allowed)
                self.begin_step(Pause(pause.message_id, pause.name, now_ns + STEP_NS, allowed))

    def next_deadline_ns(self, now_ns: int) -> int | None:
        """When a TIME entry would allow further attempts. Queries see no other clock."""
        times_ns = [at_ns for at_ns in self.not_before_ns.values() if at_ns > now_ns]
        if pause := self._first_to_end():
            times_ns.append(pause.until_ns)
        return min(times_ns, default=None)

    def follow_rates(self, intervals_ns: Mapping[int, int], now_ns: int) -> None:
        """A build with these intervals has taken over. No class waits for a rate that it has lost."""
        self.not_before_ns = {
            id: min(at_ns, now_ns + intervals_ns[id])
            for id, at_ns in self.not_before_ns.items()
            if intervals_ns.get(id)
        }

    def clear(self) -> None:
        """Forget all rates and pauses."""
        self.not_before_ns = {}
        self.end([self.pauses[id][name] for _, id, name in reversed(self._steps)])

    def all_pauses(self) -> Iterator[Pause]:
        """The pauses, in the same order on every replica."""
        for id in sorted(self.pauses):
            yield from self.pauses[id].values()

    def _find(self, id: int, name: str) -> Pause | None:
        pauses = self.pauses.get(id)
        return None if pauses is None else pauses.get(name)

    def _keep(self, pause: Pause) -> None:
        self.pauses.setdefault(pause.message_id, Table())[pause.name] = pause
        self._index.set_limit(pause.message_id, pause.name, pause.left)

    def _forget_step(self, pause: Pause) -> None:
        del self._steps[bisect_left(self._steps, (pause.until_ns, pause.message_id, pause.name))]

    def _first_to_end(self) -> Pause | None:
        if not self._steps:
            return None
        _, id, name = self._steps[0]
        return self.pauses[id][name]
