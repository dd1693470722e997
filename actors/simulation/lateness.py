"""Chooses the steps of *late histories*, in which an outage makes timers fire late.

A late history follows a *way*: the steps with which an earlier history got somewhere. The way ends
with an *opening*, which is a step that succeeded while timers were pending (openings.py). An outage
is inserted, usually just before that step. A request that used to meet its deadline then comes
after it, a schedule misses several runs, or a job is still running when later timers fire.

The timers that an outage leaves overdue are its *backlog*. The search takes only steps that a
cluster can take, and a cluster normally fires overdue timers before it serves requests. So a
request overtakes only ticks (timers that repeat at least once a second), unless the App has
`wait_for_timers_s=0`. A request may overtake even a short backlog here, since on a cluster the
timers of many other actors can come first.

These histories have their own random numbers and budget, so they do not change the random
histories.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from itertools import islice
from random import Random
from typing import TypeVar

from ..clock.schedules import run_after
from ..limits import SECOND_NS
from ..machine_state.timers import Timer
from .guidance import Candidate
from .renaming import Renaming
from .steps import Advance, Ask, FireTimers, History, Outage, Step, Upgrade
from .values import PAUSES_S
from .walk import Choices, Walk

T = TypeVar("T")

BEFORE_OPENING_BELOW = 0.65
AFTER_OPENING_BELOW = 0.8
"""The thresholds of the roll that decides where the outage begins: just before the way's last step,
or just after it. For a roll above both, it begins just before the way's upgrade, or at a random
step if the way has no upgrade."""
BACKLOG_SHARE = 0.7
"""The share of the outages that leave a backlog. After the others, all timers and jobs run before
the next request."""
OWN_TIMER_SHARE = 0.8
"""The share of the outages that aim at a timer of an actor that the next request names."""
LATE_PERIODS = (1, 1, 2, 2, 3, 5, 12)
"""How many periods after its deadline a timer fires. Small numbers are common, since two missed
runs are enough for a schedule to see the same `context.now` twice."""
MISSED_RUNS_MAX = (8, 8, 40, 40, 400)
"""The limits on the runs that any schedule which catches up may miss. Each outage draws one
limit."""
OVERTAKING_ROUNDS = (1, 1, 2, 3)
"""How often requests and overdue timers take turns."""
LATER_STEPS = (0, 1, 2, 4)
"""How many random steps follow an outage. They show whether the late timers have left a bad
state."""
OUTAGES = (1, 1, 2)
"""How many outages a late history has."""
ENDING_STEPS_MAX = 8


class LateWalk:
    """The chooser of one late history's steps. In its methods, `rest` is the part of the way that
    has yet to be taken, and they remove the steps that they take from it."""

    def __init__(self, walk: Walk, tried: Counter[Hashable]) -> None:
        """`tried` counts the choices of all late histories, so that each prefers new ones."""
        self._walk = walk
        self._run = walk.run
        self._rng: Random = walk.rng
        self._tried = tried
        self._renaming = Renaming(walk.run, walk.values)

    def steps(self, way: History) -> Choices:
        """Yield the way's steps with an outage among them or after them, and then some steps that
        may show the harm."""
        rest = list(way)
        yield from self._follow(rest, self._steps_before_outage(way))
        while rest and not self._can_be_late():
            yield from self._follow(rest, 1)
        for _ in range(self._rng.choice(OUTAGES)):
            if self._can_be_late():
                yield from self._outage(rest)
                yield from self._follow(rest, len(rest))
                yield from islice(self._walk.steps(), self._rng.choice(LATER_STEPS))
        yield from islice(self._walk.ending(), ENDING_STEPS_MAX)

    def _can_be_late(self) -> bool:
        return bool(self._walk.pauses.timers() or self._walk.ready_jobs())

    def _steps_before_outage(self, way: History) -> int:
        roll = self._rng.random()
        if roll < BEFORE_OPENING_BELOW:
            return len(way) - 1
        if roll < AFTER_OPENING_BELOW:
            return len(way)
        return way.index(Upgrade()) if Upgrade() in way else self._rng.randrange(len(way))

    def _follow(self, rest: list[Step], count: int) -> Choices:
        """Yield up to `count` steps from the start of `rest`, with the ids of this run."""
        for _ in range(min(count, len(rest))):
            step = rest.pop(0)
            yield self._renaming.apply(step)
            self._renaming.learn(step, self._run.history[-1])

    def _outage(self, rest: list[Step]) -> Choices:
        """Yield an outage, the requests that overtake its backlog, and the firing of that
        backlog."""
        rng = self._rng
        timer = self._late_timer(rest[0] if rest else None)
        seconds = self._length_s(timer)
        if rest and isinstance(pause := rest[0], Advance):  # The outage replaces this pause.
            del rest[0]
            seconds = max(seconds, rng.choice((0, pause.seconds)))
        # Without a backlog, the timers fire within the outage's own step, and nothing overtakes.
        if not rest and rng.random() >= BACKLOG_SHARE:
            yield Outage(seconds)
            return
        yield Outage(seconds, backlog=True)
        if rest and isinstance(rest[0], Upgrade):
            yield from self._follow(rest, 1)
        began = len(self._run.changes)
        if not self._run.scenario.waits_for_timers:
            yield from self._overtaking(rest, timer)
        overtakers = [change.step for change in self._run.changes[began:]]
        yield FireTimers()
        while self._walk.ready_jobs() and rng.random() < 0.6:
            yield self._walk.run_jobs(rng.choice((1, 2)))
            yield from self._request(rest, timer)
        # Send the overtaking commands again: a late timer may have reset a limit that they had used
        # up.
        if rng.random() < 0.5:
            yield from (step for step in overtakers if isinstance(step, Ask))

    def _overtaking(self, rest: list[Step], timer: Timer | None) -> Choices:
        """Yield requests that come before the overdue timers, or between them."""
        rng = self._rng
        if rng.random() < 0.15:
            yield FireTimers(1)
        for rounds_left in reversed(range(rng.choice(OVERTAKING_ROUNDS))):
            if not self._run.scenario.has_backlog:
                return
            for _ in range(rng.choice((1, 1, 2, 3))):
                yield from self._request(rest, timer)
            if rounds_left:
                yield FireTimers(1)

    def _request(self, rest: list[Step], timer: Timer | None) -> Choices:
        """Yield the next request. It is usually the way's next step. Otherwise it is a recent
        command again, the last command with other amounts, a command for the late timer's actor, or
        a random step."""
        rng, run = self._rng, self._run
        earlier = [change.step for change in run.changes if isinstance(change.step, Ask)]
        # The first branch that applies wins. The three lower thresholds matter only when the way
        # has no request to offer, since a roll of 0.9 or more is above them all.
        roll = rng.random()
        if rest and not isinstance(rest[0], Advance) and roll < 0.9:
            yield from self._follow(rest, 1)
        elif earlier and roll < 0.15:
            yield rng.choice(earlier[-3:])
        elif earlier and roll < 0.4:  # Large amounts use up a limit.
            yield self._walk.arguments.with_other_amounts(earlier[-1])
        elif timer is not None and roll < 0.75:
            yield from _without_pauses(self._walk.change_one_of([run.address_of(*timer.owner)]))
        else:
            yield from islice(_without_pauses(self._walk.steps()), 2)

    def _late_timer(self, next_step: Step | None) -> Timer | None:
        """Choose the timer that the outage will make late, mostly one that the next step may depend
        on. Return None if there are only jobs."""
        run, timers = self._run, self._walk.pauses.timers()
        if not timers:
            return None
        if isinstance(next_step, Ask) and self._rng.random() < OWN_TIMER_SHARE:
            named = run.named_by(next_step)
            timers = [timer for timer in timers if run.address_of(*timer.owner) in named] or timers
        name = self._least_tried(map(self._run.name_of, timers))
        return self._rng.choice([timer for timer in timers if self._run.name_of(timer) == name])

    def _least_tried(self, options: Iterable[T]) -> T:
        distinct = list(dict.fromkeys(options))
        weights = [1 / (1 + self._tried[option]) for option in distinct]
        (chosen,) = self._rng.choices(distinct, weights)
        self._tried[chosen] += 1
        return chosen

    def _length_s(self, timer: Timer | None) -> float:
        """Choose the length of an outage. It ends after the timer's deadline, by a second, by a
        common duration, or by some of the timer's periods."""
        rng, pauses = self._rng, self._walk.pauses
        # A duration in the App's code may be negative, hence `abs` below.
        usual_s = rng.choice([*PAUSES_S, *pauses.durations_s()])
        if timer is None:
            return abs(usual_s)
        wait_s = pauses.seconds_until(timer)
        periods_s = (self._period_s(timer) or wait_s) * rng.choice(LATE_PERIODS)
        late_s = rng.choice((0, abs(usual_s), periods_s, periods_s)) + 1
        runs_max = rng.choice(MISSED_RUNS_MAX)
        # A schedule that catches up makes up for each missed run, so limit how many it misses.
        limits_s = (
            pauses.seconds_until(other) + period_s * runs_max
            for other in pauses.timers()
            if self._catches_up(other) and (period_s := self._period_s(other))
        )
        return round(min([wait_s + late_s, *limits_s]), 3)

    def _catches_up(self, timer: Timer) -> bool:
        schedule = self._run.scenario.machine.state.timers.schedules.get(timer.id)
        return schedule is not None and schedule.catch_up

    def _period_s(self, timer: Timer) -> float | None:
        """Return the time between a schedule's next two runs, or None for any other timer."""
        machine = self._run.scenario.machine
        if timer.id not in machine.state.timers.schedules:
            return None
        next_ns = run_after(machine.state, timer, machine.active_rules)
        return None if next_ns is None else (next_ns - timer.deadline_ns) / SECOND_NS


def _without_pauses(choices: Choices) -> Iterator[Step | Candidate]:
    """Yield the choices up to the first pause, which would end the backlog."""
    for choice in choices:
        step = choice.step if isinstance(choice, Candidate) else choice
        if isinstance(step, Advance):
            return
        yield choice
