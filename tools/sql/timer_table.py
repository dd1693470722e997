"""The table `timers`: the pending timers of a state, including schedules and parked ones.

A *parked* timer is one whose handler has failed, and which waits for an operator. It is listed with
the deadline that it was due at. The machine stores pending effects in its table of timers too, but
they are left out here.
"""

from functools import partial
from typing import Any

from ...actors.machine.machine import Machine
from ...actors.machine_state.pending_effects import EFFECT, NEVER_NS
from ...actors.machine_state.timers import Timer
from ..history.batches import VERSION_SHIFT, by_group, key_texts
from ..history.decoding import actor_name
from .log_tables import MESSAGE_COLUMNS, NUMBER, TIME_COLUMNS, LogTable
from .message_json import json_column

TIMERS = {"id": NUMBER, **TIME_COLUMNS, **MESSAGE_COLUMNS}
BATCH_TIMERS = 65_536


def add_timers(table: LogTable, machine: Machine) -> None:
    """Fill a table with the columns TIMERS, in the order in which the timers were set."""
    batch: list[Timer] = []
    for page in machine.state.timers.by_id.pages():
        batch += (timer for timer in page if timer.message_id != EFFECT)
        if len(batch) >= BATCH_TIMERS:
            table.add(len(batch), partial(_column, machine, batch))
            batch = []
    if batch:
        table.add(len(batch), partial(_column, machine, batch))


def _column(machine: Machine, timers: list[Timer], name: str) -> list[Any]:
    app, parked = machine.app, machine.state.timers.parked
    match name:
        case "id":
            return [timer.id for timer in timers]
        case "time_ns":
            return [min(parked.get(timer.id, timer).deadline_ns, NEVER_NS) for timer in timers]
        case "actor":
            return [actor_name(app.actor_types[timer.actor_type]) for timer in timers]
        case "key":
            types, keys = [timer.actor_type for timer in timers], [timer.key for timer in timers]
            return by_group(types, keys, lambda id, own: key_texts(app.actor_types[id], own))
        case "message":
            return [app.messages[timer.message_id].__name__ for timer in timers]
        case _:
            ids = (timer.message_id for timer in timers)
            # `json_column` takes each class's id and current version, packed into one number.
            kinds = [id | app.versions.get(id, 0) << VERSION_SHIFT for id in ids]
            return json_column(app, kinds, [timer.body for timer in timers], are_commands=True)
