"""The entries of a log as plain values, for people and programs.

With the app, a command has its message's name, its key and its fields. Without the app it has
numbers, and bytes in hex. A body that cannot be decoded is shown in hex with the reason, never
omitted.

An entry of commands holds *slots*, each a command or the opening or closing of a session. A command
may be a *system request*, one of leftfold's own messages. These all have the message id SYSTEM, and
their version tells their class. Some of them wrap a command of the app, such as an imported one.
"""

import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import is_dataclass
from typing import Any

import attrs

from ...actors import App
from ...actors.codec.integers import decode_untyped
from ...actors.codec.json_values import STATE, to_plain
from ...actors.codec.unions import TAG
from ...actors.machine.quarantines import QuarantineRecord
from ...actors.machine.requests import places
from ...actors.machine.requests.system import DECODERS, inner_command
from ...actors.machine.targets import CORRECTION
from ...actors.machine_state.pending_effects import Outcome
from ...actors.message import message_names
from ...actors.protocol import time_bodies
from ...actors.protocol.build_record import BuildRecord, refusal_in
from ...actors.protocol.plain_text import str_of
from ...actors.protocol.slot_layout import COMMAND, SKIP_BODY, EntryKind, SlotType
from ...actors.protocol.time_bodies import Restored, read_batch
from ...actors.schema.routes import ActorType
from ...actors.system_messages.operator_requests import AskAs, Attribution, CallAsOperator, Correct
from ...actors.system_messages.system_requests import SYSTEM, FinishEffect
from ...actors.system_messages.web_requests import RunOnce
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import EntryHeader, slots_of
from .builds import Builds, builds_of
from .log_reader import BUILD_KINDS, History
from .refused_builds import leave_out_refused

Line = dict[str, Any]
"""An entry, a command or an output as plain values: one line of a tool's JSON output."""

NAMES = {
    EntryKind.TERM_START: "term_start",
    EntryKind.TIME: "time",
    EntryKind.SKIP: "skip",
    EntryKind.CONFIGURATION: "configuration",
    EntryKind.CHECK: "check",
    EntryKind.UPGRADE: "upgrade",
    EntryKind.QUARANTINE: "quarantine",
    EntryKind.BUILD_PART: "build_part",
}
NOT_DECODED = (
    "Some commands could not be decoded for certain. Name the app with --app, or ask for numbers "
    "in place of names with --raw."
)
SESSION_KINDS = {SlotType.OPEN: "open", SlotType.CLOSE: "close"}
KINDS = ("command", *SESSION_KINDS.values(), *NAMES.values())


def decoders_of(history: History, name: str | None, first: int, last: int) -> Builds | None:
    """Return the code that decodes the entries from `first` to `last`: the app of this name, or the
    builds that the log names.

    If that code is not available, print a note on stderr and return None.
    """
    try:
        builds = builds_of(history, name)
        leave_out_refused(builds, history, first, last)
        return builds
    except OperatorError as error:
        if name is not None:
            raise
        print(
            f"leftfold: showing numbers and hex, because the app is not available: {error}",
            file=sys.stderr,
        )
        return None


def lines_of(entry: EntryHeader, body: memoryview, app: App | None) -> Iterator[Line]:
    """Yield one line for each command of an entry, or a single line for an entry that holds no
    commands."""
    if entry.kind != EntryKind.COMMANDS:
        yield _entry_line(entry, body)
        return
    for ordinal, (slot_type, tag, slot) in enumerate(slots_of(body)):
        line: Line = {
            "index": entry.index,
            "ordinal": ordinal,
            "term": entry.term,
            "time_ns": entry.time_ns,
            "kind": SESSION_KINDS.get(SlotType(slot_type), "command"),
        }
        _, _, _, session, request, _, key_bytes, version = COMMAND.unpack_from(slot)
        line["session"] = session.hex()
        if slot_type == SlotType.COMMAND:
            key = bytes(slot[COMMAND.size : COMMAND.size + key_bytes])
            content = bytes(slot[COMMAND.size + key_bytes :])
            line |= {"request": request} | describe(tag, key, content, app, version)
        yield line


def _entry_line(entry: EntryHeader, body: memoryview) -> Line:
    line: Line = {
        "index": entry.index,
        "term": entry.term,
        "time_ns": entry.time_ns,
        "kind": NAMES.get(EntryKind(entry.kind), str(entry.kind)),
    }
    if entry.kind == EntryKind.TIME:
        # Such an entry may say how many steps each job takes, or mark a restore from a backup.
        if batch := read_batch(bytes(body)):
            line["job_steps"] = {str(id): steps for id, steps in batch}
        mark = time_bodies.decode(bytes(body))
        if isinstance(mark, Restored):
            line |= {"restored_cluster": mark.cluster_id.hex(), "purpose": mark.purpose}
    if entry.kind == EntryKind.SKIP:
        index, ordinal, _ = SKIP_BODY.unpack_from(body)
        line["skipped"] = f"{index}.{ordinal}"
    if entry.kind == EntryKind.QUARANTINE:
        record = QuarantineRecord.read(bytes(body))
        if record.quarantine is not None:
            reason = str(record.quarantine)
            line |= {"actor_id": record.actor_type, "key": record.key.hex(), "quarantine": reason}
    build = BuildRecord.read(bytes(body)) if entry.kind in BUILD_KINDS else None
    if build is not None:
        line |= {"build": build.name, "rules": build.rules}
    elif entry.kind == EntryKind.UPGRADE and (refusal := refusal_in(bytes(body))):
        names, reason = refusal
        line |= {"refused_build": names.partition("\n")[0], "refusal": reason}
    return line


def actor_name(actor: ActorType) -> str:
    """Return the name of an actor type. Functions have no actor, so the name of the type that
    stands in for theirs is ""."""
    return "" if actor.is_keyless else actor.name


def describe(
    message_id: int, key: bytes, body: bytes, app: App | None, version: int | None = None
) -> Line:
    """Describe a command's message, as far as the app can decode it. A message of an older version
    is shown as converted to the current one."""
    raw: Line = {"message_id": message_id, "key": key.hex(), "body": body.hex()}
    inner = inner_command(message_id, version, body, {} if app is None else app.ids)
    if inner and inner.message_id:  # A system request wraps a command, which is shown instead.
        line = describe(inner.message_id, inner.key, inner.body, app, inner.version)
        return line | _arrival(DECODERS[version or 0](body))
    if message_id == SYSTEM and version in DECODERS:
        with suppress(ValueError):
            request = DECODERS[version](body)
            if isinstance(request, Correct):
                return _correction(request, app)
            name, fields = type(request).__name__, to_plain(request)
            line = {"message": name, "actor": "leftfold", "key": "", "fields": fields}
            if isinstance(request, FinishEffect) and app is not None:
                line |= _result(request.outcome, app)
            return line
    if app is None:
        return raw
    route = app.commands.get(message_id)
    if route is None:
        return raw | {"undecoded": "no handler of the app takes this message"}
    try:
        decoded_key = app.decode_key(route.actor.id, key)
        fields = fields_of(app.decode(message_id, body, version))
    except Exception as error:  # noqa: BLE001 (a validator or an upcaster may raise anything)
        return raw | {"message": route.message.__name__, "undecoded": to_plain(str_of(error))}
    return {
        "message": route.message.__name__,
        "actor": actor_name(route.actor),
        "key": to_plain(decoded_key, STATE),
        "fields": fields,
    }


def _arrival(wrapper: object) -> Line:
    """Return what the system request that wraps a command says about it, such as its caller."""
    if isinstance(wrapper, AskAs):
        return {"caller": wrapper.caller}
    if isinstance(wrapper, CallAsOperator):
        caller = {"caller": wrapper.caller} if wrapper.caller else {}
        return caller | {"operator": who_and_why(wrapper.attribution)}
    return {"idempotent" if isinstance(wrapper, RunOnce) else "imported": True}


def who_and_why(attribution: Attribution) -> Line:
    """Describe the operator behind a call or a correction."""
    return {"by": attribution.by, "reason": attribution.reason}


def corrected_values(request: Correct) -> Line:
    """Return a correction's new values by their paths. None also stands for a removal."""
    return {
        places.path_text(change.path): change.value and places.plain(change.value)
        for change in request.changes
    }


def _correction(request: Correct, app: App | None) -> Line:
    """Describe a *correction*: an operator's change to an actor's fields, with `leftfold set`."""
    actor = request.attribution.action.removeprefix("set ")
    key = request.key.hex()
    if app is not None and request.type_id in app.actor_types:
        with suppress(ValueError):
            key = to_plain(app.decode_key(request.type_id, request.key), STATE)
    line = {"message": CORRECTION, "actor": actor, "key": key, "fields": corrected_values(request)}
    return line | {"operator": who_and_why(request.attribution)}


def _result(outcome: Outcome, app: App) -> Line:
    """Describe the result of an effect, with the name of its class if it is a record."""
    try:
        result = app.decode(outcome.message_id, outcome.body, outcome.version)
    except Exception:  # noqa: BLE001 - a worker may send anything; `fields` has the bytes.
        return {}
    cls, plain = result.__class__, to_plain(result)
    name, is_record = cls.__name__, is_dataclass(cls) or attrs.has(cls)
    return {"result": {TAG: name, **plain} if is_record else plain}


def plain_output(app: App, id: int, body: bytes, version: int | None) -> Any:
    """Return a message that a handler has written, as plain values.

    A replica does not check the types of the fields in events and timers. A message that does not
    suit its class is therefore shown as it was written.
    """
    try:
        return to_plain(app.decode(id, body, version))
    except Exception:  # noqa: BLE001 - a validator may raise anything
        with suppress(Exception):
            return to_plain(decode_untyped(body))
        return {"body": body.hex()}


def fields_of(message: Any) -> Line:
    """Return a message's fields as plain values."""
    fields, cls = to_plain(message), message.__class__
    if message_names(cls):  # A call reads best in the order of its parameters.
        return {field.name: fields[field.name] for field in attrs.fields(cls)}
    return fields
