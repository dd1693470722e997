"""Runs one command, timer or query, from its bytes to its answer.

How an execution ends:
- The handler returns. Its sends are delivered, then its events and timers take effect, then comes
  the reply. A reply that cannot be encoded counts as an exception; one that is too large does not.
- It raises `Rejected` before any output. That is a normal answer. An actor that was created for
  this command is removed.
- It finds that there are as many timers or holds as there may be. That is an answer too, and the
  actors are as they were before (shared_limits.py).
- It raises anything else, or `Rejected` after an output or in a handler that was sent a message.
  All outputs are dropped, and every actor that the command touched is quarantined.
- A query raises. That is only its answer, because a query runs on one replica.
MemoryError and an interrupt from outside are raised to the caller: the state is unusable then.

execution.c runs the ordinary command. What is here must do the same, byte for byte, and a test
compares the two. The machine decides on order, sessions and digests.
"""
# This file runs handlers, so it sets the private fields of the context they see:
# pyright: reportPrivateUsage=false

import sys
from collections import deque
from collections.abc import Callable, Container
from typing import Any

import attrs

from .. import _native
from ..app import App
from ..codec.message_codec import codec_for
from ..context import CancelTimer, Context, EmitTo, Output, Send, SetTimer
from ..determinism import handler_calls
from ..errors import NoHoldsLeft, NoTimersLeft, Rejected, StrictViolation
from ..limits import HOLDS_MAX, Limits
from ..machine_state.state import Quarantine, State
from ..machine_state.streams import Hold
from ..machine_state.timers import Timer
from ..message import message_id
from ..post import POST, EncodedCommand, Post, hold_name
from ..protocol.failure import (
    Code,
    RefusedCall,
    Undecodable,
    WrongReply,
    describe_error,
    encoded_text,
)
from ..protocol.rules import Rules
from ..protocol.slot_layout import AUDIENCE_SHIFT, Status
from ..protocol.system_requests import SYSTEM
from ..schema.default_values import DefaultValue
from ..schema.routes import ActorType, Route, decode_key, encode_body
from . import quarantines, strict_mode
from .shared_limits import SavedActors, sets_timers
from .targets import Target, Targets

OK = int(Status.OK)
INDIRECT_MAX = 50_000
REFUSED_LINES_MAX = 1_000
SKIPPED_TEXT = b"an operator had this command skipped"

# status, id of the reply's message, body
Answer = tuple[int, int, bytes]
Watch = Callable[[int], None]
AnswerSystem = Callable[[App, State, "Executor", int, bytes], Answer]


class Executor:
    """Runs commands, timers and queries on a state. What C uses (command_loop.c) is public."""

    def __init__(
        self,
        app: App,
        state: State,
        limits: Limits,
        seed: int,
        *,
        rules: Rules,
        strict: bool,
        position: memoryview,
        slots: _native.Slots,
        watch: Watch | None,
        figures: memoryview | None,
        system: AnswerSystem | None,
        skips: Container[tuple[int, int]],
        checks_calls: bool,
    ) -> None:
        """`system` answers the commands that are for the machine itself. Of those in `skips`, only
        the application's method is left out: their senders would repeat them for ever."""
        self._skips = skips
        self.indirect = deque[tuple[tuple[int, int], Route, bytes]](maxlen=INDIRECT_MAX)
        """Position, route and key of the last executions whose slots do not name their actor."""
        self._system = system
        self._app = app
        self._state = state
        self._limits = limits
        self._reply_bytes_max = limits.reply_bytes_max
        self._strict = strict
        self._position = position
        self._slots = slots
        self._watch = watch
        self.context = Context(app, state, limits, seed, position, rules=rules)
        self.outputs: list[Output] = self.context._outputs
        self.quarantined = state.quarantined
        self.encode = self.context._encode_body
        # The actors to which the running command has sent, and the method that runs, for a failure.
        self._touched: list[tuple[ActorType, bytes]] = []
        self._method = ""
        floats = _native.PORTABLE_FLOATS if rules.floats_portable else 0
        self._call_mode = floats | (_native.CHECKED_CALLS if checks_calls else 0)
        if self._call_mode:
            handler_calls.install(app)
        self.handlers = _native.HandlerTimes(figures, self._call_mode)
        self._query_handlers = _native.HandlerTimes(figures, floats)
        self.refused_lines = deque[tuple[tuple[int, int], str]](maxlen=REFUSED_LINES_MAX)
        """Position and line of the last refused calls."""
        # Strict mode looks at all of an actor, and says more.
        targets = Targets(app, state, rules, figures, checks_nested=checks_calls and not strict)
        self._sends = targets.of(app.commands)
        # What clients may send.
        self.commands = targets.of(
            {id: route for id, route in app.commands.items() if not route.method.internal},
            known_fields=rules.unknown_fields_refused,
        )
        self._queries = targets.of(app.queries)
        self._query_codecs = {
            (id, target.route.versions.current): codec_for(target.route.message)
            for id, target in self._queries.items()
        }
        self._timers = targets.of(app.timers)
        imports = {id: route for id, route in app.commands.items() if route.message in app.imports}
        self._imports = self.commands | targets.of(imports, known_fields=True)
        self._results = {
            (actor_type, id): targets.of({id: route})[id]
            for (actor_type, id), route in app.results.items()
        }
        self._rules = rules
        self.timers = state.timers.by_id
        self.timers_max = limits.timers_max if rules.timers_refused else sys.maxsize
        self._saved: SavedActors | None = None
        self._has_reserve = rules.shared_limits_refused
        posts = any(route.method.kind == "on_returned" for route in app.results.values())
        self.holds = state.streams.holds if posts and self._has_reserve else None
        """None: no command is refused for want of a hold."""
        self.holds_max = HOLDS_MAX

    def begin_entry(self, index: int, time_ns: int) -> None:
        """The executions that follow belong to this entry."""
        DefaultValue.rules = self._rules
        self.context._index = index
        self.context.time_ns = time_ns
        self._position[0] = index

    def run_command(self, ordinal: int, id: int, version: int, key: bytes, body: bytes) -> Answer:
        """Run a client's command, whatever it is. execution.c does the same for ordinary ones."""
        if id == SYSTEM and version and self._system is not None:
            self.begin(ordinal, id)
            return self._system(self._app, self._state, self, version, body)
        if id == SYSTEM and (self._state.index, ordinal) in self._skips:
            return Status.SKIPPED, 0, SKIPPED_TEXT
        target = self.commands.get(id)
        if target is not None:
            self.begin(ordinal, id)
        return self._run_command(target, id, version, key, body)

    def run_imported(self, command: EncodedCommand, cause: object) -> Answer:
        """Run a command of a stream, within the request that has brought it."""
        if self.context.position in self._skips:
            return Status.SKIPPED, 0, SKIPPED_TEXT
        id = self._position[2] = command.message_id
        self.context._cause = cause
        try:
            target = self._imports.get(id)
            if target is not None:
                self.note_actor(target.route, command.key)
            return self._run_command(target, id, command.version, command.key, command.body)
        finally:
            self.context._cause = None

    def note_actor(self, route: Route, key: bytes) -> None:
        """What runs now depends on this actor, which is to blame if replicas differ here."""
        self.indirect.append((self.context.position, route, key))

    def begin(self, ordinal: int, id: int) -> None:
        """What runs next has this ordinal and this message."""
        if self._watch is not None:
            self._watch(ordinal)
        self._position[1] = ordinal
        self._position[2] = id

    def _run_command(
        self, target: Target | None, id: int, version: int, key: bytes, body: bytes
    ) -> Answer:
        if target is None:
            return Status.UNKNOWN_MESSAGE, 0, b"no actor takes message %d from a client" % id
        decode, instances, call, replies, actor, route, row, state = target
        if version != route.versions.current:
            refusal = route.versions.refusal(version)
            if refusal is not None:
                return self._text(Status.BAD_REQUEST, refusal)
            decode = route.decoder(version)
        try:
            message = decode(body)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (a validator may raise anything)
            return self.refuse_body(error)
        instance = instances.get(key)
        if instance is None or self._state.quarantined:
            refusal = self._refusal(actor, key)
            if refusal is not None:
                return refusal
        context = self.context
        context._actor = actor
        context._key = key
        before = strict_mode.encoded(actor, key, instance) if self._strict else b""
        created = instance is None
        if len(self.timers) >= self.timers_max or len(self.holds or ()) >= self.holds_max:
            self._saved = SavedActors(self._state, self.timers_max)
            self._save(actor, key, created)
        try:
            if created:
                instance = self._create(actor, key)
            result: object = self.handlers.call(row, call, instance, message, context)
            if state is not None:
                self._check(state, instance)
            reply_id = replies.get(type(result))
            if reply_id is None:
                raise WrongReply(f"returned {type(result).__name__}, which it does not promise")
            # Before the sends, which may change what the reply refers to.
            text = self.encode(result) if reply_id else b""
            if self.outputs:
                self.commit()
        except (MemoryError, KeyboardInterrupt, StrictViolation):
            raise
        except BaseException as error:  # noqa: BLE001 (the handler's, whatever it is)
            if isinstance(error, NoTimersLeft | NoHoldsLeft) and self._undo():
                return self._text(Status.REJECTED, f"{error}: try again later")
            return self._end(error, target, key, created, before)
        finally:
            self._saved, context._has_reserve = None, self._has_reserve
        if self._strict:
            strict_mode.check_command(self._app, self._state, (actor, key), self._touched, result)
            self._touched.clear()
        if len(text) > self._reply_bytes_max:
            return Status.REPLY_TOO_LARGE, 0, b"the reply has %d bytes" % len(text)
        return OK, reply_id, text

    def run_timer(self, ordinal: int, timer: Timer) -> None:
        """Run a timer's method. It has no reply; a failure quarantines the actor."""
        if (timer.actor_type, timer.key) not in self._state.quarantined:
            self.begin(ordinal, timer.message_id)
            cause = timer.id, timer.deadline_ns, timer.body
            self._run_without_reply(self._timers[timer.message_id], timer.key, timer.body, cause)

    def run_result(
        self, actor_type: int, key: bytes, message: object, result: object, effect_key: str
    ) -> None:
        """Run an @on_result or @on_returned method, as that of a timer."""
        if self.context.position in self._skips:
            return
        id = self._position[2] = message_id(type(message)) or 0
        self.note_actor(self._app.results[actor_type, id], key)
        cause = effect_key, message_id(type(result))
        self._run_without_reply(self._results[actor_type, id], key, (message, result), cause)

    def _run_without_reply(self, target: Target, key: bytes, message: Any, cause: object) -> None:
        """`message` is a timer's body, or the pair of a message and its result."""
        actor, context = target.actor, self.context
        context._actor = actor
        context._key = key
        context._cause = cause
        try:
            instance = target.instances[key]
            if type(message) is bytes:
                message = self._decode(target, message)
            result = self.handlers.call(target.row, target.call, instance, message, context)
            if target.state is not None:
                self._check(target.state, instance)
            if result is not None:
                kind = target.route.method.kind
                what = "a timer" if kind == "on_timer" else f"an @{kind} method"
                raise WrongReply(f"returned {type(result).__name__}; {what} returns None")
            if self.outputs:
                self.commit()
        except (MemoryError, KeyboardInterrupt, StrictViolation):
            raise
        except BaseException as error:  # noqa: BLE001 (the handler's, whatever it is)
            code = Code.REJECTED_INSIDE if isinstance(error, Rejected) else None
            self._fail(error, target, key, code)
            return
        finally:
            context._cause = None
        if self._strict:
            strict_mode.check_command(self._app, self._state, (actor, key), self._touched, None)
            self._touched.clear()

    def run_query(self, id: int, version: int, key: bytes, body: bytes, caller: str = "") -> Answer:
        """Run a query on the state as it is."""
        target = self._queries.get(id)
        if target is None:
            return Status.UNKNOWN_MESSAGE, 0, b"no actor takes message %d as a query" % id
        actor = target.actor
        refusal = target.route.versions.refusal(version)
        if refusal is not None:
            return self._text(Status.BAD_REQUEST, refusal)
        try:
            codec = self._query_codecs.get((id, version))
            if codec is None or (message := codec.decode(body)) is None:
                message = target.route.decoder(version)(body)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (a validator may raise anything)
            return self.refuse_body(error)
        instance = target.instances.get(key)
        if instance is None:
            return Status.NO_SUCH_ACTOR, 0, b"no command has reached this actor"
        quarantine = self._state.quarantined.get((actor.id, key))
        if quarantine is not None:
            return self._text(Status.QUARANTINED, quarantine)
        before = strict_mode.encoded(actor, key, instance) if self._strict else b""
        self.context._asking = caller
        answer = self._answer_query(target, instance, message, key)
        if self._strict and strict_mode.encoded(actor, key, instance) != before:
            raise StrictViolation(f"{target.route.method.name} is a query and changed its actor")
        return answer

    def _answer_query(self, target: Target, instance: Any, message: Any, key: bytes) -> Answer:
        context = self.context
        context._actor = target.actor
        context._key = key
        context._mode = "query"
        try:
            result: object = self._query_handlers.call(
                target.row, target.call, instance, message, context
            )
            reply_id = target.replies.get(type(result))
            if reply_id is None:
                raise WrongReply(f"returned {type(result).__name__}, which it does not promise")
            text = encode_body(result) if reply_id else b""
        except Rejected as rejected:
            return self._text(Status.REJECTED, rejected.reason)
        except (MemoryError, KeyboardInterrupt):
            raise
        except BaseException as error:  # noqa: BLE001 (the handler's, whatever it is)
            name = target.route.method.name
            return self._text(Status.FAILED, f"{Code.RAISED} {name}: {describe_error(error)}")
        finally:
            context._mode = "handler"
        if len(text) > self._limits.reply_bytes_max:
            return Status.REPLY_TOO_LARGE, 0, b"the answer has %d bytes" % len(text)
        return OK, reply_id, text

    # Actors

    def targets(self) -> dict[int, tuple[Any, ...]]:
        """What command_loop.c needs of `commands`."""
        return {id: target.for_command_loop() for id, target in self.commands.items()}

    def _refusal(self, actor: ActorType, key: bytes) -> Answer | None:
        """Why a command may not reach this actor: it is quarantined, or cannot be created."""
        quarantine = self._state.quarantined.get((actor.id, key))
        if quarantine is not None:
            return self._text(Status.QUARANTINED, quarantine)
        if key in self._state.actors[actor.id]:
            return None
        if len(key) > self._limits.key_bytes_max:
            return self._text(Status.BAD_REQUEST, "the key is too long")
        try:
            decode_key(actor.key, key)
        except ValueError as error:
            return self._text(Status.BAD_REQUEST, describe_error(error))
        if self._state.actors_count >= self._limits.actors_max:
            return self._text(Status.TOO_MANY_ACTORS, "there are too many actors")
        return None

    def _create(self, actor: ActorType, key: bytes) -> Any:
        instance = _native.create_in_mode(self._call_mode, actor.cls)
        self._state.actors[actor.id][key] = instance
        self._state.actors_count += 1
        return instance

    def _check(self, state: _native.MessageCodec, instance: Any) -> None:
        """Raise if the handler left a value in the actor's fields that no snapshot can hold."""
        try:
            state.check(instance)
        except (AttributeError, TypeError, OverflowError):
            if not self._strict:  # Strict mode looks at all of the actor, and says more.
                raise

    # Outputs

    def commit(self) -> None:
        """Deliver the sends, and what they send in turn. Then put out events and set timers."""
        outputs = self.outputs
        for output in outputs:  # It grows while it is walked.
            if type(output) is Send:
                self._deliver(output)
        number = 0
        for output in outputs:
            if type(output) is tuple:
                number += 1
                self._emit(*output, number)
            elif type(output) is EmitTo:
                number += 1
                self._emit(*output.event, number, output.audience)
            elif type(output) is SetTimer:
                self._state.timers.set(
                    Timer(
                        output.id,
                        output.deadline_ns,
                        output.actor_type,
                        output.key,
                        output.message_id,
                        output.body,
                    )
                )
            elif type(output) is CancelTimer:
                self._state.timers.cancel(output.id, output.actor_type, output.key)
            elif type(output) is Post:
                number += 1
                self.emit_post(output, number)
        outputs.clear()
        if not self._strict:
            self._touched.clear()
        self.context._depth = 0
        self._method = ""

    def emit_post(self, post: Post, number: int) -> None:
        """Put out a post. The first one to a cluster makes a hold, since its exporter may come late."""
        state, name = self._state, hold_name(post.to)
        has_room = state.streams.has_room_for(name, with_reserve=self._has_reserve)
        if name not in state.streams.holds and has_room:
            before = (*self.context.position, number - 1)
            state.streams.holds[name] = Hold(before, before, renewed_ns=state.clock_ns)
            state.streams.protect(state.events)
        stamp = (state.time_ns, *self.context.position, number)
        self._emit(POST, b"", POST, encode_body(attrs.evolve(post, stamp=stamp)), number)

    def _deliver(self, send: Send) -> None:
        target = self._sends[send.route.message_id]
        actor = target.actor
        self._method = target.route.method.name
        self._touched.append((actor, send.key))
        instance = target.instances.get(send.key)
        if self._saved is not None:
            self._save(actor, send.key, instance is None)
        if instance is None:
            instance = self._create(actor, send.key)
        context = self.context
        context._actor = actor
        context._key = send.key
        context._depth = send.depth
        message = self._decode(target, send.body)
        result = self.handlers.call(target.row, target.call, instance, message, context)
        if target.state is not None:
            self._check(target.state, instance)
        if type(result) not in target.replies:
            raise WrongReply(f"returned {type(result).__name__}, which it does not promise")

    def _emit(
        self, actor_type: int, key: bytes, id: int, body: bytes, number: int, audience: bytes = b""
    ) -> None:
        if self._strict and id != POST:
            strict_mode.check_decodes(self._app, id, body)
        position = (self.context._index, self._position[1], number)
        version = self._app.versions.get(id, 0) | len(audience) << AUDIENCE_SHIFT
        body += audience
        time_ns, kept = self.context.time_ns, self._state.events.kept
        _native.put_event(self._slots, kept, position, actor_type, key, id, version, time_ns, body)

    def _decode(self, target: Target, body: bytes) -> Any:
        try:
            return target.decode(body)
        except MemoryError:
            raise
        except Exception as error:
            name = target.route.message.__qualname__
            raise Undecodable(f"{name} was sent with a wrong value: {error}") from error

    # Failures

    def refuse_body(self, error: BaseException) -> Answer:
        """The answer to a command or query whose body does not decode."""
        return self._text(Status.BAD_REQUEST, describe_error(error))

    def wrong_reply(self, result: object) -> None:
        """Raise for what a handler returned."""
        raise WrongReply(f"returned {type(result).__name__}, which it does not promise")

    def end_command(self, error: BaseException, id: int, key: bytes) -> Answer:
        """The answer to a command whose handler, or what came after it, raised."""
        if isinstance(error, (MemoryError, KeyboardInterrupt, StrictViolation)):
            raise error
        return self._end(error, self.commands[id], key, False, b"")

    def _end(
        self, error: BaseException, target: Target, key: bytes, created: bool, before: bytes
    ) -> Answer:
        """The answer to a command that raised."""
        if not isinstance(error, Rejected):
            return self._fail(error, target, key, None)
        if self._method:
            return self._fail(error, target, key, Code.REJECTED_INSIDE)
        if self.outputs:
            return self._fail(error, target, key, Code.REJECTED_LATE)
        if key not in target.instances:  # A default of the class rejected.
            return self._fail(error, target, key, Code.RAISED)
        actor = target.actor
        if self._strict:
            instance = target.instances[key]
            if created:
                before = strict_mode.encoded(
                    actor, key, _native.create_in_mode(self._call_mode, actor.cls)
                )
            if strict_mode.encoded(actor, key, instance) != before:
                raise StrictViolation(
                    f"{target.route.method.name} changed its actor, then rejected"
                )
        if created:
            del target.instances[key]
            self._state.actors_count -= 1
        return self._text(Status.REJECTED, error.reason)

    def _save(self, actor: ActorType, key: bytes, is_new: bool) -> None:
        """A shared limit is reached: see to it that the command can be undone, or has the reserve."""
        assert self._saved is not None
        if self._has_reserve:
            is_saved = self._saved.add(actor, key)
            self.context._has_reserve = not is_saved
        else:
            is_wanted = not self._method and (is_new or sets_timers(actor.cls))
            is_saved = is_wanted and self._saved.add(actor, key, of_any_size=True)
        if not is_saved:
            self._saved = None

    def _undo(self) -> bool:
        """Leave nothing of the running command; whether that could be done."""
        if self._saved is None or not self._saved.restore():
            return False
        self._drop_outputs()
        return True

    def _drop_outputs(self) -> None:
        self.outputs.clear()
        self._touched.clear()
        self._method = ""
        self.context._depth = 0

    def _fail(self, error: BaseException, target: Target, key: bytes, code: Code | None) -> Answer:
        """Drop the outputs, and quarantine every actor that the command touched."""
        if code is None:
            code = CODES.get(type(error), Code.RAISED)
        context = self.context
        if isinstance(error, RefusedCall):
            self.refused_lines.append((context.position, error.line))
        name = self._method or target.route.method.name
        quarantine = Quarantine(
            context._index, self._position[1], str(code), name, describe_error(error)
        )
        for actor, touched in [(target.actor, key), *self._touched]:
            why = quarantine
            if self._rules.differences_settled:
                instances = self._state.actors[actor.id]
                why = quarantines.marked(quarantine, actor, instances.get(touched))
                may_mend = why.code == Code.LOST_STATE and self._rules.failed_state_kept
                if may_mend and quarantines.read_back(actor, instances, touched):
                    why = quarantines.marked(quarantine, actor, instances[touched])
            self._state.quarantined.setdefault((actor.id, touched), why)
        self._drop_outputs()
        return self._text(Status.FAILED, self._state.quarantined[target.actor.id, key])

    def _text(self, status: Status, text: object) -> Answer:
        return status, 0, encoded_text(text, self._limits.reason_bytes_max)


CODES: dict[type[BaseException], Code] = {
    RefusedCall: Code.REFUSED_CALL,
    WrongReply: Code.WRONG_REPLY,
    Undecodable: Code.UNDECODABLE,
}
