"""Sets aside timers of the previous build while a new build takes over the state.

The new build must not load a timer that it cannot read, but a migration may still take it, and a
refusal must leave it pending. So such timers are set aside, with their schedules and, if they are
parked after a failure, the record of that.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from attrs import Factory, define, evolve, frozen

from ...machine_state.state import State
from ...machine_state.timer_causes import cause_of
from ...machine_state.timers import Parked, Schedule, Timer, Timers
from .stored_messages import timers_with


class TimerMeaning(NamedTuple):
    """What a timer will do, and when. A timer that a migration replaces can keep all of this."""

    message_id: int
    actor_type: int
    key: bytes
    body: bytes
    when: int | Schedule
    """The due time in microseconds, since `take_timers` shows no more. A recurring timer has its
    schedule instead, since a new schedule cannot be given a first run."""


@frozen
class PendingTimer:
    """A timer, with the state's other records about it."""

    timer: Timer
    parked: Parked | None
    schedule: Schedule | None

    @property
    def due_ns(self) -> int:
        """When the timer is due, or was due before it was parked."""
        deadline_ns = (self.parked or self.timer).deadline_ns
        return deadline_ns - cause_of(self.timer).turn_delay_ns

    @property
    def meaning(self) -> TimerMeaning:
        """What a round trip through a release and its rollback must keep of the timer."""
        timer, schedule = self.timer, self.schedule
        when = evolve(schedule, timer_id=0, failed_runs=()) if schedule else self.due_ns // 1_000
        return TimerMeaning(timer.message_id, *timer.owner, timer.body, when)

    def put_into(self, timers: Timers) -> None:
        """Add the timer to a table, with its parking and its schedule."""
        timers.restore(self.timer)
        if self.parked is not None:
            timers.parked[self.timer.id] = self.parked
        if self.schedule is not None:
            timers.schedules[self.timer.id] = self.schedule


@define(eq=False)
class FormerTimers:
    """The timers in the previous build's state, and those that were taken out of it."""

    _state: State
    _aside: dict[int, PendingTimer] = Factory(dict[int, PendingTimer])

    def with_messages(self, messages: Collection[int]) -> list[Timer]:
        """Return the timers with these message ids, including those that were set aside."""
        aside = (each.timer for each in self._aside.values() if each.timer.message_id in messages)
        return [*timers_with(self._state, messages), *aside]

    def all_with_details(self) -> dict[int, PendingTimer]:
        """Return the timers and effects that are in the state, by id."""
        return {each.id: self.with_details(each) for each in self._state.timers.by_id.values()}

    def with_details(self, timer: Timer) -> PendingTimer:
        """Return a timer of the previous build with its schedule and its parking."""
        timers = self._state.timers
        id = timer.id
        return self._aside.get(id) or PendingTimer(
            timer, timers.parked.get(id), timers.schedules.get(id)
        )

    def set_aside(self, timers: Iterable[Timer]) -> None:
        """Take these timers out of the state."""
        for timer in timers:
            assert timer.id not in self._aside
            self._aside[timer.id] = self.with_details(timer)
            self._state.timers.take(timer.id)

    def set_aside_all_of(self, actor_types: Collection[int]) -> None:
        """Take the timers and effects of these actor types out of the state."""
        timers = self._state.timers.by_id
        if any(actor_type in actor_types for _, actor_type in timers.kinds()):
            self.set_aside([each for each in timers.values() if each.actor_type in actor_types])

    def restore(self) -> None:
        """Put back all timers that were set aside."""
        for pending in self._aside.values():
            pending.put_into(self._state.timers)
        self._aside.clear()
