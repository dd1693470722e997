"""Fires the timers, schedules and effects that are due at a TIME entry, each at its own ordinal.

Guarantees: they fire in the order of their due times, however late the entry is. Each is taken only
when the one before has run, so that order includes the next run of a schedule, and what a timer has
just set. A timer that was set in this entry for the entry's own time waits for the next one, so no
chain of timers can starve the others.

The end of an effect's backoff or lease runs no method, and does not wait behind a backlog. Otherwise a
schedule that is catching up would use up the retry period.
"""

from typing import NamedTuple

from attrs import define, field

from ..app import App
from ..clock.schedules import take_run
from ..machine_state.pending_effects import EFFECT
from ..machine_state.state import State
from ..machine_state.timers import Timer
from ..protocol.rules import Rules
from ..protocol.slot_layout import Status
from ..protocol.time_bodies import UNLISTED_COUNT, Pace
from .answers import SKIPPED_TEXT
from .execution import Executor
from .recording.activities import Activity
from .requests.effects import Effects
from .warnings.missed_runs import warn_of_missed_runs

ENTRY_ROOM = 1 << 16
"""The room in a paced entry, in units so small that every timer takes at least one."""
OUT_OF_TURN_MAX = 128
"""A full entry also ends this many leases and backoffs."""
ONLY_ATTEMPTS = True
"""For `hold_due`: only the timers that end a lease or a backoff."""


class Turn(NamedTuple):
    """Which timers one entry may fire. timer_calls.c reads it too."""

    time_ns: int
    first_new_id: int
    """The timers from this id on were set in this entry."""
    count_max: int
    sizes: dict[int, int]
    """How much of the entry's room a timer takes, by message id."""
    unlisted_size: int


def sizes_at(pace: Pace | None) -> tuple[dict[int, int], int]:
    """The last two fields of a `Turn`. Without a pace, timers take no room."""
    if pace is None:
        return {}, 0
    return {id: ENTRY_ROOM // count for id, count in pace.items()}, ENTRY_ROOM // UNLISTED_COUNT


@define(eq=False)
class DueTimers:
    """The timers' part of one TIME entry."""

    app: App
    state: State
    executor: Executor
    rules: Rules
    count_max: int
    fired: list[Timer] = field(factory=list[Timer], init=False)
    """By ordinal."""

    def fire(self, pace: Pace | None, rooms: int = 1) -> None:
        """Fire the due timers, until the entry is full at this pace or has `count_max`. `rooms`
        multiplies both limits."""
        state = self.state
        first_ns = state.timers.by_id.next_deadline_ns()
        if first_ns is None or first_ns > state.time_ns:
            self._note_overrun(is_overrun=False)
        else:
            turn = Turn(
                state.time_ns, state.timers.next_id, rooms * self.count_max, *sizes_at(pace)
            )
            self._fire_in_order(turn, rooms * ENTRY_ROOM)

    def has_backlog(self) -> bool:
        """Whether a timer is still due for which the last entry had no room."""
        overrun_ns = self.state.overrun_ns
        return bool(overrun_ns) and self._is_any_due(overrun_ns)

    def _is_any_due(self, time_ns: int) -> bool:
        """Replicas differ in which timers of quarantined actors they still see, so none counts."""
        table = self.state.timers.by_id
        while (timer := table.first()) and timer.deadline_ns <= time_ns:
            if timer.owner not in self.state.quarantined:
                return True
            table.hold_due(time_ns, 1)  # It is woken with its actor.
        return False

    def _note_overrun(self, *, is_overrun: bool) -> None:
        state = self.state
        state.overrun_ns = state.time_ns if is_overrun else 0
        state.timers.by_id.note_overrun(state.overrun_ns)

    def _fire_in_order(self, turn: Turn, room: int) -> None:
        table, fired = self.state.timers.by_id, self.fired
        may_use_c = not self.executor.is_observed
        new_effects: list[Timer] = []
        while (timer := self._next(turn)) and room > 0 and len(fired) < turn.count_max:
            count = len(fired)
            if may_use_c and timer.message_id != EFFECT:
                room = self.executor.run_timers_in_order(fired, room, turn)
            if len(fired) > count:
                continue
            table.hold_due(turn.time_ns, 1)
            if timer.owner in self.state.quarantined:
                continue  # It is woken with its actor.
            if timer.message_id == EFFECT and timer.id >= turn.first_new_id:
                new_effects.append(timer)  # Cancelled at once, it is due before all others.
                continue
            room -= turn.sizes.get(timer.message_id, turn.unlisted_size)
            fired.append(timer)
            self.run(count, timer)
        is_full = room <= 0 or len(fired) >= turn.count_max
        if is_full:
            self._end_leases_and_backoffs(turn)
        self._note_overrun(is_overrun=is_full and self._is_any_due(turn.time_ns))
        if new_effects:
            self._release(new_effects)

    def _end_leases_and_backoffs(self, turn: Turn) -> None:
        """Fire those timers of effects out of turn."""
        table = self.state.timers.by_id
        count_max = len(self.fired) + OUT_OF_TURN_MAX
        while len(self.fired) < count_max:
            held = table.hold_due(turn.time_ns, 1, ONLY_ATTEMPTS)
            if not held:
                return
            (timer,) = held
            if timer.owner in self.state.quarantined:
                continue  # It is woken with its actor.
            self.fired.append(timer)
            self.run(len(self.fired) - 1, timer)

    def _release(self, held: list[Timer]) -> None:
        """Make these timers due again, unless they have been removed."""
        table = self.state.timers.by_id
        for timer in held:
            if current := table.get(timer.id):
                table.put(current)

    def _next(self, turn: Turn) -> Timer | None:
        """The timer that fires next, if this entry may fire it."""
        timer = self.state.timers.by_id.first()
        if timer is None or timer.deadline_ns > turn.time_ns:
            return None
        must_wait = timer.deadline_ns == turn.time_ns and timer.id >= turn.first_new_id
        return None if must_wait else timer

    def run(self, ordinal: int, timer: Timer) -> None:
        """Remove one timer, and run it at this ordinal."""
        state = self.state
        executor = self.executor
        position = state.index, ordinal
        is_skipped = executor.is_skipped(position)
        if timer.message_id == EFFECT and not is_skipped:
            executor.begin(ordinal, EFFECT)
            executor.stopwatch.enter(Activity.TIMERS)
            Effects(self.app, state, executor).fire(timer)
            return
        executor.observers.witness.timer(position, timer, timer.id in state.timers.schedules)
        run = take_run(state, timer, self.rules)
        if timer.id in state.timers.schedules:
            warn_of_missed_runs(self.app, state, timer.id, self.rules)
        if is_skipped:
            executor.observers.witness.failed(position, Status.SKIPPED, SKIPPED_TEXT.decode())
        else:
            executor.run_timer(ordinal, run)
