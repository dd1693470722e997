"""Fires the timers, schedules and effects that are due at a TIME entry, each at its own ordinal."""
# It is a part of the machine:
# pyright: reportPrivateUsage=false

from typing import TYPE_CHECKING

from ..clock.schedules import take_run
from ..machine_state.pending_effects import EFFECT
from ..machine_state.timers import Timer
from ..protocol.slot_layout import Status
from .execution import SKIPPED_TEXT
from .recording.witness import Witness
from .requests.effects import Effects

if TYPE_CHECKING:
    from .machine import Machine


def fire(machine: "Machine") -> None:
    """Run as many as one entry may, in C while that can, and note them in `machine.fired`."""
    state = machine.state
    waiting = state.quarantined if machine.active_rules.differences_settled else ()
    due = machine.fired = state.timers.due(state.time_ns, machine.limits.timers_per_entry, waiting)
    is_observed = bool(machine._skips) or type(machine._witness) is not Witness
    ordinal = 0
    while ordinal < len(due):
        end = ordinal if is_observed else machine._executor.run_plain_timers(due, ordinal)
        if end == ordinal and (timer := state.timers.by_id.get(due[ordinal].id)):
            _fire_one(machine, ordinal, timer)
        ordinal = max(end, ordinal + 1)


def _fire_one(machine: "Machine", ordinal: int, timer: Timer) -> None:
    state = machine.state
    position = state.index, ordinal
    if timer.message_id != EFFECT or position in machine._skips:
        machine._witness.timer(position, timer, timer.id in state.timers.schedules)
    if position in machine._skips:
        take_run(state, timer, machine.active_rules)
        machine._witness.failed(position, Status.SKIPPED, SKIPPED_TEXT.decode())
    elif timer.message_id == EFFECT:
        machine._executor.begin(ordinal, EFFECT)
        Effects(machine.app, state, machine._executor).fire(timer)
    else:
        take_run(state, timer, machine.active_rules)
        machine._executor.run_timer(ordinal, timer)
