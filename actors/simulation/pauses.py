"""Chooses how long a simulated history lets time pass.

A handler may accept a command only between two moments, and a timer may cancel what an actor has
begun, such as a reservation. So most pauses end at a moment that matters to one actor, and many of
them before its next timer.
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
"""The limits on a pause, as multiples of the wait for the nearest timer. Most are 1, since that
timer may repeat and would fire in each period."""
LEG_PERIODS = 16
LEGS_MAX = 4
"""A long pause is taken in up to LEGS_MAX parts, called legs, each at most LEG_PERIODS times the
wait for the nearest timer. So it gets past a daily schedule, and yet ends early if a timer fires
every second."""


class Pauses:
    """Chooses the pauses of one history."""

    def __init__(self, run: Run, rng: Random) -> None:
        self._run = run
        self._rng = rng

    def timers(self) -> list[Timer]:
        """Return the timers that a history can wait for, the nearest first."""
        scenario = self._run.scenario
        latest_ns = scenario.time_ns + WAIT_MAX_S * SECOND_NS
        timers = scenario.machine.state.timers.by_id.values()
        in_reach = (timer for timer in timers if timer.deadline_ns <= latest_ns)
        return sorted(in_reach, key=lambda timer: timer.deadline_ns)

    def seconds_until(self, timer: Timer) -> float:
        """Return the wait for a timer, rounded up to a millisecond."""
        # Negating before and after `//` rounds up. Whole seconds are returned as an int.
        wait_ms = max(0, -((self._run.scenario.time_ns - timer.deadline_ns) // 1_000_000))
        return wait_ms / 1_000 if wait_ms % 1_000 else wait_ms // 1_000

    def durations_s(self) -> list[float]:
        """Return the durations in the App's code."""
        return _durations_s(self._run.surveyor.code)

    def any_pause(self) -> Advance:
        """Choose a pause of a common duration or of a duration in the App's code, or a second
        longer."""
        durations_s = [*PAUSES_S, *self.durations_s()]
        seconds = abs(self._rng.choice(durations_s))
        return self.at_most(seconds + self._rng.choice((0, 1)))

    def at_most(self, seconds: float) -> Advance:
        """Make a pause of this length, but cut it short at some multiple of the wait for the
        nearest timer."""
        return Advance(min(seconds, self._quiet_s() * self._rng.choice(PERIODS)))

    def short_pause(self) -> Advance:
        """Choose a pause in which no timer fires. Timers that are set afterwards then get other
        deadlines than the pending ones."""
        return Advance(min(self.any_pause().seconds, self._quiet_s() // 2))

    def seconds_to_a_moment(self, address: Address, code: Code) -> float | None:
        """Choose the wait until a future time that an actor or the code holds, or return None if
        there is none. In half of the cases, the time is first moved by one of the code's durations,
        as for "a day before the show"."""
        rng = self._rng
        now = self._run.scenario.now
        # The actor's scalars, by type and then by field. Only the last value of a field is used.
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
        """Yield the legs of a pause. Each is chosen once the previous one has been taken."""
        for _ in range(LEGS_MAX):
            leg_s = min(seconds, self._quiet_s() * LEG_PERIODS)
            yield Advance(leg_s)
            seconds -= leg_s
            if seconds <= 0:
                return

    def _quiet_s(self) -> float:
        """Return the time until the next timer fires, not counting idle schedules
        (idle_schedules.py)."""
        idle_ids = self._run.scenario.idle_ids
        timers = [timer for timer in self.timers() if timer.id not in idle_ids]
        return self.seconds_until(timers[0]) if timers else WAIT_MAX_S


def _durations_s(code: Code) -> list[float]:
    return [duration.total_seconds() for duration in code.durations]
