"""Fires the timers, schedules and effects that are due at a TIME entry, each at its own ordinal."""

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
GROUP_MAX = 16
"""Quick timers are taken this many at a time, for speed. Slow ones among them overfill the entry."""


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

    def fire(self, pace: Pace | None) -> None:
        """Fire the due timers, until the entry is full at this pace or has `count_max`."""
        self.fired += self._take(self.count_max) if pace is None else self._take_paced(pace)
        self._fire_all(self.fired)

    def _take(self, count_max: int) -> list[Timer]:
        """Return the timers that this entry fires, in the order of their ordinals."""
        state = self.state
        if self.rules.differences_settled:
            return state.timers.due(state.time_ns, count_max, waiting=state.quarantined)
        return state.timers.due(state.time_ns, count_max)

    def _take_paced(self, pace: Pace) -> list[Timer]:
        """Like `_take`, but only until the entry is full at this pace."""
        sizes = {id: ENTRY_ROOM // count for id, count in pace.items()}
        unlisted_size = ENTRY_ROOM // UNLISTED_COUNT
        due: list[Timer] = []
        room = ENTRY_ROOM
        wanted = 1
        while wanted > 0 and (group := self._take(wanted)):
            due += group
            taken = [sizes.get(timer.message_id, unlisted_size) for timer in group]
            room -= sum(taken)
            wanted = min(room // taken[-1], GROUP_MAX, self.count_max - len(due))
        return due

    def _fire_all(self, due: list[Timer]) -> None:
        """Run the timers that `_take` has returned. C runs as many of them as it can."""
        may_use_c = not self.executor.is_observed
        ordinal = 0
        while ordinal < len(due):
            if may_use_c and (end := self.executor.run_plain_timers(due, ordinal)) > ordinal:
                ordinal = end
                continue
            # An earlier timer of this entry may have cancelled or changed this one.
            if timer := self.state.timers.by_id.get(due[ordinal].id):
                self._fire_one(ordinal, timer)
            ordinal += 1

    def _fire_one(self, ordinal: int, timer: Timer) -> None:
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
        take_run(state, timer, self.rules)
        if timer.id in state.timers.schedules:
            warn_of_missed_runs(self.app, state, timer.id, self.rules)
        if is_skipped:
            executor.observers.witness.failed(position, Status.SKIPPED, SKIPPED_TEXT.decode())
        else:
            executor.run_timer(ordinal, timer)
