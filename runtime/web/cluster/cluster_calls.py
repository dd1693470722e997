"""The web server's own requests to the cluster, and the requests of HTTP clients.

Each is sent again on every new connection, and after a refusal, until it is answered or its task is
cancelled; only an HTTP client's request fails if the cluster has no room or no time for it. A
command has a session to itself, so it is applied only once. An HTTP client's command is never
resent after that session may have expired. Nothing is ever sent that would make a replica close the
shared connection.

An overloaded leader divides its time into equal shares. All requests of one HTTP user are in one
share, and all users together have at most SHARES shares.

A *session* is a numbered series of requests, by which the cluster recognizes a repeated command.
There are three kinds of call:

    query          uses one of a few fixed sessions, with a new number each time
    command        uses a session of its own with the number 1, and waits however long it takes
    user_command   borrows a session from the pool, and gives it back after a clean reply

Once a call has been resent, a refusal no longer proves that it did not run, since the earlier copy
may have. That is why `was_resent` decides how a call may fail.

`_call` registers and sends a call, and `take` handles what the cluster says about it. To *recall* a
request is to withdraw it from the queue of an overloaded leader. In the parameters, `id` and
`version` name the message, `key` is the actor's key, and `caller` is the name that guards see.
`user` only chooses the share. `stamp` tells a replica by which build's rules the web server has
admitted the request (actors/machine/withdrawn_methods.py).
"""

import asyncio
import secrets
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cache, cached_property
from typing import Any, TypeVar
from zlib import crc32

import msgspec
from attrs import define, field

from ....actors.checks.notices.limit_warnings import REQUEST_REMEDY
from ....actors.message import ID_MAX, Command, message_version
from ....actors.protocol.slot_layout import COMMAND, REPLY, SlotType, Status
from ....actors.schema.routes import encode_body, reply_types
from ....actors.system_messages.system_requests import NO_KEY, SYSTEM
from ....actors.system_messages.web_requests import FindActor
from ...client.refusals import DISK_FULL, MEMORY_FULL, OVERLOADED, why
from ...protocol import client_frames as frames
from .cluster_link import ANSWERS
from .session_pool import SESSION_BYTES, Session, SessionPool

R = TypeVar("R")
Response = frames.Reply | frames.Answer
RETRY_S = 0.25
"""The delay before a temporarily refused request is resent."""
ANSWER_S_MAX = 30.0
"""How long an HTTP request waits for the cluster."""
RESEND_S_MAX = 1_800.0
"""The age up to which a command is resent, which is half of a session's life. A request gets this
old only if the machine was suspended, which stops its timers."""
UNKNOWN_VERSION = 0xFFFF
SHARES = 8
SHARE_MARK, SHARE_BYTES = b"shr/", 8
"""Sessions belong to one share if their ids begin with SHARE_MARK and agree in SHARE_BYTES bytes
(fair_queue.h)."""
APPLIED = frozenset((Status.OK, Status.REJECTED))
"""After these replies, a session is certain to expect the next number."""
SESSION_LOST = frozenset((Status.SESSION_EXPIRED, Status.OUT_OF_ORDER))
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


class Call(msgspec.Struct, eq=False):
    """A request that awaits its answer."""

    number: int
    """The request's number in its session."""
    frames: bytes
    answer: asyncio.Future[Response]
    sent_at_s: float
    recallable: SlotType | None = None
    """The type of an HTTP client's request, until it has been recalled from the leader's queue."""
    session: Session | None = None
    """A command's session."""
    may_fail: bool = False
    """Whether this is a command that ends with NoRoom rather than waiting for room."""
    retry: asyncio.TimerHandle | None = None
    was_resent: bool = False
    no_room: NoRoom | None = None
    """Set once `frames` hold a *stand-in* for the command: an empty command with the same number
    (see `_take_refused`). This error is raised if the reply shows that the original never ran."""


@define(eq=False, slots=False)
class ClusterCalls:
    """All pending requests."""

    send: Callable[[bytes], None]
    frame_bytes_max: int = 1024
    """The smallest possible limit, until the cluster has reported its own."""
    may_recall: bool = field(default=False, init=False)
    """Whether the leader has reported a queue on this connection."""
    _own_session: bytes = field(factory=lambda: secrets.token_bytes(16), init=False)
    """The session for the web server's own queries, which must not wait behind its users'
    queries."""
    _query_sessions: list[bytes] = field(init=False)
    """The session for the queries of each share. The gateway keeps a route for each session that it
    has seen."""
    sessions: SessionPool = field(init=False)
    _calls: dict[tuple[bytes, int], Call] = field(factory=dict[tuple[bytes, int], Call], init=False)
    """The pending calls, by session and query number. A command is listed under 0, like its
    session's opening."""
    _last_number: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        random_bytes = SESSION_BYTES - len(SHARE_MARK)
        self._query_sessions = [
            SHARE_MARK + secrets.token_bytes(random_bytes) for _ in range(SHARES)
        ]
        self.sessions = SessionPool(self.send)

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def __len__(self) -> int:
        return len(self._calls)

    @property
    def key_bytes_max(self) -> int:
        """The longest key that the cluster accepts."""
        return min(frames.KEY_BYTES_MAX, self.frame_bytes_max // 4)

    async def query(
        self,
        id: int,
        version: int,
        key: bytes,
        body: bytes,
        caller: bytes,
        user: str = "",
        stamp: int = 0,
    ) -> Response:
        """Return the answer to a query, which counts toward this user's share of the leader's time.

        Raises TooLarge. A query of the app may also raise TurnedAway.
        """
        self._check_size(key, len(body) + len(caller))
        self._last_number += 1
        number = self._last_number
        if id != SYSTEM:
            session = self._query_session_of(user)
        elif version == message_version(FindActor):
            # In a system request, the version field says which request it is. This lookup is made
            # for users' commands, so it must not hold up the web server's own queries.
            session = self._query_sessions[number % SHARES]
        else:
            session = self._own_session
        frame = frames.query(id, session, number, key, body, version, caller, stamp)
        recallable = None if id == SYSTEM else SlotType.QUERY
        call = Call(number, frame, self._loop.create_future(), time.time(), recallable)
        return await self._call((session, number), call)

    async def wait_for_timers(self) -> None:
        """Return once the app's requests no longer wait for a backlog of timers.

        To find out, this sends a query that no handler can take.
        """
        while True:
            with suppress(TurnedAway):
                await self.query(ID_MAX, UNKNOWN_VERSION, NO_KEY, b"", b"")
                return

    def _query_session_of(self, user: str) -> bytes:
        return self._query_sessions[crc32(user.encode("utf-8", "surrogatepass")) % SHARES]

    async def command(
        self, id: int, version: int, key: bytes, body: bytes, caller: bytes, session: bytes = b""
    ) -> Response:
        """Send a command, and wait for its reply for as long as it takes. Raises TooLarge.

        If `session` is given, that session stays open, so the cluster keeps the reply.
        """
        self._check_size(key, len(body))
        call_session = Session(session or secrets.token_bytes(SESSION_BYTES), caller)
        while (earlier := self._calls.get((call_session.id, 0))) is not None:
            # Wait for the earlier command in this session, which has the same idempotency key.
            await asyncio.wait([earlier.answer])
            await asyncio.sleep(0)  # Let its task remove it from `_calls`.
        # It is the session's request number 1, and the only one that is unanswered.
        frame = frames.command(id, call_session.id, 1, 1, key, body, version)
        call = Call(1, frame, self._loop.create_future(), time.time(), session=call_session)
        try:
            return await self._call((call_session.id, 0), call)
        finally:
            if not session:
                self.sessions.close(call_session)

    async def user_command(
        self,
        id: int,
        version: int,
        key: bytes,
        body: bytes,
        caller: bytes,
        user: str,
        stamp: int = 0,
    ) -> Response:
        """The reply to an HTTP client's command, in this user's share. Raises TooLarge, NoRoom,
        TurnedAway, or TimeoutError for an unknown outcome."""
        self._check_size(key, len(body))
        session = self.sessions.take(caller, self._query_session_of(user)[:SHARE_BYTES])
        number = session.number
        # The stamp shares a field with the count of unanswered commands, which is 1.
        frame = frames.command(id, session.id, number, 1 | stamp, key, body, version)
        answer = self._loop.create_future()
        call = Call(number, frame, answer, time.time(), SlotType.COMMAND, session, may_fail=True)
        try:
            reply = await self._call((session.id, 0), call)
        except BaseException:
            self.sessions.close(session)
            raise
        # Reuse the session only if its next number is certain, and no second reply can follow.
        if reply.status in APPLIED and not call.was_resent:
            self.sessions.give_back(session)
            return reply
        self.sessions.close(session)
        if number == 1 or reply.status not in SESSION_LOST:
            return reply
        # The session has vanished since its last command, as after a restore. If an earlier copy
        # was sent, the outcome is unknown. Otherwise the command has not run, so try a new session.
        if call.was_resent:
            raise TimeoutError
        self.sessions.close_idle()
        return await self.user_command(id, version, key, body, caller, user, stamp)

    async def system_query(self, request: Command[R]) -> tuple[int, R | None]:
        """The index of the answer, and the answer; None from a cluster that does not offer it."""
        version = message_version(type(request))
        answer = await self.query(SYSTEM, version, NO_KEY, encode_body(request), b"")
        return answer.index, system_reply(type(request), answer)

    async def system_command(
        self, request: Command[Any], caller: bytes = b"", *, user: str | None = None
    ) -> Response:
        """Send a system command, and return its reply, which `system_reply` decodes. With a `user`,
        it may fail like `user_command`."""
        version, body = message_version(type(request)), encode_body(request)
        if user is None:
            return await self.command(SYSTEM, version, NO_KEY, body, caller)
        return await self.user_command(SYSTEM, version, NO_KEY, body, caller, user)

    def _check_size(self, key: bytes, body_bytes: int) -> None:
        if len(key) > self.key_bytes_max:
            raise TooLarge(f"The key has {len(key)} bytes; {self.key_bytes_max} are allowed.")
        size = COMMAND.size + len(key) + body_bytes
        if size > self.frame_bytes_max:
            problem = f"The request takes {size} bytes; {self.frame_bytes_max} are allowed"
            raise TooLarge(f"{problem}: {REQUEST_REMEDY}.")

    def _send(self, call: Call) -> None:
        """Send a call. A command's session is opened first, if it is new or the command is
        resent."""
        session = call.session
        if session is not None and (call.number == 1 or call.was_resent):
            self.send(frames.open_session(session.id, session.caller) + call.frames)
        else:
            self.send(call.frames)

    async def _call(self, name: tuple[bytes, int], call: Call) -> Response:
        """Send a call, and keep it in `_calls` under `name` until it ends."""
        self._calls[name] = call
        self._send(call)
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
        """Withdraw the HTTP clients' requests of this age from the leader's queue, so that they end
        with TurnedAway.

        A request that was resent is left alone, since its earlier copy may have run.
        """
        before_s = time.time() - age_s
        for name, call in self._calls.items():
            if call.sent_at_s <= before_s and not call.was_resent:
                self._recall(name, call)

    def _recall(self, name: tuple[bytes, int], call: Call) -> None:
        """Ask the leader to drop an HTTP client's request, in case it still waits in the leader's
        queue."""
        if self.may_recall and call.recallable is not None:
            session, _ = name
            self.send(frames.recall(call.recallable, session, call.number, call.number))
            call.recallable = None

    def send_all(self) -> None:
        """Resend all requests on a new connection."""
        self.may_recall = False
        self.sessions.close_idle()  # This may be another cluster.
        for call in self._calls.values():
            self._send_again(call)

    def _send_again(self, call: Call) -> None:
        if call.retry is not None:
            call.retry.cancel()
            call.retry = None
        if call.answer.done():
            return
        if call.may_fail and time.time() - call.sent_at_s > RESEND_S_MAX:
            # Resending would open the expired session again, and the command could run twice.
            call.answer.set_exception(TimeoutError())
            return
        call.was_resent = True
        self._send(call)

    def take(self, kind: int, frame: bytes) -> None:
        """Handle a REPLY, an ANSWER or a REFUSED. Number 0 is the opening of a command's session."""
        if kind in ANSWERS:
            self._take_response(frame)
        elif kind == SlotType.REFUSED:
            refusal = frames.decode(frame)
            assert isinstance(refusal, frames.Refused)
            if call := self._unanswered(refusal.session, refusal.request):
                self._take_refused(call, refusal)

    def _take_response(self, frame: bytes) -> None:
        _, _, id, session, number, index, ordinal, status, version = REPLY.unpack_from(frame)
        call = self._unanswered(session, number)
        if call is None:
            return
        cls = frames.Answer if call.session is None else frames.Reply
        response = cls(id, session, number, index, ordinal, status, frame[REPLY.size :], version)
        # UNKNOWN_MESSAGE is the reply to the stand-in itself, so the original command never ran.
        if call.no_room is not None and response.status == Status.UNKNOWN_MESSAGE:
            call.answer.set_exception(call.no_room)
        elif number or response.status:  # A successful opening of the session is not the answer.
            call.answer.set_result(response)

    def _unanswered(self, session: bytes, number: int) -> Call | None:
        """Return the pending call that a frame with this session and number is about, if any."""
        call = self._calls.get((session, 0)) or self._calls.get((session, number))
        if call is None or call.answer.done() or number not in (0, call.number):
            return None
        return call

    def _take_refused(self, call: Call, refusal: frames.Refused) -> None:
        """End a call that the cluster has refused, if it is known not to have run and may fail.
        Otherwise send it again later."""
        if refusal.reason == OVERLOADED and not call.was_resent:
            call.answer.set_exception(TurnedAway())
            return
        if call.may_fail and refusal.reason in (DISK_FULL, MEMORY_FULL) and refusal.request:
            if not call.was_resent:
                call.answer.set_exception(NoRoom(refusal))
                return
            # An earlier leader may have executed the command. So send an empty command with its
            # number, which gets the original's reply if there is one.
            if refusal.reason == MEMORY_FULL:
                call.frames = frames.command(SYSTEM, refusal.session, call.number, 1, NO_KEY, b"")
                call.no_room = NoRoom(refusal)
        if call.retry is None:
            call.retry = self._loop.call_later(RETRY_S, self._send_again, call)


def system_reply(request: type[Command[R]], response: Response) -> R | None:
    """The reply to a system request; None if it failed."""
    return _decoder(request)(response.body) if response.status == Status.OK else None


@cache
def _decoder(request: type) -> Callable[[bytes], Any]:
    reply: Any = reply_types(request)[0]
    return msgspec.msgpack.Decoder(reply).decode
