"""The web server's own requests to the cluster, and those of HTTP clients.

Each is sent again on every new connection, and after a refusal, until it is answered or its task is
cancelled; only an HTTP client's request fails if the cluster has no room or no time for it. A command
has a session of its own, so it is applied once; an HTTP client's is never resent once that session may
have expired. Nothing is ever sent that would make a replica close the shared connection.
"""

import asyncio
import secrets
import time
from collections.abc import Callable
from functools import cache
from typing import Any, TypeVar

import msgspec
from attrs import define, field

from ...actors.limit_warnings import REQUEST_REMEDY
from ...actors.message import Command, message_version
from ...actors.protocol.slot_layout import COMMAND, SlotType, Status
from ...actors.schema.routes import encode_body, reply_types
from ...actors.system_messages.system_requests import NO_KEY, SYSTEM
from ...actors.system_messages.web_requests import FindActor
from ..client.refusals import DISK_FULL, MEMORY_FULL, OVERLOADED, why
from ..protocol import client_frames as frames

R = TypeVar("R")
Response = frames.Reply | frames.Answer
RETRY_S = 0.25
"""The delay before a temporarily refused request is resent."""
ANSWER_S_MAX = 30.0
"""How long an HTTP request waits for the cluster."""
RESEND_S_MAX = 1_800.0
"""Half of a session's life. A request gets this old only if the machine was suspended, which stops
its timers."""
QUERY_SESSIONS = 64
NO_ROOM = "The cluster has no room, and has not accepted this command: try again later."


class TooLarge(Exception):
    """A request does not fit into a frame."""


class NoRoom(Exception):
    """A command was not executed, because the leader's memory or disk is full."""

    def __init__(self, refusal: frames.Refused) -> None:
        super().__init__(why(refusal))
        self.title = "MemoryFull" if refusal.reason == MEMORY_FULL else "DiskFull"


class TurnedAway(Exception):
    """This attempt was not executed, because the cluster is overloaded."""


@define(eq=False)
class Call:
    """A request without an answer."""

    frames: bytes
    answer: "asyncio.Future[Response]"
    stand_in: bytes = b""
    """The frames of an empty command with the same number, if it ends with NoRoom rather than
    waiting for room."""
    recallable: SlotType | None = None
    """The type of an HTTP client's request, until it has been recalled from the leader's queue."""
    retry: asyncio.TimerHandle | None = None
    sent_at_s: float = field(factory=lambda: time.time())
    was_resent: bool = False
    no_room: NoRoom | None = None
    """Set once `frames` are those of the stand-in."""


@define(eq=False)
class ClusterCalls:
    """All pending requests."""

    send: Callable[[bytes], None]
    frame_bytes_max: int = 1024
    """The smallest possible limit, until the cluster has reported its own."""
    may_recall: bool = field(default=False, init=False)
    """Whether the leader has reported a queue on this connection. Older replicas know no RECALL."""
    _own_session: bytes = field(factory=lambda: secrets.token_bytes(16), init=False)
    """For the web server's own queries, which must not wait behind those of its users."""
    _query_sessions: list[bytes] = field(
        factory=lambda: [secrets.token_bytes(16) for _ in range(QUERY_SESSIONS)], init=False
    )
    """Users' queries share these, since the gateway keeps a route for each session that it has seen.
    With only one, an overloaded leader would give all queries the share of a single command."""
    _calls: dict[tuple[bytes, int], Call] = field(factory=dict[tuple[bytes, int], Call], init=False)
    """By session and request number."""
    _last_number: int = field(default=0, init=False)

    def __len__(self) -> int:
        return len(self._calls)

    @property
    def key_bytes_max(self) -> int:
        """The longest key that the cluster accepts."""
        return min(frames.KEY_BYTES_MAX, self.frame_bytes_max // 4)

    async def query(
        self, id: int, version: int, key: bytes, body: bytes, caller: bytes
    ) -> Response:
        """The answer to a query. Raises TooLarge; and for one of the app's, TurnedAway."""
        self._check_size(key, len(body) + len(caller))
        self._last_number += 1
        number = self._last_number
        is_own = id == SYSTEM and version != message_version(FindActor)
        session = self._own_session if is_own else self._query_sessions[number % QUERY_SESSIONS]
        frame = frames.query(id, session, number, key, body, version, caller)
        recallable = None if id == SYSTEM else SlotType.QUERY
        return await self._call((session, number), frame, b"", recallable)

    async def command(
        self,
        id: int,
        version: int,
        key: bytes,
        body: bytes,
        caller: bytes,
        session: bytes = b"",
        *,
        may_fail: bool = False,
    ) -> Response:
        """The reply to a command. An explicit `session` stays open, and keeps that reply.
        Raises TooLarge; and if it `may_fail`, NoRoom, TurnedAway, or TimeoutError for an unknown
        outcome."""
        self._check_size(key, len(body))
        used = session or secrets.token_bytes(16)
        opening = frames.open_session(used, caller)
        sent = opening + frames.command(id, used, 1, 1, key, body, version)
        assert not (session and may_fail), "an earlier call may have run in that session"
        stand_in = opening + frames.command(SYSTEM, used, 1, 1, NO_KEY, b"") if may_fail else b""
        try:
            return await self._call(
                (used, 1), sent, stand_in, SlotType.COMMAND if may_fail else None
            )
        finally:
            if not session:
                self.send(frames.close_session(used))

    async def system_query(self, request: Command[R]) -> tuple[int, R | None]:
        """The index of the answer, and the answer; None from a cluster that does not offer it."""
        number = message_version(type(request))
        answer = await self.query(SYSTEM, number, NO_KEY, encode_body(request), b"")
        return answer.index, system_reply(type(request), answer)

    async def system_command(
        self, request: Command[Any], caller: bytes = b"", *, may_fail: bool = False
    ) -> Response:
        """The reply, for `system_reply`."""
        number, body = message_version(type(request)), encode_body(request)
        return await self.command(SYSTEM, number, NO_KEY, body, caller, may_fail=may_fail)

    def _check_size(self, key: bytes, body_bytes: int) -> None:
        if len(key) > self.key_bytes_max:
            raise TooLarge(f"The key has {len(key)} bytes; {self.key_bytes_max} are allowed.")
        size = COMMAND.size + len(key) + body_bytes
        if size > self.frame_bytes_max:
            problem = f"The request takes {size} bytes; {self.frame_bytes_max} are allowed"
            raise TooLarge(f"{problem}: {REQUEST_REMEDY}.")

    async def _call(
        self, name: tuple[bytes, int], sent: bytes, stand_in: bytes, recallable: SlotType | None
    ) -> Response:
        while (earlier := self._calls.get(name)) is not None:
            await asyncio.wait([earlier.answer])  # It has the same idempotency key.
            await asyncio.sleep(0)
        answer: asyncio.Future[Response] = asyncio.get_running_loop().create_future()
        call = self._calls[name] = Call(sent, answer, stand_in, recallable)
        self.send(sent)
        try:
            return await call.answer
        except asyncio.CancelledError:
            self._recall(name, call)  # Nobody waits for it any more.
            raise
        finally:
            del self._calls[name]
            if call.retry is not None:
                call.retry.cancel()

    def recall_older(self, age_s: float) -> None:
        """Have HTTP clients' requests of this age end with TurnedAway, if they still wait at the
        leader. One that was resent is left alone, since its earlier copy may have run."""
        before_s = time.time() - age_s
        for name, call in self._calls.items():
            if call.sent_at_s <= before_s and not call.was_resent:
                self._recall(name, call)

    def _recall(self, name: tuple[bytes, int], call: Call) -> None:
        if self.may_recall and call.recallable is not None:
            session, number = name
            self.send(frames.recall(call.recallable, session, number, number))
            call.recallable = None

    def send_all(self) -> None:
        """Resend all requests on a new connection."""
        self.may_recall = False
        for call in self._calls.values():
            self._send_again(call)

    def _send_again(self, call: Call) -> None:
        if call.retry is not None:
            call.retry.cancel()
            call.retry = None
        if call.answer.done():
            return
        if call.stand_in and time.time() - call.sent_at_s > RESEND_S_MAX:
            # Its frames would open the expired session again, and it could run twice.
            call.answer.set_exception(TimeoutError())
            return
        call.was_resent = True
        self.send(call.frames)

    def take(self, kind: int, frame: bytes) -> None:
        """Handle a REPLY, an ANSWER or a REFUSED. Number 0 is the opening of a command's session."""
        number = int.from_bytes(frame[24:32], "little")
        call = self._calls.get((frame[8:24], number or 1))
        if call is None or call.answer.done():
            return
        response = frames.decode(frame)
        if kind == SlotType.REFUSED:
            assert isinstance(response, frames.Refused)
            self._take_refused(call, response)
            return
        assert isinstance(response, Response)
        if call.no_room is not None and response.status == Status.UNKNOWN_MESSAGE:
            call.answer.set_exception(call.no_room)
        elif number or response.status:
            call.answer.set_result(response)

    def _take_refused(self, call: Call, refusal: frames.Refused) -> None:
        if refusal.reason == OVERLOADED and not call.was_resent:
            call.answer.set_exception(TurnedAway())
            return
        if call.stand_in and refusal.reason in (DISK_FULL, MEMORY_FULL) and refusal.request:
            if not call.was_resent:
                call.answer.set_exception(NoRoom(refusal))
                return
            # An earlier leader may have executed it. If so, the stand-in gets its reply.
            if refusal.reason == MEMORY_FULL:
                call.frames, call.no_room = call.stand_in, NoRoom(refusal)
        later = asyncio.get_running_loop().call_later
        call.retry = call.retry or later(RETRY_S, self._send_again, call)


def system_reply(request: type[Command[R]], response: Response) -> R | None:
    """The reply to a system request; None if it failed."""
    return _decoder(request)(response.body) if response.status == Status.OK else None


@cache
def _decoder(request: type) -> Callable[[bytes], Any]:
    reply: Any = reply_types(request)[0]
    return msgspec.msgpack.Decoder(reply).decode
