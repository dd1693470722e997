"""What keeps an effect that is ready from being leased: the rate of its class, or a pause.

A worker *leases* an effect to make one attempt at it, usually a call to an outside *provider*.
Rates and pauses are replicated and use log time, so they hold for any number of workers, and
through a failover. A parameter `id` is the message id of an effect class.

A *rate* is kept as the time before which no attempt of a class may start. Each lease advances that
time by one interval. It may lag behind the present, so that up to BURST_NS of unused time is made
up for.

A *pause* begins when a provider refuses an attempt, and covers a class, a group or a receiver
(effect_groups.py). Its first *step* is the wait that the provider has asked for. Each further step
lasts a second, and allows a number of attempts. That number begins at what the provider has lately
accepted, and grows slowly at first and then fast, as in TCP's CUBIC. So a provider with a limit
refuses few calls, and one without a limit is soon at full speed. A pause ends with a step that uses
less than half of its attempts.

    After the wait for                             the steps allow these attempts
    the first refusal, with nothing counted yet    1, 2, 4, 8, 16, 32
    the refusal of 2 of those 32                   30, 30, 31, 33, 37, 45, 64, 128
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Mapping

from attrs import define, evolve, field, frozen
from msgspec import UNSET, UnsetType

from ..effect import RECEIVER_SCOPE
from ..limits import SECOND_NS
from ..protocol.rules import Rules
from ..table import Table
from .effect_groups import WHOLE_CLASS, group_in, receiver_of
from .effect_index import EffectIndex
from .pending_effects import NEVER_NS, PendingEffect

BURST_NS = SECOND_NS // 2
"""The most unused time that a rate makes up for. Leases that a failover delays reach the provider
together with the next ones, and two such bursts still fit into one second's allowance."""
PAUSE_MAX_NS = 300 * SECOND_NS
"""The longest pause. A provider that still refuses after this time gets one call, and can ask for
another pause."""
PAUSES_MAX = 100_000
"""The most pauses for each effect class. Beyond that, only the effect that has failed waits."""
STEP_NS = SECOND_NS
STEPS_PER_ENTRY_MAX = 100
"""The most steps of pauses that one entry takes. They cost a few milliseconds, on top of the
entry's timers."""
GROWTH_DIVISOR = 4
"""A step adds its `Ramp.least`, divided by this. A larger number would probe a limit less often, and
be slower to find that it has risen."""


@frozen
class Ramp:
    """What decides how many attempts a pause's next step allows."""

    accepted: int = 0
    """How many attempts the previous step has used. During the wait, this is the number with which
    the pause will resume: the attempts before the wait, less one for each refusal."""
    least: int = 0
    """What this step would allow if nothing had been accepted: 1, 2, 4 and so on."""


@frozen
class Pause:
    """One step of a pause."""

    message_id: int
    name: str
    """The name of the class, the group or the receiver that the pause covers."""
    until_ns: int
    allowed: int = 0
    """How many attempts may start in this step. It is 0 only in the first step, the wait."""
    used: int = 0
    ramp: Ramp | UnsetType = UNSET
    """Missing before the rule `pauses_resume_near_limit`, since older snapshots must not have it."""

    @property
    def left(self) -> int:
        """How many more attempts may start in this step."""
        return self.allowed - self.used

    @property
    def is_needed(self) -> bool:
        """Whether another step follows this one, which it does if at least half of the attempts
        were used. Busy workers may leave some unused, and still exceed the provider's limit.
        Without a ramp, under the older rules, all attempts must have been used."""
        if self.ramp is UNSET:
            return not self.left
        return self.used >= self.left

    def next_step(self, until_ns: int) -> Pause:
        """The step that follows if no attempt is refused."""
        if self.ramp is UNSET:
            return Pause(self.message_id, self.name, until_ns, max(1, 2 * self.allowed))
        # `least` doubles with each step. The step after the wait resumes at what the provider has
        # accepted, and each later step adds a part of `least` to the previous allowance.
        least = max(1, 2 * self.ramp.least)
        is_wait = self.allowed == 0
        grown = self.ramp.accepted if is_wait else self.allowed + least // GROWTH_DIVISOR
        ramp = Ramp(self.used, least)
        return Pause(self.message_id, self.name, until_ns, max(least, grown), ramp=ramp)

    def ramp_after_refusal(self) -> Ramp:
        """Return the ramp with which to resume after a refusal. It takes the attempts of this step
        or of the previous one, whichever are more, less the refused one. The previous step counts
        because a refusal may come early in this step, when few attempts have been made."""
        previous = 0 if self.ramp is UNSET else self.ramp.accepted
        return Ramp(accepted=max(0, previous - 1, self.used - 1))


def scopes_of(effect: PendingEffect, group_field: str | None) -> dict[str, str]:
    """The names of the pauses that would cover an effect, by `PauseScope`, the widest first."""
    receiver = receiver_of(effect, group_field) or WHOLE_CLASS
    return {"class": WHOLE_CLASS, "group": group_in(receiver), RECEIVER_SCOPE: receiver}


@define
class Throttles:
    """The rates and pauses of a machine, by message id."""

    _index: EffectIndex = field(eq=False, repr=False)
    not_before_ns: dict[int, int] = field(factory=dict[int, int], init=False)
    """The earliest log time for the next attempt of each class that has a rate."""
    pauses: dict[int, Table[str, Pause]] = field(factory=dict[int, Table[str, Pause]], init=False)
    """The pauses of each effect class, by name. No class has an empty table."""
    _steps: list[tuple[int, int, str]] = field(
        factory=list[tuple[int, int, str]], init=False, eq=False, repr=False
    )
    """The end, the class and the name of each pause's step, sorted. A heap would keep the steps of
    pauses that have ended early, and one entry might have to discard them all."""

    def blocks(self, id: int, now_ns: int) -> bool:
        """Whether no attempt of this class may start."""
        return self.not_before_ns.get(id, 0) > now_ns or self._index.limit_of(id, WHOLE_CLASS) == 0

    def allowance(self, id: int, interval_ns: int, now_ns: int) -> int:
        """Return how many attempts of this class may start now. An interval of 0 means that the
        class has no rate. NEVER_NS serves here only as a huge number, for no limit."""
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
        """Return the time from which the rate of a class allows its next attempt. Unused time
        counts only up to BURST_NS."""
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

    def pause(self, id: int, name: str, span_ns: int, now_ns: int, rules: Rules) -> None:
        """Begin a wait after an attempt was refused, or prolong the current one."""
        current = self._find(id, name)
        if current is None:
            if len(self.pauses.get(id, ())) >= PAUSES_MAX:
                return
            current = Pause(id, name, now_ns)
        until_ns = now_ns + min(span_ns, PAUSE_MAX_NS)
        if not current.allowed:  # It is waiting already, and that wait must not get shorter.
            until_ns = max(until_ns, current.until_ns)
        ramp = current.ramp_after_refusal() if rules.pauses_resume_near_limit else UNSET
        self.begin_step(Pause(id, name, until_ns, ramp=ramp))

    def begin_step(self, pause: Pause) -> None:
        """Make this the current step of its pause. A snapshot's steps must be added in the
        snapshot's order."""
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
            if pause.is_needed:
                self.begin_step(pause.next_step(now_ns + STEP_NS))
            else:
                self.end([pause])

    def next_deadline_ns(self, now_ns: int) -> int | None:
        """Return when a rate or a pause may next allow further attempts. The leader must then write
        a TIME entry, since workers ask with queries, and a query sees only log time."""
        times_ns = [at_ns for at_ns in self.not_before_ns.values() if at_ns > now_ns]
        if pause := self._first_to_end():
            times_ns.append(pause.until_ns)
        return min(times_ns, default=None)

    def follow_rates(self, intervals_ns: Mapping[int, int], now_ns: int) -> None:
        """Adapt the rates to the intervals of a new build, so that no class waits for a rate that
        it no longer has."""
        self.not_before_ns = {
            id: min(at_ns, now_ns + intervals_ns[id])
            for id, at_ns in self.not_before_ns.items()
            if intervals_ns.get(id)
        }

    def forget_ramps(self) -> None:
        """Keep the pauses as an older cluster version stores them."""
        for pause in [*self.all_pauses()]:
            self._keep(evolve(pause, ramp=UNSET))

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
        """Store a pause, and tell the index how many attempts it has left."""
        self.pauses.setdefault(pause.message_id, Table())[pause.name] = pause
        self._index.set_limit(pause.message_id, pause.name, pause.left)

    def _forget_step(self, pause: Pause) -> None:
        del self._steps[bisect_left(self._steps, (pause.until_ns, pause.message_id, pause.name))]

    def _first_to_end(self) -> Pause | None:
        if not self._steps:
            return None
        _, id, name = self._steps[0]
        return self.pauses[id][name]
