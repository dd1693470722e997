"""How long a history lets time pass.

A handler may accept a command only between two moments, and a timer may end what an actor has begun.
So most pauses end at a moment that matters to one actor, and many of them before its next timer.
"""

from collections.abc import Iterator
from datetime import UTC, date, datetime, time
from random import Random

from ..limits import SECOND_NS
from ..machine_state.timers import Timer
from .app_code import Code
from .run import Run
from .steps import Address, Advance
from .values import PAUSES_S

WAIT_MAX_S = 400 * 86_400
PERIODS = (*[1] * 100, *[2, 3, 5] * 4, 10, 10, 20, 100)
"""The multiples of the wait for the nearest timer that a pause may last. That timer may repeat, and
fire each time."""
LEG_PERIODS = 16
LEGS_MAX = 4
"""A long pause is taken in legs, each at most LEG_PERIODS times the wait for the nearest timer. So
it gets past a daily schedule, and yet ends early if a timer fires every second."""


class Pauses:
    """Chooses the pauses of one history."""

    def __init__(self, run: Run, rng: Random) -> None:
        self._run = run
        self._rng = rng

    def timers(self) -> list[Timer]:
        """The timers that a history can wait for, the nearest first."""
        scenario = self._run.scenario
        latest_ns = scenario.time_ns + WAIT_MAX_S * SECOND_NS
        timers = scenario.machine.state.timers.by_id.values()
        in_reach = (timer for timer in timers if timer.deadline_ns <= latest_ns)
        return sorted(in_reach, key=lambda timer: timer.deadline_ns)

    def seconds_until(self, timer: Timer) -> float:
        """The wait for a timer, rounded up to a millisecond."""
        wait_ms = max(0, -((self._run.scenario.time_ns - timer.deadline_ns) // 1_000_000))
        return wait_ms / 1_000 if wait_ms % 1_000 else wait_ms // 1_000

    def durations_s(self) -> list[float]:
        """The durations in the App's code."""
        return _durations_s(self._run.surveyor.code)

    def any_pause(self) -> Advance:
        """A usual duration, or a second more."""
        durations_s = [*PAUSES_S, *self.durations_s()]
        seconds = abs(self._rng.choice(durations_s))
        return self.at_most(seconds + self._rng.choice((0, 1)))

    def at_most(self, seconds: float) -> Advance:
        """A pause of that length, but at most a few periods of the nearest timer."""
        return Advance(min(seconds, self._quiet_s() * self._rng.choice(PERIODS)))

    def short_pause(self) -> Advance:
        """A pause in which no timer fires, so that the next one is set for another time."""
        return Advance(min(self.any_pause().seconds, self._quiet_s() // 2))

    def seconds_to_a_moment(self, address: Address, code: Code) -> float | None:
        """The wait for a time in an actor or in the code, or for a duration of the code away from it."""
        rng = self._rng
        now = self._run.scenario.now
        values = self._run.described(*address).values
        moments = [held[-1] for held in values.get(datetime, {}).values() if held[-1].tzinfo]
        for held in values.get(date, {}).values():
            moments.append(datetime.combine(held[-1], time(), UTC))
        moments += code.moments
        offsets_s = [0.0]
        if rng.random() < 0.5:
            durations_s = _durations_s(code) or PAUSES_S
            offsets_s = [sign * seconds for seconds in durations_s for sign in (-1, 1)]
        waits_s = [(at - now).total_seconds() + offset for at in moments for offset in offsets_s]
        waits_s = [seconds for seconds in waits_s if 0 < seconds < WAIT_MAX_S]
        if not waits_s:
            return None
        sooner_s = min(rng.choices(waits_s, k=2))
        return sooner_s + rng.choice((0, 1))

    def legs(self, seconds: float) -> Iterator[Advance]:
        """The steps of a pause, each chosen once the one before it has been taken."""
        for _ in range(LEGS_MAX):
            leg_s = min(seconds, self._quiet_s() * LEG_PERIODS)
            yield Advance(leg_s)
            seconds -= leg_s
            if seconds <= 0:
                return

    def _quiet_s(self) -> float:
        """The time until the next timer fires, apart from idle schedules."""
        idle_ids = self._run.scenario.idle_ids
        timers = [timer for timer in self.timers() if timer.id not in idle_ids]
        return self.seconds_until(timers[0]) if timers else WAIT_MAX_S


def _durations_s(code: Code) -> list[float]:
    return [duration.total_seconds() for duration in code.durations]
