"""Words the refusals of commands and queries, and checks their keys and replies against the limits.

Nothing here runs a handler or changes the state. The answer to a command is replicated, so its text
changes only with a new rule. execution.py and execution.c both use this file.
"""

from collections.abc import Callable
from contextlib import suppress

from .. import _native
from ..checks.notices.limit_warnings import (
    ACTORS_REMEDY,
    KEY_REMEDY,
    REPLY_REMEDY,
    REQUEST_REMEDY,
    near_limit,
    near_size_limit,
)
from ..clock.read_time import ReadTime
from ..codec.message_sizes import arguments_too_large
from ..codec.parser_limits import describe_with_limit
from ..errors import Rejected
from ..limits import ANSWER_BYTES_MAX, MESSAGE_BYTES_MAX, OUTSIDE_BYTES_MAX
from ..machine_state.state import State
from ..protocol import wordings
from ..protocol.client_errors import Forbidden
from ..protocol.failure import Code, WrongReply, describe_error, encoded_text, reason_of
from ..protocol.slot_layout import Status
from ..replies.rejections import encode_rejection
from ..schema.routes import ActorType, decode_key
from .cursor import Cursor
from .nested_guards import not_allowed_to_call
from .program import Program
from .targets import Target

OK = int(Status.OK)
REJECTED = Status.REJECTED
SKIPPED_TEXT = b"an operator had this command skipped"

Answer = tuple[int, int, bytes]
"""The status, the id of the reply's message, and the body."""


class Answers:
    """The answers under one program, which is a build of the app with its rules and limits. The
    members that command_loop.c uses are public."""

    rejected = Rejected

    def __init__(
        self,
        program: Program,
        state: State,
        cursor: Cursor,
        with_remedy: Callable[[str, str], str],
        read_time: ReadTime,
    ) -> None:
        """`with_remedy` joins a problem and its remedy, as the context does for handlers."""
        self._app, self._rules, self._limits = program.app, program.rules, program.limits
        self._state, self._position = state, cursor.position
        self._with_remedy = with_remedy
        self._read_time = read_time
        self.reason_bytes_max = program.limits.reason_bytes_max
        self.reply_bytes_max = program.limits.reply_bytes_max

    def text(self, status: Status, text: object) -> Answer:
        """An answer with this text, cut to the limit."""
        return status, 0, encoded_text(text, self._limits.reason_bytes_max)

    def rejection(self, error: Rejected) -> Answer:
        """The answer after a handler has raised `Rejected`."""
        if type(error) is Rejected or not self._rules.typed_rejections:
            return REJECTED, 0, encoded_text(reason_of(error), self._limits.reason_bytes_max)
        bytes_max = min(self._limits.reply_bytes_max, OUTSIDE_BYTES_MAX)
        try:
            body = encode_rejection(
                error,
                self.reason_bytes_max,
                bytes_max,
                is_filtered=self._rules.replies_filtered,
                is_exact=self._rules.values_unchanged,
            )
        except WrongReply as wrong:
            return self.text(Status.FAILED, f"{Code.WRONG_REPLY} {describe_error(wrong)}")
        return REJECTED, 0, body

    def refuse_body(self, error: BaseException) -> Answer:
        """The answer to a command or query whose body does not decode."""
        return self.text(Status.BAD_REQUEST, describe_with_limit(error))

    def not_allowed(self, target: Target) -> Answer:
        """The answer to a caller whom the guard does not admit."""
        return self.text(Status.FORBIDDEN, not_allowed_to_call(target.route, self._read_time))

    def forbidden(self, error: Forbidden, target: Target) -> Answer:
        """The answer after a handler has raised `Forbidden`. Without a reason, it has the words of
        a guard's refusal."""
        status, id, reason = self.text(Status.FORBIDDEN, reason_of(error))
        return (status, id, reason) if reason else self.not_allowed(target)

    def no_such_actor(self, actor: ActorType, key: bytes) -> Answer:
        """The answer to a query for a missing actor."""
        if issubclass(actor.cls, _native.ActorBase):  # Only plain actors are named here.
            with suppress(ValueError):
                name = f"{actor.name} {decode_key(actor.key, key)!r}"
                return self.text(Status.NO_SUCH_ACTOR, f"there is no {name}")
        return Status.NO_SUCH_ACTOR, 0, b"no command has reached this actor"

    def nothing_to_leave(self, actor: ActorType) -> Answer:
        """Return the answer to a command that is marked `leaves=True`, if its actor does not exist.
        Such a command never creates one."""
        return self.text(REJECTED, wordings.NOTHING_TO_LEAVE.text(self._rules, actor=actor.name))

    def refusal_for(self, actor: ActorType, key: bytes) -> Answer | None:
        """Return the refusal of a command to this actor, or None if the command may run. It is
        refused if the actor is quarantined, or is missing and cannot be created."""
        state = self._state
        if state.quarantined and (quarantine := state.quarantined.get((actor.id, key))):
            return self.text(Status.QUARANTINED, quarantine)
        if key in state.actors[actor.id]:
            return None
        limit = 0 if actor.is_keyless else self._limits.key_bytes_max
        if len(key) > limit // 2:  # Beyond half of the limit, the app's author is warned.
            if len(key) > limit:
                remedy = KEY_REMEDY if limit else "a function takes none"
                text = self._with_remedy("the key is too long", remedy)
                return self.text(Status.BAD_REQUEST, text)
            route = self._app.commands.get(self._position[2])  # The id of the running message.
            at = route.method.function if route else actor.cls
            near_limit("bytes in a key", len(key), limit, KEY_REMEDY, at=at)
        try:
            decode_key(actor.key, key)
        except ValueError as error:
            return self.text(Status.BAD_REQUEST, describe_with_limit(error))
        if state.actors_count >= self._limits.actors_max:
            reason = self._with_remedy("there are too many actors", ACTORS_REMEDY)
            return self.text(Status.TOO_MANY_ACTORS, reason)
        return None

    def check_request(self, id: int, size: int) -> Answer | None:
        """Return the refusal of arguments of this size, if any. execution.c leaves all large
        arguments to Python."""
        if size > MESSAGE_BYTES_MAX and self._rules.messages_enlarged:
            limit = max(MESSAGE_BYTES_MAX, self._limits.message_bytes_max)
            if size > limit:
                return self.text(Status.BAD_REQUEST, arguments_too_large(size, limit))
        self.measure_request(id, size)
        return None

    def measure_request(self, id: int, size: int, limit: int = 0) -> None:
        """Warn if the arguments of this command or query have grown to half of their limit."""
        limit = limit or self._limits.message_bytes_max
        if size > limit // 2:
            method = (self._app.commands.get(id) or self._app.queries[id]).method.function
            near_size_limit("bytes in its arguments", size, limit, REQUEST_REMEDY, method)

    def checked_reply(self, id: int, reply_id: int, body: bytes) -> Answer:
        """The answer to the command with this id, which has taken effect."""
        if len(body) > (limit := self._limits.reply_bytes_max):
            problem = f"the reply has {len(body)} bytes"
            text = self._with_remedy(problem, REPLY_REMEDY)
            return Status.REPLY_TOO_LARGE, 0, text.encode()
        if len(body) > limit // 2:
            method = self._app.commands[id].method.function
            near_size_limit("bytes in a reply", len(body), limit, REPLY_REMEDY, method)
        return OK, reply_id, body

    def checked_answer(self, id: int, reply_id: int, body: bytes) -> Answer:
        """The answer to a query, unless it is too large. execution.c skips this for small ones."""
        if len(body) <= ANSWER_BYTES_MAX:
            if len(body) > ANSWER_BYTES_MAX // 2:
                method, remedy = self._app.queries[id].method, "return one page at a time"
                near_limit(
                    "bytes in an answer", len(body), ANSWER_BYTES_MAX, remedy, at=method.function
                )
            return OK, reply_id, body
        size = b"the answer has %d bytes" % len(body)
        name = self._app.queries[id].method.name
        remedy = f", and {ANSWER_BYTES_MAX} are allowed: let {name} return one page at a time"
        return Status.REPLY_TOO_LARGE, 0, size + remedy.encode()

    def wrong_reply(self, result: object) -> None:
        """Raise the error for a handler's invalid return value."""
        raise WrongReply(f"returned {type(result).__name__}, which it does not promise")
