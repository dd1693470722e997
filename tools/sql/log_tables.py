"""The tables `commands` and `events`, collected while the log is replayed.

Each message is decoded by the build that was active at its entry. They list each of the
application's steps and events once. `all_commands` also has the repeats and leftfold's own requests,
and `all_events` the events that carry posts.
"""

from collections.abc import Callable, Iterable, Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from itertools import takewhile
from operator import attrgetter, itemgetter
from types import NoneType
from typing import Any
from uuid import UUID

import msgspec
from attrs import define, field

from ...actors import App
from ...actors.codec.json_values import INTEGER_CHARACTERS_MAX, STATE, encode_json, to_plain
from ...actors.codec.records import field_names
from ...actors.codec.unions import TAG
from ...actors.machine.machine import Machine
from ...actors.post import POST
from ...actors.protocol.slot_layout import HEADER, SlotType
from ...runtime.protocol.slots import EntryHeader
from ..history import outputs
from ..history.decoding import Line, fields_of
from ..history.steps import DUPLICATE, OK, Step, Steps, Via
from .columns import json_strings, strings
from .numbers import Array, pa
from .statement import Needs

BATCH_ROWS = 32_768
FLAT = frozenset((int, str, bool, float, NoneType, Decimal, UUID, date, datetime))
_encode = msgspec.json.Encoder().encode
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
"""The same columns as in a table of `leftfold export`."""
LOG_TABLES = {
    "commands": COMMANDS,
    "events": EVENTS,
    "all_commands": COMMANDS,
    "all_events": EVENTS,
}


Values = Callable[[Any], object]
"""Gives one column's value for a row. That of a JSON column is encoded."""


@define
class LogTable:
    """Takes the rows of each entry, and keeps the needed columns as Arrow batches."""

    columns: dict[str, str]
    needs: Needs
    _values: dict[str, list[Any]] = field(init=False)
    _count: int = field(default=0, init=False)
    _batches: list[Any] = field(factory=list[Any], init=False)

    def __attrs_post_init__(self) -> None:
        self._values = {name: [] for name in self.columns if self.needs.column(name)}

    def add(self, entry: EntryHeader, rows: Sequence[Any], readers: dict[str, Values]) -> None:
        """Append rows. Only the readers of the needed columns are called."""
        shared = {
            "log_index": entry.index,
            "time_ns": entry.time_ns,
            "time": entry.time_ns // 1_000,
        }
        for name, values in self._values.items():
            values += [shared[name]] * len(rows) if name in shared else map(readers[name], rows)
        self._count += len(rows)
        if self._count >= BATCH_ROWS:
            self._flush()

    def finish(self) -> Any:
        """The Arrow table."""
        self._flush()
        return pa.Table.from_batches(self._batches)

    def _flush(self) -> None:
        arrays = {name: self._array(name, kind) for name, kind in self.columns.items()}
        self._batches.append(pa.record_batch(arrays))
        self._values, self._count = {name: [] for name in self._values}, 0

    def _array(self, name: str, kind: str) -> Array:
        values = self._values.get(name)
        if values is None:
            return pa.nulls(self._count)
        if kind == TIME:
            return pa.array(values, pa.timestamp("us", "UTC"))
        if kind == JSON:
            return json_strings(values)
        if kind == STRINGS:
            return pa.array(values, pa.list_(pa.large_string()))
        if kind == STRING:
            return strings([None if value is None else str(value) for value in values])
        return pa.array(values, pa.uint64() if name == "request" else pa.int64())


def _json(value: object) -> bytes | None:
    """A float that is not finite becomes a string, which a cast reads, where messages have null."""
    if value is None:
        return None
    encoded = encode_json(value)
    return encode_json(value, STATE) if b"null" in encoded else encoded


@define
class Recorder:
    """Fills the tables that are given, by their names in LOG_TABLES, as a machine replays entries."""

    machine: Machine
    tables: dict[str, LogTable]
    _steps: Steps | None = field(init=False)
    _readers: dict[str, Values] = field(init=False)
    _flat: dict[type, tuple[str, ...] | None] = field(factory=dict, init=False)
    """By message class, its fields in the order of their JSON; None if it has held more than
    scalars."""

    def __attrs_post_init__(self) -> None:
        has_commands = self.tables.keys() & {"commands", "all_commands"}
        self._steps = Steps(self.machine) if has_commands else None
        self._readers = STEP_READERS | {"fields": self._fields, "reply": self._reply}

    def record(self, entry: EntryHeader, body: memoryview, egress: bytes, last: int | None) -> None:
        """Add the rows of the entry that the machine has just applied, up to the ordinal `last`."""
        if self.tables.keys() & {"events", "all_events"}:
            events = list(_events(self.machine.app, outputs.by_ordinal(entry, body, egress)))
            if table := self.tables.get("all_events"):
                table.add(entry, [event for event, _ in events], EVENT_READERS)
            if table := self.tables.get("events"):
                table.add(entry, [event for event, is_post in events if not is_post], EVENT_READERS)
        steps = [] if self._steps is None else self._steps.of(entry, body, egress)
        if last is not None:
            steps = list(takewhile(lambda step: step.ordinal <= last, steps))
        if table := self.tables.get("all_commands"):
            table.add(entry, steps, self._readers)
        if table := self.tables.get("commands"):
            internal = Via.INTERNAL
            shown = [step for step in steps if step.via != internal and step.status != DUPLICATE]
            table.add(entry, shown, self._readers)

    def _fields(self, step: Step) -> bytes | None:
        """msgspec writes a message of scalars without the detour through plain values."""
        app = self.machine.app
        if step.route is None or (names := self._flat.get(step.route.message, ())) is None:
            return _json(step.fields(app))
        with_names: Line = {}
        try:
            message = app.decode(step.message_id, step.body, step.version)
            if not names:
                names = self._flat[step.route.message] = _flat_fields(message)
            for name in names or ():
                value = with_names[name] = getattr(message, name)
                if type(value) not in FLAT and not isinstance(value, Enum):
                    names = self._flat[step.route.message] = None
            encoded = _encode(with_names) if names else b"null"
        except Exception:  # noqa: BLE001 - `Step.fields` decides what becomes of it.
            return _json(step.fields(app))
        is_special = encoded.find(b"null") >= 0 or len(encoded) > INTEGER_CHARACTERS_MAX
        return _json(step.fields(app)) if is_special else encoded

    def _reply(self, step: Step) -> bytes | None:
        if step.rejection is not None:
            return _json({TAG: step.rejection["name"], **step.rejection["fields"]})
        return None if step.reply is None else _json(to_plain(self.machine.app.decode(*step.reply)))


def _flat_fields(message: object) -> tuple[str, ...] | None:
    """None if this message leaves a field unset, which the next one may have."""
    names = tuple(fields_of(message))
    return names if names and set(names) == set(field_names(type(message))) else None


def _field_reader(name: str) -> Values:
    return (lambda event: _json(event[name])) if EVENTS[name] == JSON else itemgetter(name)


EVENT_READERS = {name: _field_reader(name) for name in EVENTS}
STEP_READERS: dict[str, Values] = {
    **{
        name: attrgetter(name)
        for name in ("ordinal", "actor", "status", "caller", "request", "via")
    },
    "key": attrgetter("key_text"),
    "message": lambda step: step.name or None,
    "error": lambda step: None if step.status == OK else step.reason,
    "session": lambda step: step.session and step.session.hex(),
    "result": lambda step: _json(step.result),
}


def _events(app: App, emitted: dict[int, list[memoryview]]) -> Iterable[tuple[Line, bool]]:
    """Each event, and whether it carries a post."""
    for ordinal, slots in emitted.items():
        for slot in slots:
            if slot[4] == SlotType.EVENT:
                event = outputs.describe(slot, app)
                names = {"message": event["event"], "audience": event.get("to")}
                yield event | names | {"ordinal": ordinal}, HEADER.unpack_from(slot)[2] == POST
