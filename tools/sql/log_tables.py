"""The tables `commands` and `events`, collected while the log is replayed.

A *step* is anything that the state machine runs within an entry: a command, a timer, or an effect's
result. `commands` lists each of the app's steps once, and `events` each of its events.
`all_commands` also has repeated requests and leftfold's own requests. `all_events` also has the
events that carry *posts*, which are commands for other clusters.

Each message is decoded by the build that was active at its entry. For speed, a `StepBatch`
(history/batches.py) keeps the clients' successful commands in columns (`commands`), and only the
remaining steps as objects (`others`). So most columns are computed in two ways here:
`_command_values` for the former, and `_step_value` for the latter.

`Recorder` collects steps and events while the entries are applied, and passes them in batches to a
`LogTable` for each table. An entry's *egress* is its output: the replies and events, as bytes. A
message's *kind* is one number that holds its class's id and its version.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import compress, repeat
from operator import attrgetter
from typing import Any

from attrs import define, evolve, field

from ...actors import App, _native
from ...actors.access.private_events import decode_audience
from ...actors.codec.json_values import to_plain
from ...actors.codec.unions import TAG
from ...actors.machine.machine import Machine
from ...actors.post import POST
from ...runtime.protocol.slots import EntryHeader
from ..history.batches import (
    BATCH_BYTES,
    BATCH_OTHERS,
    RUN_KINDS,
    Events,
    StepBatch,
    by_group,
    by_value,
    empty,
    id_of,
    key_texts,
)
from ..history.decoding import actor_name
from ..history.steps import DUPLICATE, OK, Step, Steps, Via
from .columns import json_strings, strings
from .message_json import json_column, json_of
from .numbers import Array, pa
from .statement import Needs

NUMBER, STRING, STRINGS, JSON, TIME = "number", "string", "strings", "json", "time"
TIME_COLUMNS = {"time": TIME, "time_ns": NUMBER}
MESSAGE_COLUMNS = {"actor": STRING, "key": STRING, "message": STRING, "fields": JSON}
COMMANDS = {
    "log_index": NUMBER,
    "ordinal": NUMBER,
    **TIME_COLUMNS,
    **MESSAGE_COLUMNS,
    "status": STRING,
    "error": STRING,
    "reply": JSON,
    "caller": STRING,
    "session": STRING,
    "request": NUMBER,
    "via": STRING,
    "result": JSON,
}
EVENTS = {
    "log_index": NUMBER,
    "ordinal": NUMBER,
    "number": NUMBER,
    **TIME_COLUMNS,
    **MESSAGE_COLUMNS,
    "audience": STRINGS,
}
"""The columns of `events`, which are the same as in a table of `leftfold export`."""
LOG_TABLES = {
    "commands": COMMANDS,
    "events": EVENTS,
    "all_commands": COMMANDS,
    "all_events": EVENTS,
}


@define
class LogTable:
    """Takes batches of rows, and keeps the needed columns in Arrow."""

    columns: dict[str, str]
    needs: Needs
    _batches: list[Any] = field(factory=list[Any], init=False)

    def add(self, count: int, column: Callable[[str], Sequence[Any]]) -> None:
        """Append rows. `column` gives the values of a needed column, already encoded for a JSON
        column."""
        arrays: dict[str, Array] = {}
        for name, kind in self.columns.items():
            if self.needs.column(name):
                values = column("time_ns" if kind == TIME else name)
                arrays[name] = _array(name, kind, values)
            else:
                arrays[name] = pa.nulls(count)
        self._batches.append(pa.record_batch(arrays))

    def finish(self) -> Any:
        """The Arrow table."""
        if not self._batches:
            self.add(0, lambda _: [])
        return pa.Table.from_batches(self._batches)


def _array(name: str, kind: str, values: Sequence[Any]) -> Array:
    if kind == TIME:
        return pa.array(by_value(values, lambda ns: ns // 1_000), pa.timestamp("us", "UTC"))
    if kind == JSON:
        return json_strings(values)
    if kind == STRINGS:
        return pa.array(values, pa.list_(pa.large_string()))
    if kind == STRING:
        return strings(values)
    return pa.array(values, pa.uint64() if name == "request" else pa.int64())


@define
class Recorder:
    """Fills the tables that are given, by their names in LOG_TABLES, as a machine replays entries."""

    machine: Machine
    tables: dict[str, LogTable]
    _steps: Steps | None = field(init=False)
    _has_events: bool = field(init=False)
    _batch: StepBatch = field(factory=StepBatch, init=False)
    _events: Events = field(factory=lambda: empty(Events), init=False)
    _bytes: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        has_commands = self.tables.keys() & {"commands", "all_commands"}
        self._steps = Steps(self.machine) if has_commands else None
        self._has_events = bool(self.tables.keys() & {"events", "all_events"})

    def before(self, entry: EntryHeader) -> None:
        """Prepare for the entry that the machine is about to apply. The rows so far are flushed if
        the batch is full, or if the entry is of a kind that may change the build that decodes them.
        """
        is_full = self._bytes >= BATCH_BYTES or len(self._batch.others) >= BATCH_OTHERS
        if is_full or entry.kind not in RUN_KINDS:
            self.flush()

    def record(self, entry: EntryHeader, body: memoryview, egress: bytes, last: int | None) -> None:
        """Add the rows of the entry that the machine has just applied, up to the ordinal `last`."""
        self._bytes += len(body) + len(egress)
        if self._has_events:
            _native.take_events(self._events, entry.index, entry.time_ns, egress)
        if self._steps is not None:
            self._steps.collect(self._batch, entry, body, egress)
        others = self._batch.others
        # An entry of commands was cut at `last` before it was applied. Any other entry was applied
        # whole, so its steps after `last` have to be dropped here.
        if last is not None:
            while others and others[-1].entry is entry and others[-1].step.ordinal > last:
                others.pop()

    def flush(self) -> None:
        """Move what has been recorded into the tables. Call it after the last entry."""
        app, batch, events = self.machine.app, self._batch, self._events
        self._batch, self._events, self._bytes = StepBatch(), empty(Events), 0
        for name, table in self.tables.items():
            if table.columns is COMMANDS and len(batch):
                steps = batch if name == "all_commands" else _of_the_app(batch)
                table.add(len(steps), partial(_step_column, app, steps))
            elif table.columns is EVENTS and events.kind:
                rows = events if name == "all_events" else _without_posts(events)
                table.add(len(rows.kind), partial(_event_column, app, rows))


def _of_the_app(batch: StepBatch) -> StepBatch:
    """Return the batch without leftfold's own requests and without repeated requests."""
    internal = Via.INTERNAL
    others = [
        other
        for other in batch.others
        if other.step.via != internal and other.step.status != DUPLICATE
    ]
    return evolve(batch, others=others)


def _without_posts(events: Events) -> Events:
    if POST not in events.kind:
        return events
    is_kept = [kind != POST for kind in events.kind]
    return Events._make(list[Any](compress(column, is_kept)) for column in events)


def _step_column(app: App, batch: StepBatch, name: str) -> list[Any]:
    if name in ("log_index", "time_ns"):
        read = attrgetter("entry.index" if name == "log_index" else "entry.time_ns")
        of_others = map(read, batch.others)
    else:
        of_others = (_step_value(app, other.step, name) for other in batch.others)
    return batch.merged(_command_values(app, batch, name), of_others)


def _command_values(app: App, batch: StepBatch, name: str) -> Iterable[Any]:
    """Return what `_step_value` would give for each of the batch's `commands`."""
    commands = batch.commands
    match name:
        case "actor":
            return batch.by_route(app, lambda route: actor_name(route.actor))
        case "key":
            return batch.key_texts(app)
        case "message":
            return batch.by_route(app, lambda route: route.message.__name__)
        case "fields":
            return json_column(app, commands.kind, commands.body, are_commands=True)
        case "reply":
            return json_column(app, commands.reply_kind, commands.reply)
        case "session":
            return by_value(commands.session, bytes.hex)
        case "status" | "via" | "error" | "result":
            # These are the same for every successful command of a client. The last two are NULL.
            return repeat({"status": OK, "via": str(Via.CLIENT)}.get(name))
        case _:
            return getattr(commands, name)


def _step_value(app: App, step: Step, name: str) -> object:
    match name:
        case "key":
            return step.key_text
        case "message":
            return step.name or None
        case "fields":
            return json_of(step.fields(app))
        case "reply" if step.rejection is not None:
            return json_of({TAG: step.rejection["name"], **step.rejection["fields"]})
        case "reply":
            return None if step.reply is None else json_of(to_plain(app.decode(*step.reply)))
        case "session":
            return step.session and step.session.hex()
        case "error":
            return None if step.status == OK else step.reason
        case "via":
            return str(step.via)
        case "result":
            return json_of(step.result)
        case _:
            return getattr(step, name)


def _event_column(app: App, events: Events, name: str) -> Sequence[Any]:
    """Return the values of one column of `events`. A post has POST as its actor type and as its
    message id.
    """
    types = app.actor_types
    match name:
        case "actor":
            return by_value(
                events.actor_type, lambda id: "leftfold" if id == POST else actor_name(types[id])
            )
        case "key":
            return by_group(
                events.actor_type,
                events.key,
                lambda id, keys: [""] * len(keys) if id == POST else key_texts(types[id], keys),
            )
        case "message":
            return by_value(
                events.kind,
                lambda kind: "Post" if kind == POST else app.messages[id_of(kind)].__name__,
            )
        case "fields":
            return json_column(app, events.kind, events.body)
        case "audience":
            return by_value(events.audience, decode_audience)
        case _:
            return getattr(events, name)
