"""The tables `commands` and `events`, collected while the log is replayed.

Each message is decoded by the build that was active at its entry. A command that a client resent
is listed once, where it was applied. Requests of workers and exporters are not listed.
"""

from typing import Any

import msgspec
from attrs import define, field

from ...actors import App
from ...actors.machine.machine import Machine, Outputs
from ...actors.machine.requests.system import DECODERS, inner_command
from ...actors.protocol.slot_layout import COMMAND, REPLY, EntryKind, SlotType, Status
from ...actors.protocol.system_requests import SYSTEM, Done
from ...actors.protocol.web_requests import KEY_REUSED, NO_KEYS_LEFT, Outcome, RunOnce
from ...runtime.protocol.slots import EntryHeader, slots_of
from ..history import decoding, outputs
from ..history.decoding import Line
from ..history.fold import apply, entries_between
from ..history.log_reader import History
from ..terminal.progress_bar import progress
from .columns import Array, encode_json, json_strings, pa, strings
from .statement import Needs

BATCH_ROWS = 32_768
NUMBER, STRING, JSON, TIME = "number", "string", "json", "time"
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
}
EVENTS = {
    "log_index": NUMBER,
    "ordinal": NUMBER,
    "number": NUMBER,
    **TIME_COLUMNS,
    **MESSAGE_COLUMNS,
}
"""The same columns as in a table of `leftfold export`."""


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
            return json_strings([None if value is None else encode_json(value) for value in values])
        if kind == STRING:
            return strings([None if value is None else str(value) for value in values])
        return pa.array(values, pa.uint64() if name == "request" else pa.int64())


@define
class Recorder:
    """Replays entries, and fills the tables that are given."""

    machine: Machine
    commands: LogTable | None
    events: LogTable | None
    _callers: dict[bytes, bytes] = field(factory=dict[bytes, bytes], init=False)
    _receipts: dict[bytes, int] = field(factory=dict[bytes, int], init=False)
    """When each idempotency key expires, which tells a repeat from a later use of the same key."""
    _decodes_replies: bool = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._decodes_replies = self.commands is not None and self.commands.needs.column("reply")

    def replay(self, history: History, index: int, ordinal: int | None) -> None:
        """Advance the machine to this position."""
        state, emitted = self.machine.state, Outputs()
        self._callers = {session.id: session.caller for session in state.sessions}
        self._receipts = {key: receipt.expires_ns for key, receipt in state.receipts.by_key.items()}
        first = state.index + 1
        with progress("replaying", index - state.index, "entries") as advance:
            for entry, body in entries_between(history, first, index, ordinal):
                apply(self.machine, entry, body, emitted)
                egress = bytes(self.machine.failures.explain(emitted.egress))
                self._record(entry, body, outputs.by_ordinal(entry, body, egress))
                emitted.egress.clear()
                advance(entry.index - first)

    def _record(
        self, entry: EntryHeader, body: memoryview, emitted: dict[int, list[memoryview]]
    ) -> None:
        app = self.machine.app
        location = {"log_index": entry.index, "time_ns": entry.time_ns}
        if self.events is not None:
            for ordinal, slots in emitted.items():
                for slot in slots:
                    if slot[4] == SlotType.EVENT:
                        event = outputs.describe(slot, app)
                        self.events.add(
                            event | location | {"ordinal": ordinal, "message": event["event"]}
                        )
        if self.commands is not None and entry.kind == EntryKind.COMMANDS:
            for ordinal, (kind, _, slot) in enumerate(slots_of(body)):
                if kind == SlotType.COMMAND:
                    row = self._command(app, slot, emitted[ordinal][-1], (entry.index, ordinal))
                    if row is not None:
                        self.commands.add(row | location)
                elif (
                    kind == SlotType.OPEN
                    and REPLY.unpack_from(emitted[ordinal][-1])[7] == Status.OK
                ):
                    self._callers[COMMAND.unpack_from(slot)[3]] = bytes(slot[COMMAND.size :])
                elif kind == SlotType.CLOSE:
                    self._callers.pop(COMMAND.unpack_from(slot)[3], None)

    def _command(
        self, app: App, slot: memoryview, reply: memoryview, position: tuple[int, int]
    ) -> Line | None:
        """The row of a command; None if it is not listed."""
        _, _, reply_id, _, _, index, ordinal, status, reply_version = REPLY.unpack_from(reply)
        if (index, ordinal) != position or status == Status.ANSWER_FORGOTTEN:
            return None  # It was applied before.
        _, _, message_id, session, request, _, key_bytes, version = COMMAND.unpack_from(slot)
        body_at = COMMAND.size + key_bytes
        key, body = bytes(slot[COMMAND.size : body_at]), bytes(slot[body_at:])
        content = bytes(reply[REPLY.size :])
        if message_id != SYSTEM:
            reply_id = reply_id if self._decodes_replies else 0
            answer = outputs.answer(app, reply_id, Status(status), content, reply_version)
        elif wrapped := self._wrapped(app, body, version, status, content):
            answer = wrapped
        else:
            return None
        row = decoding.describe(message_id, key, body, app, version)
        row.update(
            ordinal=ordinal,
            status=answer["status"],
            error=answer.get("reason"),
            reply=answer.get("fields", answer.get("value")),
            caller=self._callers.get(session, b"").decode(errors="replace") or None,
            session=session.hex(),
            request=request,
        )
        return row

    def _wrapped(
        self, app: App, body: bytes, version: int, status: int, reply: bytes
    ) -> Line | None:
        """The answer to a command that came inside a system request, from an importer or with an
        idempotency key. None if there is no such command, or if it ran before.
        """
        if status != Status.OK or inner_command(SYSTEM, version, body) is None:
            return None
        request = DECODERS[version](body)
        if not isinstance(request, RunOnce):
            is_new = msgspec.msgpack.decode(reply, type=Done) == Done(True)
            return {"status": "IMPORTED"} if is_new else None
        receipt = self.machine.state.receipts.by_key.get(request.key)
        outcome = msgspec.msgpack.decode(reply, type=Outcome)
        if receipt is None or outcome.status in (KEY_REUSED, NO_KEYS_LEFT):
            return None
        if self._receipts.get(request.key) == receipt.expires_ns:
            return None
        self._receipts[request.key] = receipt.expires_ns
        outcome_status = Status(outcome.status)
        return outputs.answer(
            app, outcome.message_id, outcome_status, outcome.body, outcome.version
        )
