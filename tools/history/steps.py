"""Works out what ran at each position of a log entry and how that ended, for SQL and the console.

A *step* is a command, a timer, the result of an effect, a returned post, a migration, or a job's
visit to one actor. Whatever can change an actor in an entry of commands or of time is a step.

A command that comes straight from a client can be read from the entry, and its outcome from its
reply. Other steps cannot. A timer is not in the entry at all, and an importer's command is wrapped
in a system request whose reply only says that it was consumed. So `Steps` also observes the
machine, which reports these steps and the outcomes of their handlers.

There are thus two sources, which the two sections of `Steps` handle:

1. While an entry is applied, the machine calls `command`, `timer`, `result` and so on. They store a
   step under its *ordinal*, its position within the entry.
2. Afterwards, `_commands` walks the entry's slots and their replies. For a *system request*, one of
   leftfold's own messages, `_unwrapped` returns the app's step that ran inside it, if any.

A *slot* is one encoded command, event or reply. A *route* says which method of which actor type
takes a message. A *post* is a command that one cluster sends to another. It is *returned* if it
could not be carried out there.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from enum import StrEnum, auto
from typing import Any

import msgspec
from attrs import define, field

from ...actors import App, _native
from ...actors.codec.integers import decode_untyped, encode
from ...actors.codec.json_values import to_plain
from ...actors.codec.unions import TAG
from ...actors.effect import GaveUp
from ...actors.errors import Rejected
from ...actors.machine.machine import Machine
from ...actors.machine.recording.witness import Position, Witness
from ...actors.machine.requests.system import DECODERS, WRAPPERS
from ...actors.machine.targets import CORRECTION, correction_route
from ...actors.machine_state.pending_effects import EFFECT, decode_effect
from ...actors.machine_state.timers import Timer
from ...actors.machine_state.wills import OnBehalf
from ...actors.post import EncodedCommand, Returned, by_id
from ...actors.protocol.failure import encoded_text
from ...actors.protocol.rejection import reason_in
from ...actors.protocol.slot_layout import COMMAND, HEADER, REPLY, EntryKind, SlotType, Status
from ...actors.replies.rejections import describe_rejection, encode_rejection
from ...actors.schema.routes import Route, decode_key
from ...actors.system_messages.operator_requests import AskAs, CallAsOperator, Correct
from ...actors.system_messages.system_requests import (
    REQUESTS,
    SYSTEM,
    Denied,
    Done,
    ImportMessage,
    RetryDeadLetter,
)
from ...actors.system_messages.web_requests import KEY_REUSED, NO_KEYS_LEFT, Outcome, RunOnce
from ...runtime.protocol.slots import EntryHeader
from .batches import Commands, Other, StepBatch
from .decoding import Line, actor_name, corrected_values, fields_of, who_and_why
from .outputs import ANSWERED

OK, DUPLICATE = "OK", "DUPLICATE"
STATUSES = {int(status): status.name for status in Status}
KEY_REFUSALS = {
    KEY_REUSED: ("KEY_REUSED", "its idempotency key was used for another request"),
    NO_KEYS_LEFT: ("NO_KEYS_LEFT", "its caller has used too many idempotency keys"),
}
CALLERS_SLACK = 4_096
"""How many callers of expired sessions may be remembered, before all of them are forgotten."""


class Via(StrEnum):
    """How a step arrived."""

    CLIENT = auto()
    IDEMPOTENCY_KEY = auto()
    ON_LEAVE = auto()
    IMPORT = auto()
    POST = auto()
    TIMER = auto()
    SCHEDULE = auto()
    EFFECT = auto()
    RETURNED_POST = auto()
    MIGRATION = auto()
    JOB = auto()
    OPERATOR = auto()
    INTERNAL = auto()
    """A request that leftfold's own programs sent to the machine, and that reached no handler."""


@define
class Step:
    """One position of an entry."""

    via: Via
    route: Route | None = None
    """The message's route, or None if no handler of the app takes the message."""
    name: str = ""
    """The message's name, or empty if the log does not tell."""
    message_id: int = 0
    version: int = 0
    key: bytes = b""
    body: bytes = b""
    status: str = OK
    """The name of a `Status`, DUPLICATE, or one of KEY_REFUSALS."""
    reason: str = ""
    rejection: Line | None = field(default=None, kw_only=True)
    """The `name` and `fields` of a subclass of `Rejected`."""
    reply: tuple[int, bytes, int] | None = None
    """The message id, the body and the version of a successful command's reply."""
    result: Any = None
    """What an effect's or a returned post's method was given, or who an operator was and why they
    acted; ready for JSON."""
    ordinal: int = 0
    caller: str | None = None
    session: bytes | None = None
    request: int | None = None
    job: int = 0
    """The id of the job whose visit or final method this is, if any."""

    @property
    def actor(self) -> str | None:
        """The name of the step's actor type. It is empty for a function, and None if it is not
        known."""
        if self.via == Via.INTERNAL:
            return "leftfold"
        return None if self.route is None else actor_name(self.route.actor)

    @property
    def key_text(self) -> str:
        """The key of the step's actor. Bytes, and anything that is not a valid key of that actor
        type, are in hexadecimal."""
        if self.route is not None and self.route.actor.key is not bytes:
            try:
                return str(decode_key(self.route.actor.key, self.key))
            except ValueError:
                pass
        return self.key.hex()

    @property
    def is_correction(self) -> bool:
        """Whether `leftfold set` made this step. Its body then maps paths to their new values."""
        return self.via == Via.OPERATOR and self.name == CORRECTION and not self.message_id

    def fields(self, app: App) -> Line | None:
        """Return the step's message as plain values, after upcasting, or None if it cannot be
        decoded."""
        with suppress(Exception):  # A validator may raise anything. The status has the reason.
            if self.via == Via.INTERNAL:
                return to_plain(DECODERS[self.version](self.body))
            if self.is_correction:
                return decode_untyped(self.body)
            if self.route is not None:
                return fields_of(app.decode(self.message_id, self.body, self.version))
        return None


@define(eq=False)
class Steps(Witness):
    """An observer of a machine. Call `of` or `collect` after each entry that the machine
    applies."""

    machine: Machine
    _seen: dict[int, Step] = field(factory=dict[int, Step], init=False)
    """What the machine has reported during this entry, by ordinal."""
    _refusals: dict[int, tuple[str, str]] = field(factory=dict[int, tuple[str, str]], init=False)
    """Why an importer's message reached no handler, by ordinal."""
    _callers: dict[bytes, str | None] = field(init=False)
    """The caller of each open session, by session id, or None for an anonymous session."""

    def __attrs_post_init__(self) -> None:
        self.machine.report_to(self)
        self._read_callers()

    def of(self, entry: EntryHeader, body: memoryview, egress: bytes | bytearray) -> list[Step]:
        """Return the steps of the entry that the machine has just applied. `egress` holds the
        entry's outputs."""
        return list(self._steps(entry, body, egress, None))

    def collect(
        self, batch: StepBatch, entry: EntryHeader, body: memoryview, egress: bytes
    ) -> None:
        """Add an entry's steps to a batch. This is faster than `of`, since most commands go into
        the batch's columns without becoming a `Step`."""
        commands = batch.commands
        for step in self._steps(entry, body, egress, commands):
            batch.others.append(Other(len(commands.kind), entry, step))

    def _steps(
        self,
        entry: EntryHeader,
        body: memoryview,
        egress: bytes | bytearray,
        columns: Commands | None,
    ) -> Iterator[Step]:
        """Yield an entry's steps, and then forget what the machine has reported about it."""
        if entry.kind == EntryKind.COMMANDS:
            yield from self._commands(entry, bytes(body), bytes(egress), columns)
        else:
            yield from self._seen.values()
            # No slot tells that a session has expired, so its caller would stay here forever.
            if len(self._callers) > len(self.machine.state.sessions) + CALLERS_SLACK:
                self._read_callers()
        self._seen.clear()
        self._refusals.clear()

    # What the machine reports

    def command(
        self,
        position: Position,
        command: EncodedCommand,
        cause: object,
        answer: tuple[int, int, bytes],
    ) -> None:
        """Note a command that did not come directly from a client.

        It is noted as a will, a command that runs when its client leaves. If a system request held
        it instead, `_unwrapped` corrects that later.
        """
        step = self._see(position, _command(self.machine.app, Via.ON_LEAVE, command))
        if isinstance(cause, OnBehalf):
            step.caller = cause.caller or None
        status, id, body = answer
        self._conclude(step, position, status, (id, body, self.machine.app.versions.get(id, 0)))

    def timer(self, position: Position, timer: Timer, is_scheduled: bool) -> None:
        """Note a timer that fires. The timer that stores an effect is reported only if it is
        skipped."""
        app, id, body = self.machine.app, timer.message_id, timer.body
        if id == EFFECT:
            effect = decode_effect(body)
            id, version, body = effect.message_id, effect.version, effect.body
            via, route = Via.EFFECT, app.results[timer.actor_type, id]
        else:
            version, route = app.versions.get(id, 0), app.timers[id]
            via = Via.SCHEDULE if is_scheduled else Via.TIMER
        self._see(position, Step(via, route, route.message.__name__, id, version, timer.key, body))

    def job_step(self, position: Position, job: int, route: Route, key: bytes, body: bytes) -> None:
        """Note a job's visit to one actor, or the method that ends the job."""
        name, id, version = route.message.__name__, route.message_id, route.versions.current
        self._see(position, Step(Via.JOB, route, name, id, version, key, body, job=job))

    def result(
        self, position: Position, actor_type: int, key: bytes, message: object, result: object
    ) -> None:
        """Note the delivery of a result. The message and the result are converted now, because the
        method may keep and change them."""
        app = self.machine.app
        id, body = app.encode(message)
        via = Via.RETURNED_POST if isinstance(result, Returned) else Via.EFFECT
        route, shown = app.results[actor_type, id], to_plain(result)
        if isinstance(result, GaveUp):
            shown = {TAG: type(result).__name__, **shown}
        name, version = route.message.__name__, app.versions.get(id, 0)
        self._see(position, Step(via, route, name, id, version, key, body, result=shown))

    def migrated(self, position: Position, routes: Sequence[Route]) -> None:
        """Note the migrations of a release, as a single step."""
        last, name = routes[-1], ", ".join(route.method.name for route in routes)
        body = self.machine.app.encode(last.message())[1]
        self._see(position, Step(Via.MIGRATION, last, name, last.message_id, body=body))

    def failed(self, position: Position, status: Status, reason: object) -> None:
        """Note why a step has failed. If a position reports several failures, the first one is the
        cause."""
        limits = self.machine.limits
        if isinstance(reason, Rejected):
            is_filtered = self.machine.active_rules.replies_filtered
            body = encode_rejection(
                reason, limits.reason_bytes_max, limits.reply_bytes_max, is_filtered=is_filtered
            )
        else:
            body = encoded_text(reason, limits.reason_bytes_max)
        text = reason_in(body)
        _, ordinal = position
        step = self._seen.get(ordinal)
        if step is None:  # No handler has run at this position.
            self._refusals.setdefault(ordinal, (status.name, text))
        elif step.status == OK:
            step.status, step.reason, step.rejection = status.name, text, describe_rejection(body)

    def _see(self, position: Position, step: Step) -> Step:
        """Store a step that the machine has reported, under its ordinal."""
        step.ordinal = position[1]
        self._seen[step.ordinal] = step
        return step

    # What the slots and their replies say

    def _commands(
        self, entry: EntryHeader, body: bytes, egress: bytes, columns: Commands | None
    ) -> Iterator[Step]:
        """Yield the steps of an entry of commands, by walking its slots and their replies side by
        side.

        If `columns` is given, C puts the ordinary commands there, and only the others are yielded.
        They may still be many, so this compares plain integers: looking up a member of an enum
        costs as much as unpacking a slot.
        """
        routes, callers = self.machine.app.commands, self._callers
        read_command, command_bytes = COMMAND.unpack_from, COMMAND.size
        read_reply, reply_bytes = REPLY.unpack_from, REPLY.size
        command_type, reply_type, ok = int(SlotType.COMMAND), int(SlotType.REPLY), int(Status.OK)
        index, client = entry.index, Via.CLIENT
        # `at` and `reply_at` are offsets into `body` and `egress`. A slot has its type in byte 4,
        # and is padded to a multiple of 8 bytes: `(length + 7) & ~7` rounds up to that.
        next_ordinal = at = reply_at = 0
        while at < len(body):
            if columns is not None:
                next_ordinal, at, reply_at = _native.take_commands(
                    columns, callers, index, entry.time_ns, body, egress, next_ordinal, at, reply_at
                )
                if at >= len(body):
                    return
            length, kind, id, session, request, _, key_bytes, version = read_command(body, at)
            content = body[at + command_bytes : at + length]
            at += (length + 7) & ~7
            ordinal = next_ordinal
            next_ordinal += 1
            if kind != command_type and kind not in ANSWERED:
                continue
            while egress[reply_at + 4] != reply_type:  # A command's events come before its reply.
                reply_at += (HEADER.unpack_from(egress, reply_at)[0] + 7) & ~7
            length, _, reply_id, _, _, first_index, first_ordinal, status, reply_version = (
                read_reply(egress, reply_at)
            )
            answer = reply_id, egress[reply_at + reply_bytes : reply_at + length], reply_version
            reply_at += (length + 7) & ~7
            # The slot opens or closes a session. That is no step, but it tells who the caller is.
            if kind != command_type:
                if kind == SlotType.CLOSE:
                    callers.pop(session, None)
                elif status == ok:
                    callers[session] = content.decode(errors="replace") or None
                continue
            route = routes.get(id)
            name = "" if route is None else route.message.__name__
            step = Step(client, route, name, id, version, content[:key_bytes], content[key_bytes:])
            # A reply carries the position at which its request first ran.
            has_run_here = first_ordinal == ordinal and first_index == index
            if has_run_here and status == ok:
                step.reply = answer
            elif status == Status.ANSWER_FORGOTTEN:
                step.status, step.reason = DUPLICATE, "a retry of a command that was answered"
            elif has_run_here:
                self._conclude(step, (index, ordinal), status, answer)
            else:
                step.status = DUPLICATE
                step.reason = f"a retry, answered with the reply of {first_index}.{first_ordinal}"
            if id == SYSTEM:
                step = self._unwrapped(step, ordinal, callers.get(session))
            else:
                step.caller = callers.get(session)
            step.ordinal, step.session, step.request = ordinal, session, request
            yield step

    def _conclude(
        self, step: Step, position: Position, status: int, reply: tuple[int, bytes, int]
    ) -> None:
        """Fill in a step's outcome from the status and the (id, body, version) of its reply."""
        step.status = STATUSES[status]
        if status == Status.OK:
            step.reply = reply
        elif status == Status.FAILED and (failure := self.machine.failures.recent.get(position)):
            step.reason = encoded_text(failure, self.machine.limits.reason_bytes_max).decode()
        else:
            step.reason, step.rejection = reason_in(reply[1]), describe_rejection(reply[1])

    def _unwrapped(self, outer: Step, ordinal: int, caller: str | None) -> Step:
        """Return the app's step within a system request, or else the request itself as a step.
        `outer` is the step of the request, whose `version` tells the request's class.

        These requests hold a step of the app:

        - `Correct` is an operator's change to an actor's fields.
        - `AskAs` and `CallAsOperator` wrap a command that is sent in someone's name.
        - `RunOnce` wraps a command that has an idempotency key.
        - The remaining WRAPPERS hold an importer's message, or retry one that has failed.
        """
        cls = REQUESTS.get(outer.version)
        request = None
        if cls is Denied:  # The gateway has replaced the command, so the log does not name it.
            return Step(Via.CLIENT, status=outer.status, reason=outer.reason, caller=caller)
        if cls in WRAPPERS or cls is Correct:
            with suppress(ValueError, RecursionError):
                request = DECODERS[outer.version](outer.body)
        # The machine has reported the wrapped command only if it tried to run it.
        step = self._seen.get(ordinal)
        if isinstance(request, Correct):
            return self._correction(request, outer)
        if isinstance(request, AskAs | CallAsOperator):
            return self._on_behalf(request, outer)
        if isinstance(request, RunOnce):
            step = step or self._not_run(request, outer)
            step.via = Via.IDEMPOTENCY_KEY
        elif request is not None and _is_consumed(outer):
            step = step or self._not_imported(request, ordinal)
            if step is not None and step.via != Via.RETURNED_POST:
                step.via = Via.IMPORT if request.post is None else Via.POST
        if step is None and cls is not None:
            outer.via, outer.name = Via.INTERNAL, cls.__name__
        step = step or outer
        step.caller = caller
        return step

    def _on_behalf(self, request: AskAs | CallAsOperator, outer: Step) -> Step:
        """Return the step of a command that was sent in someone's name. The request's outcome is
        that of the command."""
        command = by_id(request.command, self.machine.state.ids)
        step = _command(self.machine.app, Via.CLIENT, command)
        step.status, step.reason, step.rejection = outer.status, outer.reason, outer.rejection
        step.reply, step.caller = outer.reply, request.caller or None
        if isinstance(request, CallAsOperator):
            step.via, step.result = Via.OPERATOR, who_and_why(request.attribution)
        return step

    def _correction(self, request: Correct, outer: Step) -> Step:
        actor = self.machine.app.actor_types.get(request.type_id)
        step = Step(Via.OPERATOR, actor and correction_route(actor), CORRECTION, key=request.key)
        step.body, step.result = encode(corrected_values(request)), who_and_why(request.attribution)
        step.status, step.reason = outer.status, outer.reason
        if outer.reply is not None:
            step.reply = 0, b"", 0  # A correction that succeeds has no reply value.
        return step

    def _not_run(self, request: RunOnce, outer: Step) -> Step:
        """Return the step of a command with an idempotency key that did not run: it was refused, or
        answered with a stored reply."""
        step = _command(self.machine.app, Via.IDEMPOTENCY_KEY, request.command)
        if outer.reply is None:
            step.status, step.reason = outer.status, outer.reason
            return step
        outcome = msgspec.msgpack.decode(outer.reply[1], type=Outcome)
        # The reply is either a refusal, or the one that is stored for the key. UNKNOWN_MESSAGE is
        # never stored, so it is a refusal, as are the KEY_REFUSALS.
        if outcome.status == Status.UNKNOWN_MESSAGE:
            step.status, step.reason = STATUSES[outcome.status], outcome.body.decode()
        else:
            repeat = DUPLICATE, "a repeat, answered with the reply stored for its idempotency key"
            step.status, step.reason = KEY_REFUSALS.get(outcome.status, repeat)
        return step

    def _not_imported(self, request: ImportMessage | RetryDeadLetter, ordinal: int) -> Step | None:
        """Return the step of an importer's message that was consumed but reached no handler.

        Return None for a returned post that was not refused. It becomes a step later, when it is
        delivered to its sender.
        """
        app, post, refusal = self.machine.app, request.post, self._refusals.get(ordinal)
        command = request.command if post is None else post.command
        if command is None and refusal is None:  # The importer's format has skipped it.
            return None
        step = Step(Via.IMPORT)
        if command is not None:
            step = _command(app, Via.IMPORT, by_id(command, self.machine.state.ids))
        if post is not None and post.failure is not None:  # The post is a returned one.
            if refusal is None:
                return None
            step.via, step.key = Via.RETURNED_POST, post.sender_key
            step.route = app.results.get((post.sender_type, step.message_id))
        step.status, step.reason = refusal or (DUPLICATE, "this post has arrived before")
        return step

    def _read_callers(self) -> None:
        self._callers = {
            session.id: session.caller.decode(errors="replace") or None
            for session in self.machine.state.sessions
        }


def _command(app: App, via: Via, command: EncodedCommand) -> Step:
    """Return the step of a command that was not in a slot of its own, without its outcome yet."""
    route, name, body = app.commands.get(command.message_id), "", command.body
    if route is not None:
        name = route.message.__name__
    elif not command.message_id:
        # The command came by a name for which this log has no id. Its body then begins with that
        # name, which ends in a NUL.
        encoded, _, body = body.partition(b"\0")
        name = encoded.decode(errors="replace")
    return Step(via, route, name, command.message_id, command.version, command.key, body)


def _is_consumed(request: Step) -> bool:
    """Whether the machine took an importer's message. It takes each one once, and in order."""
    reply = request.reply
    return reply is not None and msgspec.msgpack.decode(reply[1], type=Done) == Done(True)
