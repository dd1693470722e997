"""The tables `commands` and `events`, collected while the log is replayed.

Each message is decoded by the build that was active at its entry. They list each of the
application's steps and events once. `all_commands` also has the repeats and leftfold's own requests,
and `all_events` the events that carry posts.
"""

from collections.abc import Iterable
from typing import Any

from attrs import define, field

from ...actors import App
from ...actors.codec.json_values import STATE, encode_json, to_plain
from ...actors.codec.unions import TAG
from ...actors.machine.machine import Machine
from ...actors.post import POST
from ...actors.protocol.slot_layout import HEADER, SlotType
from ...runtime.protocol.slots import EntryHeader
from ..history import outputs
from ..history.decoding import Line
from ..history.steps import DUPLICATE, OK, Step, Steps, Via
from .columns import json_strings, strings
from .numbers import Array, pa
from .statement import Needs

BATCH_ROWS = 32_768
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


@define
class LogTable:
    """Takes rows, and keeps the needed columns as Arrow batches."""

    columns: dict[str, str]
    needs: Needs
    _rows: list[Line] = field(factory=list[Line], init=False)
    _batches: list[Any] = field(factory=list[Any], init=False)

    def add(self, row: Line) -> None:
        """Append a row; the columns that it lacks are NULL."""
        self._rows.append(row)
        if len(self._rows) == BATCH_ROWS:
            self._flush()

    def finish(self) -> Any:
        """The Arrow table."""
        self._flush()
        return pa.Table.from_batches(self._batches)

    def _flush(self) -> None:
        arrays = {name: self._array(name, kind) for name, kind in self.columns.items()}
        self._batches.append(pa.record_batch(arrays))
        self._rows.clear()

    def _array(self, name: str, kind: str) -> Array:
        if not self.needs.column(name):
            return pa.nulls(len(self._rows))
        if kind == TIME:
            micros = [row["time_ns"] // 1_000 for row in self._rows]
            return pa.array(micros, pa.timestamp("us", "UTC"))
        values = [row.get(name) for row in self._rows]
        if kind == JSON:
            return json_strings([None if value is None else _json(value) for value in values])
        if kind == STRINGS:
            return pa.array(values, pa.list_(pa.large_string()))
        if kind == STRING:
            return strings([None if value is None else str(value) for value in values])
        return pa.array(values, pa.uint64() if name == "request" else pa.int64())


def _json(value: object) -> bytes:
    """A float that is not finite becomes a string, which a cast reads, where messages have null."""
    encoded = encode_json(value)
    return encode_json(value, STATE) if b"null" in encoded else encoded


@define
class Recorder:
    """Fills the tables that are given, by their names in LOG_TABLES, as a machine replays entries."""

    machine: Machine
    tables: dict[str, LogTable]
    needs: Needs
    _steps: Steps | None = field(init=False)

    def __attrs_post_init__(self) -> None:
        has_commands = self.tables.keys() & {"commands", "all_commands"}
        self._steps = Steps(self.machine) if has_commands else None

    def record(self, entry: EntryHeader, body: memoryview, egress: bytes, last: int | None) -> None:
        """Add the rows of the entry that the machine has just applied, up to the ordinal `last`."""
        app = self.machine.app
        location = {"log_index": entry.index, "time_ns": entry.time_ns}
        if self.tables.keys() & {"events", "all_events"}:
            for event, is_post in _events(app, outputs.by_ordinal(entry, body, egress)):
                for table in self._tables_for("events", is_hidden=is_post):
                    table.add(event | location)
        for step in () if self._steps is None else self._steps.of(entry, body, egress):
            if last is not None and step.ordinal > last:
                break
            is_hidden = step.via == Via.INTERNAL or step.status == DUPLICATE
            for table in self._tables_for("commands", is_hidden=is_hidden):
                table.add(self._command(app, step) | location)

    def _tables_for(self, name: str, *, is_hidden: bool) -> list[LogTable]:
        names = (f"all_{name}",) if is_hidden else (name, f"all_{name}")
        return [self.tables[name] for name in names if name in self.tables]

    def _command(self, app: App, step: Step) -> Line:
        row: Line = {
            "ordinal": step.ordinal,
            "actor": step.actor,
            "key": step.key_text,
            "message": step.name or None,
            "status": step.status,
            "error": None if step.status == OK else step.reason,
            "caller": step.caller,
            "session": step.session and step.session.hex(),
            "request": step.request,
            "via": step.via,
            "result": step.result,
        }
        if self.needs.column("fields"):
            row["fields"] = step.fields(app)
        if self.needs.column("reply") and step.reply is not None:
            id, body, version = step.reply
            row["reply"] = to_plain(app.decode(id, body, version))
        if step.rejection is not None:
            row["reply"] = {TAG: step.rejection["name"], **step.rejection["fields"]}
        return row


def _events(app: App, emitted: dict[int, list[memoryview]]) -> Iterable[tuple[Line, bool]]:
    """Each event, and whether it carries a post."""
    for ordinal, slots in emitted.items():
        for slot in slots:
            if slot[4] == SlotType.EVENT:
                event = outputs.describe(slot, app)
                names = {"message": event["event"], "audience": event.get("to")}
                yield event | names | {"ordinal": ordinal}, HEADER.unpack_from(slot)[2] == POST
