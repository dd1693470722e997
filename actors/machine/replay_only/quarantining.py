"""Runs commands, timers and queries as cluster versions 1 to 5 do, which have no rollback. It serves
their logs, and must not change.

How an execution ends:
- The handler returns. Its sends are delivered, then its events and timers take effect, then comes
  the reply. A reply that cannot be encoded counts as an exception; one that is too large does not.
- It raises `Rejected` before any output. That is a normal answer. An actor that was created for
  this command is removed.
- It reaches the limit on timers or holds. That is an answer too, and the
  actors are as they were before (shared_limits.py).
- It raises anything else, or `Rejected` after an output or in a handler that was sent a message.
  All outputs are dropped, and every actor that the command touched is *quarantined*: taken out of
  service.
- A query raises. That is only its answer, because a query runs on one replica.
MemoryError and an interrupt from outside are raised to the caller: the state is unusable then.

A handler's *outputs* are its sends, events and timers. A *hold* keeps events until an exporter has
read them. `_is_watched` means strict mode, which compares an actor's bytes before and after a
handler. `_execute` runs a command, `_execute_without_reply` a timer or an effect's result, and
`_answer_query` a query. `_end` and `_fail` turn an exception into one of the endings above.
"""
# pyright: reportPrivateUsage=false

from collections.abc import Callable
from typing import Any, TypeVar

from ... import _native
from ...checks.warnings import strict_mode
from ...context import Send
from ...errors import NoHoldsLeft, NoTimersLeft, Rejected, StrictViolation
from ...machine_state.state import Quarantine
from ...protocol.failure import Code, RefusedCall, WrongReply, describe_error, reason_of
from ...protocol.slot_layout import Status
from ...schema.routes import ActorType, encode_body
from .. import quarantines
from ..answers import OK, Answer
from ..execution import CODES, FATAL, Executor
from ..targets import Target
from .context import Context
from .shared_limits import SavedActors, sets_timers

T = TypeVar("T")


class QuarantiningExecutor(Executor):
    """An executor that takes the actors of a failed command out of service."""

    def _new_context(self, seed: int) -> Context:
        return Context(
            self._app, self._state, self._limits, seed, self._position, rules=self._rules
        )

    def _prepare(self) -> None:
        # The actors to which the running command has sent messages. A failure quarantines them.
        self._touched: list[tuple[ActorType, bytes]] = []
        # The method of the send that is being delivered, or "" while the first handler runs.
        self._method = ""
        # Gets (actor type id, key) of each actor that a command reaches; None if nobody observes.
        self._changed: set[Any] | None = None
        # The actors as they were before the running command, or None if it cannot be undone. They
        # are saved only while the limit on timers or on holds is reached.
        self._saved: SavedActors | None = None
        # Whether a command that cannot be undone may exceed those limits by a reserve.
        self._has_reserve = self._rules.shared_limits_refused
        # An app with an @on_returned method posts messages to other clusters, which takes holds.
        has_posts = any(route.method.kind == "on_returned" for route in self._app.results.values())
        if has_posts and self._has_reserve:
            self.committer.holds = self._state.streams.holds

    def targets(self) -> dict[int, dict[str, Any]]:
        return {id: target.for_command_loop() for id, target in self.commands.items()}

    def observe(self, reads: set[Any] | None, changed: set[Any] | None) -> None:
        self._changed = changed

    def _reach(self, actor: ActorType, key: bytes) -> None:
        """Make this the running actor, and note that the command may change it."""
        self.context._actor = actor
        self.context._key = key
        if self._changed is not None:
            self._changed.add((actor.id, key))

    def _execute(self, target: Target, key: bytes, message: object) -> Answer:
        _, instances, call, replies, actor, _, row, state_codec = target
        instance = instances.get(key)
        context = self.context
        self._reach(actor, key)
        before = strict_mode.encoded(actor, key, instance) if self._is_watched else b""
        created = instance is None
        # If a shared limit is reached, save the actor, so that the command can be refused.
        if (
            len(self.committer.timers) >= self.committer.timers_max
            or len(self.committer.holds or ()) >= self.committer.holds_max
        ):
            self._saved = SavedActors(self._state, self.committer.timers_max)
            self._save(actor, key, created)
        try:
            if created:
                instance = self._create(actor, key)
            result: object = self.handlers.call(row, call, instance, message, context)
            if state_codec is not None:
                self._check(state_codec, instance)
            reply_id = replies.get(type(result))
            if reply_id is None:
                raise WrongReply(f"returned {type(result).__name__}, which it does not promise")
            # Encode the reply before the sends run, since they may change what it refers to.
            body = self.encode(result) if reply_id else b""
            if self.outputs:
                self.commit()
        except FATAL:
            raise
        except BaseException as error:  # noqa: BLE001 (the handler's, whatever it is)
            if isinstance(error, NoTimersLeft | NoHoldsLeft) and self._undo():
                return self.answers.text(Status.REJECTED, f"{error}: try again later")
            return self._end(error, target, key, created, before)
        finally:
            self._saved, context._has_reserve = None, self._has_reserve
        if self._is_watched:
            strict_mode.check_command(self._app, self._state, (actor, key), self._touched, result)
            self._touched.clear()
        if len(body) > self._limits.reply_bytes_max:
            return Status.REPLY_TOO_LARGE, 0, b"the reply has %d bytes" % len(body)
        return OK, reply_id, body

    def _execute_without_reply(self, target: Target, key: bytes, message: Any) -> None:
        actor, context = target.actor, self.context
        self._reach(actor, key)
        try:
            instance = target.instances[key]
            if type(message) is bytes:
                message = self._decode(target, message)
            result = self.handlers.call(target.row, target.call, instance, message, context)
            if target.state is not None:
                self._check(target.state, instance)
            if result is not None:
                kind = target.route.method.kind
                subject = "a timer" if kind == "on_timer" else f"an @{kind} method"
                raise WrongReply(f"returned {type(result).__name__}; {subject} returns None")
            if self.outputs:
                self.commit()
        except FATAL:
            raise
        except BaseException as error:  # noqa: BLE001 (the handler's, whatever it is)
            code = Code.REJECTED_INSIDE if isinstance(error, Rejected) else None
            self._fail(error, target, key, code)
            return
        if self._is_watched:
            strict_mode.check_command(self._app, self._state, (actor, key), self._touched, None)
            self._touched.clear()

    def _answer_query(self, target: Target, key: bytes, message: object) -> Answer:
        actor, instance = target.actor, target.instances[key]
        before = strict_mode.encoded(actor, key, instance) if self._is_watched else b""
        answer = self._call_query(target, instance, message, key)
        if self._is_watched and strict_mode.encoded(actor, key, instance) != before:
            raise StrictViolation(f"{target.route.method.name} is a query and changed its actor")
        return answer

    def _call_query(self, target: Target, instance: Any, message: Any, key: bytes) -> Answer:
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
        except BaseException as error:  # noqa: BLE001 (the handler's, whatever it is)
            return self.end_query(error, target.route.message_id)
        finally:
            context._mode = "handler"
        return self.answers.checked_answer(target.route.message_id, reply_id, text)

    def read(self, function: Callable[[], T]) -> T:
        return function()

    def _create(self, actor: ActorType, key: bytes) -> Any:
        instance = _native.create_in_mode(self._call_mode, actor.blank)
        self._state.actors[actor.id][key] = instance
        self._state.actors_count += 1
        return instance

    def _check(self, state_codec: _native.MessageCodec, instance: Any) -> None:
        """Raise if the handler left a value in the actor's fields that no snapshot can hold."""
        try:
            state_codec.check(instance)
        except AttributeError, TypeError, OverflowError:
            if not self._is_watched:  # Strict mode checks the whole actor, and gives more detail.
                raise

    # Outputs

    def commit(self) -> None:
        """Deliver the sends, and what they send in turn, and then commit the other outputs."""
        for output in self.outputs:  # The list grows during the loop.
            if type(output) is Send:
                self._deliver(output)
        super().commit()
        if not self._is_watched:
            self._touched.clear()
        self.context._depth = 0
        self._method = ""

    def _deliver(self, send: Send) -> None:
        target = self.dispatch.sends[send.route.message_id]
        actor = target.actor
        self._method = target.route.method.name
        self._touched.append((actor, send.key))
        instance = target.instances.get(send.key)
        if self._saved is not None:
            self._save(actor, send.key, instance is None)
        if instance is None:
            instance = self._create(actor, send.key)
        context = self.context
        self._reach(actor, send.key)
        context._depth = send.depth
        message = self._decode(target, send.body)
        result = self.handlers.call(target.row, target.call, instance, message, context)
        if target.state is not None:
            self._check(target.state, instance)
        if type(result) not in target.replies:
            raise WrongReply(f"returned {type(result).__name__}, which it does not promise")

    # Failures

    def end_command(self, error: BaseException, id: int, key: bytes) -> Answer:
        """The answer to a command whose handler, or what came after it, raised."""
        if isinstance(error, FATAL):
            raise error
        return self._end(error, self.commands[id], key, False, b"")

    def _end(
        self, error: BaseException, target: Target, key: bytes, created: bool, before: bytes
    ) -> Answer:
        """Return the answer to a command that raised. `created` says that its actor was created for
        it. In strict mode, `before` is the actor's encoding from before the handler."""
        if not isinstance(error, Rejected):
            return self._fail(error, target, key, None)
        if self._method:  # It is set only once the delivery of the sends has begun.
            return self._fail(error, target, key, Code.REJECTED_INSIDE)
        if self.outputs:
            return self._fail(error, target, key, Code.REJECTED_LATE)
        if key not in target.instances:  # A default factory of the class raised `Rejected`.
            return self._fail(error, target, key, Code.RAISED)
        actor = target.actor
        if self._is_watched:
            instance = target.instances[key]
            if created:
                before = strict_mode.encoded(
                    actor, key, _native.create_in_mode(self._call_mode, actor.blank)
                )
            if strict_mode.encoded(actor, key, instance) != before:
                raise StrictViolation(
                    f"{target.route.method.name} changed its actor, then rejected"
                )
        if created:
            del target.instances[key]
            self._state.actors_count -= 1
        return self.answers.text(Status.REJECTED, reason_of(error))

    def _save(self, actor: ActorType, key: bytes, is_new: bool) -> None:
        """Try to save an actor before its handler runs, so that the command can be undone if it
        exceeds a shared limit. If the actor is not saved, the command cannot be undone.

        Under the rules that have a reserve, such a command may use the reserve instead. The rules
        before those save only the command's own actor, and only if it is new or may set timers.
        """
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
        """Undo the running command. Returns whether that was possible."""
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
        for actor, actor_key in [(target.actor, key), *self._touched]:
            marked = quarantine
            if self._rules.differences_settled:
                # The code becomes LOST_STATE if the actor's state would not survive a snapshot.
                instances = self._state.actors[actor.id]
                marked = quarantines.marked(quarantine, actor, instances.get(actor_key))
                # Replacing the actor with what its bytes decode to may give it a state that does.
                may_repair = marked.code == Code.LOST_STATE and self._rules.failed_state_kept
                if may_repair and quarantines.read_back(actor, instances, actor_key):
                    marked = quarantines.marked(quarantine, actor, instances[actor_key])
            self._state.quarantined.setdefault((actor.id, actor_key), marked)
        self._drop_outputs()
        return self.answers.text(Status.FAILED, self._state.quarantined[target.actor.id, key])
