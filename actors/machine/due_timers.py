"""Fires the timers, schedules and effects that are due at a TIME entry, each at its own ordinal.

A *TIME entry* is a log entry by which the leader lets time pass. The *ordinal* numbers the
executions within it. Schedules and effects are kept in the same table as timers, and an effect's
timer has the message id EFFECT.

Timers fire in the order of their due times, however late the entry is. The next timer is chosen
only after the previous one has run. So the order includes a timer that the previous one has just
set, and the next run of a schedule. A timer that was set in this entry for the entry's own time
waits for the next entry, so that no chain of timers can starve the others.

A *backlog* arises when more timers are due than one entry can fire. The order then has two
exceptions:

- Some timers of effects merely end a worker's *lease* on the effect, or the *backoff* between two
  attempts. They run no method, and do not wait for the backlog. Otherwise a schedule that is
  catching up would use up the time in which the effect may be retried.
- A *tick* is a timer that recurs at short intervals (machine_state/ticks.py), and a *skipping* tick
  leaves out the runs that it has missed. While requests wait for timers, skipping ticks *give way*:
  the entry fires only the other timers. Otherwise, in a game with more ticks than the machine can
  run, each request would wait for a round of all those ticks.

While timers wait for memory, timers that are marked `frees=True` overtake the others.

An entry begins at `fire`, `fire_for_requests` or `fire_during_memory_wait`. The first two make a
`Turn`, which has the entry's limits, and call `_fire_in_order`. That lets C fire as many timers as
it can, and passes each other one to `run`. `_finish` then records whether a backlog is left. An entry
is *full* when it has fired `count_max` timers, or when their sizes have used up its *room*.

To *hold* a timer is to take it out of the order of deadlines, while it stays in the table. The
timers of a *quarantined* actor, which is out of service, are held until the quarantine ends.
"""

from typing import NamedTuple

from attrs import define, field

from ..app import App
from ..checks.warnings.missed_runs import warn_of_missed_runs
from ..clock.schedules import take_run
from ..machine_state.pending_effects import EFFECT
from ..machine_state.state import State
from ..machine_state.ticks import Tick
from ..machine_state.timers import Timer
from ..protocol.rules import Rules
from ..protocol.slot_layout import Status
from ..protocol.time_bodies import UNLISTED_COUNT, Pace, TimersOnly
from .answers import SKIPPED_TEXT
from .execution import Executor
from .recording.activities import Activity
from .requests.effects import Effects

ENTRY_ROOM = 1 << 16
"""The capacity of a paced entry, in units so small that every timer takes at least one. A *pace*
says how many timers of each method fit into one entry."""
OUT_OF_TURN_MAX = 128
"""How many leases and backoffs a full entry still ends."""


class Turn(NamedTuple):
    """Which timers one entry may fire. timer_calls.c reads it too."""

    time_ns: int
    first_new_id: int
    """The timers from this id on were set in this entry."""
    count_max: int
    sizes: dict[int, int]
    """How much of the entry's room a timer takes, by message id."""
    unlisted_size: int
    """How much room a timer takes if its message id is not in `sizes`."""
    ticks_give_way: bool = False
    """Whether skipping ticks are passed over."""


def sizes_at(pace: Pace | None) -> tuple[dict[int, int], int]:
    """The `sizes` and the `unlisted_size` of a `Turn`. Without a pace, timers take no room."""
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
    """The most timers that a usual entry fires."""
    fired: list[Timer] = field(factory=list[Timer], init=False)
    """The timers that this entry has fired, by ordinal."""
    _new_effects: list[Timer] = field(factory=list[Timer], init=False)
    """The effects that were started and cancelled in this entry, and are held until its end."""
    _results_wait: bool = field(default=False, init=False)
    """Whether the leader lets the results of effects wait for timers."""

    def fire(self, pace: Pace | None, rooms: int = 1) -> None:
        """Fire the due timers, until the entry is full at this pace or has `count_max`. `rooms`
        multiplies both limits."""
        state = self.state
        first_ns = state.timers.by_id.next_deadline_ns()
        if first_ns is None or first_ns > state.time_ns:
            # Nothing is due, so there is no backlog. `_finish` explains these two records.
            state.overrun_ns = 0
            state.timers.by_id.note_overrun(0)
            return
        turn = self._turn(pace, rooms)
        is_full = self._fire_in_order(turn, rooms * ENTRY_ROOM)
        self._finish(turn, is_full=is_full)

    def fire_for_requests(self, body: TimersOnly) -> None:
        """Fire the timers of an entry that requests follow, or wait for.

        `body.rooms` is how many entries' worth of timers may fire. With `skips_backlog`, the entry
        fires nothing if there is a backlog. The rule `timers_awaited` is false only in the logs of
        older cluster versions, under which ticks did not give way.
        """
        if not body.rooms:
            return
        if body.skips_backlog:
            if not self._has_backlog():
                self.fire(body.pace, body.rooms)
        elif self.rules.timers_awaited:
            self._results_wait = body.stops_session_clock
            self._fire_past_ticks(body.pace, body.rooms)
        else:
            self.fire(body.pace, body.rooms)

    def fire_during_memory_wait(self, freeing: Pace | None) -> None:
        """Apply an entry while memory is so full that the usual timers have to wait.

        Leases and backoffs still end, so that workers can go on. With a pace, the timers that free
        memory fire first, since the others may be waiting for just that.
        """
        if freeing is not None:
            turn, room = self._turn(freeing, 1), ENTRY_ROOM
            for timer in self._due_freeing():
                # An earlier timer of this loop may have cancelled this one.
                if room > 0 and timer.id in self.state.timers.by_id:
                    room = self._fire_in_python(timer, turn, room)
        self._end_leases_and_backoffs(self.count_max)

    def _due_freeing(self) -> list[Timer]:
        """Return the first due timers that free memory, leaving out quarantined actors' timers."""
        ids = {id for id, route in self.app.timers.items() if route.method.frees}
        if not ids:
            return []
        state, table = self.state, self.state.timers.by_id
        # `due_among` takes one flag for each message id.
        is_wanted = bytes(id in ids for id in range(max(ids) + 1))
        # Holding the timers of quarantined actors makes room for others in the list, so ask again.
        while True:
            due = table.due_among(state.time_ns, is_wanted, self.count_max)
            of_quarantined = [timer for timer in due if timer.owner in state.quarantined]
            if not of_quarantined:
                return due
            for timer in of_quarantined:
                table.hold(timer.id)  # The timer is woken with its actor.

    def _fire_past_ticks(self, pace: Pace, rooms: int) -> None:
        """Fire timers as `fire` does. In a backlog, however, skipping ticks give way to all other
        timers."""
        turn, room = self._turn(pace, rooms), rooms * ENTRY_ROOM
        if not self._has_backlog():
            # The usual order is enough, unless it fills the entry.
            is_full = self._fire_in_order(turn, room)
            if not is_full:
                self._finish(turn, is_full=False)
                return
        # The timers that do not give way get a whole entry's room and count, on top of what has
        # been fired.
        turn = turn._replace(count_max=len(self.fired) + turn.count_max, ticks_give_way=True)
        is_full = self._fire_in_order(turn, room)
        self._finish(turn, is_full=is_full)

    def _turn(self, pace: Pace | None, rooms: int) -> Turn:
        state = self.state
        return Turn(state.time_ns, state.timers.next_id, rooms * self.count_max, *sizes_at(pace))

    def _fire_in_order(self, turn: Turn, room: int) -> bool:
        """Fire the due timers in order, and return whether the entry is full."""
        fired = self.fired
        while (timer := self._next(turn)) and room > 0 and len(fired) < turn.count_max:
            room_left = self._fire_in_c(timer, turn, room)
            room = self._fire_in_python(timer, turn, room) if room_left is None else room_left
        return room <= 0 or len(fired) >= turn.count_max

    def _fire_in_c(self, first: Timer, turn: Turn, room: int) -> int | None:
        """Fire as many as C can. Returns the room that is left; None if it cannot fire the first."""
        if self.executor.is_observed or first.message_id == EFFECT:
            return None
        fired_before = len(self.fired)
        room = self.executor.run_timers_in_order(self.fired, room, turn)
        return room if len(self.fired) > fired_before else None

    def _fire_in_python(self, timer: Timer, turn: Turn, room: int) -> int:
        """Fire one timer, or only hold it if it may not run now. Returns the room that is left."""
        self.state.timers.by_id.hold(timer.id)
        if timer.owner in self.state.quarantined:
            return room  # The timer is woken with its actor.
        if timer.message_id == EFFECT and timer.id >= turn.first_new_id:
            # An effect that was started and cancelled in this entry is due before all others. It
            # has to wait for the next entry, and is held meanwhile so that it blocks no other
            # timer.
            self._new_effects.append(timer)
            return room
        self.fired.append(timer)
        self.run(len(self.fired) - 1, timer)
        return room - turn.sizes.get(timer.message_id, turn.unlisted_size)

    def _finish(self, turn: Turn, *, is_full: bool) -> None:
        """End the entry's firing, and record whether it leaves a backlog.

        There are two records. `state.overrun_ns` is replicated: it is the time of an entry that has
        left due timers behind, or 0. The table's `note_overrun` only informs the leader's forecast.
        """
        if is_full:
            self._end_leases_and_backoffs(OUT_OF_TURN_MAX)
        is_overrun = (is_full or turn.ticks_give_way) and self._is_any_due(turn.time_ns)
        self.state.overrun_ns = turn.time_ns if is_overrun else 0
        self._tell_leader_of_backlog(turn, is_full=is_full)
        self._release(self._new_effects)

    def _end_leases_and_backoffs(self, count: int) -> None:
        """Fire, out of turn, up to `count` of the timers that end effects' leases and backoffs."""
        table = self.state.timers.by_id
        count_max = len(self.fired) + count
        while len(self.fired) < count_max:
            timer = table.first_of_attempts()
            if timer is None or timer.deadline_ns > self.state.time_ns:
                return
            table.hold(timer.id)
            if timer.owner in self.state.quarantined:
                continue  # The timer is woken with its actor.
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
        timer = self.state.timers.by_id.first(turn.ticks_give_way)
        if timer is None or timer.deadline_ns > turn.time_ns:
            return None
        must_wait = timer.deadline_ns == turn.time_ns and timer.id >= turn.first_new_id
        return None if must_wait else timer

    # Backlogs

    def _has_backlog(self) -> bool:
        """Whether a timer is still due for which the last entry had no room."""
        overrun_ns = self.state.overrun_ns
        return bool(overrun_ns) and self._is_any_due(overrun_ns)

    def _is_any_due(self, time_ns: int) -> bool:
        """Tell whether any timer is due. The timers of quarantined actors do not count, since
        replicas differ in which of them they still see."""
        table = self.state.timers.by_id
        ticks_give_way = False
        while (timer := table.first(ticks_give_way)) and timer.deadline_ns <= time_ns:
            if timer.owner not in self.state.quarantined:
                return True
            table.hold(timer.id)  # The timer is woken with its actor.
        return False

    def _tell_leader_of_backlog(self, turn: Turn, *, is_full: bool) -> None:
        """Tell the leader whether the timers that do not give way have a backlog. If a full entry
        has stopped at a skipping tick, that says nothing about them, so the last report stands."""
        table = self.state.timers.by_id
        if not (is_full and self.state.overrun_ns):
            table.note_overrun(0)
        elif (first := table.first(turn.ticks_give_way)) and first.tick != Tick.SKIPS:
            table.note_overrun(turn.time_ns)

    # One timer

    def run(self, ordinal: int, timer: Timer) -> None:
        """Remove one timer, and run it at this ordinal."""
        state = self.state
        executor = self.executor
        position = state.index, ordinal
        is_skipped = executor.is_skipped(position)  # An operator can have an execution skipped.
        if timer.message_id == EFFECT and not is_skipped:
            executor.begin(ordinal, EFFECT)
            executor.stopwatch.enter(Activity.TIMERS)
            Effects(self.app, state, executor).fire(timer, results_wait=self._results_wait)
            return
        executor.observers.witness.timer(position, timer, timer.id in state.timers.schedules)
        # This removes a plain timer, and moves a schedule on to its next run.
        run = take_run(state, timer, self.rules)
        if timer.id in state.timers.schedules:
            warn_of_missed_runs(self.app, state, timer.id, self.rules)
        if is_skipped:
            executor.observers.witness.failed(position, Status.SKIPPED, SKIPPED_TEXT.decode())
        else:
            executor.run_timer(ordinal, run)
