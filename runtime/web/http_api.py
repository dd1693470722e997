"""Plain HTTP, for programs that have no WebSocket: commands, queries and events as JSON.

    POST /ask/OrderBook/BTC/Limit      the fields as JSON; the reply
    GET  /query/OrderBook/BTC/DepthOf  the fields as parameters; the answer
    GET  /events/OrderBook/BTC/Traded  server-sent events; without the key, those of all actors
    GET  /query/App/leaderboard        a function, which has no key

A command with an `Idempotency-Key` runs once: the cluster keeps the key, a fingerprint of the request
and the reply (actors/machine_state/receipts.py), so any web server may get the second attempt.
"""

import asyncio
import contextlib
import re
from collections.abc import Hashable
from hashlib import blake2b
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, NamedTuple, cast
from urllib.parse import unquote

import msgspec
from aiohttp import web
from attrs import define, field

from ...actors.codec.json_values import encode_json
from ...actors.errors import Rejected
from ...actors.limit_warnings import REQUEST_REMEDY
from ...actors.post import EncodedCommand
from ...actors.protocol.failure import describe_error
from ...actors.protocol.slot_layout import Status
from ...actors.schema.routes import Route
from ...actors.system_messages.web_requests import KEY_REUSED, Outcome, RunOnce
from ..client import tracing
from ..protocol import client_frames as frames
from ..protocol.client_frames import BEFORE_ALL, Position
from ..protocol.restore_point import last_shared_index
from .cluster_calls import (
    ANSWER_S_MAX,
    NO_ROOM,
    NoRoom,
    Response,
    TooLarge,
    TurnedAway,
    system_reply,
)
from .event_stream import Cursor
from .exposure import LOGIN_NEEDED, Unreadable
from .extreme_numbers import extreme_number
from .idempotency_keys import IdempotencyKeys
from .json_requests import (
    Problem,
    bad_request,
    fields_of_body,
    key_of,
    message_of_body,
    message_of_parameters,
    too_many,
)
from .logins import READ_ONLY, Login, LoginFailed, LoginRequest, LoginWatch
from .openapi import openapi
from .page_arguments import rejected
from .page_events import RUN_BYTES_MAX

if TYPE_CHECKING:
    from .process import WebServer

WAITING_MAX = 10_000
"""The most requests that may wait for the cluster."""
QUIET_S = 15.0
"""After this long without an event, a comment is sent so that proxies keep the connection open."""
OVERLOADED = (
    "The cluster is overloaded, and has not accepted this attempt. An earlier attempt may have been "
    "executed: try again later, with the same Idempotency-Key if there was one."
)
GAP = b"event: gap\ndata: null\n\n"

STATUSES: dict[int, HTTPStatus] = {
    Status.REJECTED: HTTPStatus.CONFLICT,
    Status.FORBIDDEN: HTTPStatus.FORBIDDEN,
    Status.BAD_REQUEST: HTTPStatus.BAD_REQUEST,
    Status.NO_SUCH_ACTOR: HTTPStatus.NOT_FOUND,
    Status.UNKNOWN_MESSAGE: HTTPStatus.NOT_FOUND,
    Status.ANSWER_FORGOTTEN: HTTPStatus.GONE,
    Status.TOO_MANY_SESSIONS: HTTPStatus.SERVICE_UNAVAILABLE,
    Status.TOO_MANY_ACTORS: HTTPStatus.SERVICE_UNAVAILABLE,
}
"""All others are the application's or the cluster's failure."""


class Client(NamedTuple):
    """The sender of a request."""

    token: str
    login: Login
    account: str
    """Whose limits it uses; empty if there are none."""


@define(eq=False)
class Wakeup:
    """What a stream of server-sent events waits for."""

    arrived: asyncio.Event = field(factory=asyncio.Event)
    is_progress_due: bool = False

    def report_progress(self) -> None:
        """Have the stream send its position as an id without data, if it has advanced."""
        self.is_progress_due = True
        self.arrived.set()


def login_request(request: web.Request) -> LoginRequest:
    """What a caller function may see of a request."""
    return LoginRequest(request.cookies, request.headers, request.remote or "")


class HttpApi:
    """The handlers. All raise Problem."""

    def __init__(self, server: "WebServer") -> None:
        self._server, self._keys = server, IdempotencyKeys(server.calls)
        self._document: tuple[object, bytes] = None, b""

    async def check_user(self, request: web.Request) -> None:
        """Refuse guests, and clients that are not admitted."""
        if (await self._client(request)).login.guest is not None:
            raise _unauthorized()

    def describe(self) -> web.Response:
        """The OpenAPI document."""
        exposure = self._server.exposure
        if self._document[0] is not exposure:
            self._document = exposure, encode_json(openapi(exposure, self._server.config))
        return web.json_response(body=self._document[1])

    async def _client(self, request: web.Request) -> Client:
        """Check the token and the caller's rate."""
        header = request.headers.get("Authorization", "")
        scheme, _, rest = header.partition(" ")
        token = rest.strip() if scheme.lower() == "bearer" else header
        try:
            login = await self._server.logins.check(token, login_request(request))
        except LoginFailed as failed:
            raise _busy(str(failed)) from None
        if login is None:
            raise _unauthorized()
        now_s, account = asyncio.get_running_loop().time(), login.account(request.remote or "")
        if account and not self._server.quotas.of(account).requests.take(now_s):
            rate = self._server.limits.requests_per_s_max
            raise too_many(f"A caller may send {rate} requests a second.", 1)
        return Client(token, login, account)

    async def _wait_for_cluster(self) -> None:
        if self._server.caught_up.is_set():
            return
        try:
            async with asyncio.timeout(ANSWER_S_MAX):
                await self._server.caught_up.wait()
        except TimeoutError:
            raise _busy(
                f"There is no connection to the cluster: {self._server.link.disconnect_reason}."
            ) from None

    # Commands and queries

    def sender(self, address: str | None, credentials: bytes) -> Hashable:
        """Stands for a user whose login is not checked yet. Behind a proxy, all have one address."""
        return (address, credentials) if self._server.config.caller_of else address

    async def call(self, request: web.Request, verb: str, names: list[str]) -> web.Response:
        """A command if the verb is "ask", else a query."""
        server = self._server
        if (request.content_length or 0) > server.limits.body_bytes_max:
            problem = f"A request has at most {server.limits.body_bytes_max} bytes"
            raise _too_large(f"{problem}: {REQUEST_REMEDY}.")
        try:
            client = await self._client(request)
        finally:
            server.overload.http.arrive(self.sender(request.remote, _credentials(request)))
        if verb == "ask" and not client.login.may_write:
            raise Problem(HTTPStatus.FORBIDDEN, "Forbidden", READ_ONLY)
        user = client.account or request.remote
        if server.overload.turns_away(user):
            return overloaded()
        body = await request.read() or b"{}"
        await self._wait_for_cluster()
        waiting = len(server.calls) + server.overload.http.waiting
        if waiting >= WAITING_MAX or not server.writable.is_set():
            raise _busy("Too many requests are waiting.")
        exposure = server.exposure
        route, key = self._target(client, verb, names)
        try:
            async with asyncio.timeout(ANSWER_S_MAX):
                async with server.overload.turn_of(user):
                    if server.exposure is not exposure:  # A release came while it waited.
                        route, key = self._target(client, verb, names)
                    index, outcome = await self._execute(client, route, key, request, body)
                return await self._respond(index, outcome)
        except Rejected as error:
            return await self._respond(0, rejected(error))
        except TooLarge as error:
            raise _too_large(str(error)) from None
        except TurnedAway:
            return overloaded()
        except NoRoom as error:
            # The replica's own reason has paths and sizes, which are not for the public.
            detail, headers = NO_ROOM, {"Retry-After": "10"}
            raise Problem(HTTPStatus.SERVICE_UNAVAILABLE, error.title, detail, headers) from None
        except TimeoutError:
            raise Problem(
                HTTPStatus.GATEWAY_TIMEOUT,
                "Unknown",
                "The cluster has not answered in time. A command may have been executed: "
                "retry with the same Idempotency-Key.",
            ) from None

    def _target(self, client: Client, verb: str, names: list[str]) -> tuple[Route, bytes]:
        """The route and the key that a path names in the current build."""
        route, exposure = self._route(verb, names), self._server.exposure
        if not client.login.caller and exposure.needs_login(route):
            reason = exposure.login_reason(route.message_id)
            raise Problem(HTTPStatus.FORBIDDEN, "Forbidden", reason)
        return route, b"" if route.actor.is_keyless else key_of(route.actor.key, names[1])

    async def _execute(
        self, client: Client, route: Route, key: bytes, request: web.Request, body: bytes
    ) -> tuple[int, Outcome]:
        name, attributes = route.message.__qualname__, tracing.rpc_attributes(route.message)
        attributes["http.request.method"] = request.method
        with tracing.current(name, "SERVER", attributes, request.headers):
            if request.method == "POST":
                idempotency_key = request.headers.get("Idempotency-Key", "")
                index, outcome = await self._ask(client, route, key, body, idempotency_key)
            else:
                index, outcome = await self._query(client, route, key, request)
            if outcome.status not in (Status.OK, Status.REJECTED, KEY_REUSED):
                tracing.note_failure(Status(outcome.status).name)
        return index, outcome

    def _route(self, verb: str, names: list[str]) -> Route:
        exposure = self._server.exposure
        actor, message = unquote(names[0]), unquote(names[-1])
        route = exposure.routes.get((actor, message))
        listed = exposure.commands if verb == "ask" else exposure.queries
        if (
            route is None
            or route.message_id not in listed
            or len(names) != 3 - route.actor.is_keyless
        ):
            what = "command" if verb == "ask" else "query"
            detail = f"{actor} has no {what} {message}: see /openapi.json."
            if len(names) == 1:
                detail = f"Use /{verb}/ACTOR/KEY/NAME, or /{verb}/App/{message} for a function."
            raise Problem(HTTPStatus.NOT_FOUND, "NoSuchMessage", detail)
        return route

    def _encoded(self, route: Route, key: bytes, message: object) -> EncodedCommand:
        if reason := extreme_number(message):
            raise bad_request(reason)
        try:
            id, body = self._server.exposure.app.encode(message)
        except (OverflowError, UnicodeError, RecursionError) as error:
            raise bad_request(str(error)) from None
        key_type = cast(Any, route.actor.key.__name__)
        return EncodedCommand(key_type, key, id, route.versions.current, body)

    async def _query(
        self, client: Client, route: Route, key: bytes, request: web.Request
    ) -> tuple[int, Outcome]:
        message = message_of_parameters(route.message, request.query.items())
        command, caller = self._encoded(route, key, message), client.login.caller.encode()
        arguments = command.message_id, command.version, key, command.body
        answer = await self._server.calls.query(*arguments, caller)
        if client.account:
            quota = self._server.quotas.of(client.account)
            quota.charge_answer(len(answer.body), asyncio.get_running_loop().time())
        return _outcome(answer)

    async def _ask(
        self, client: Client, route: Route, key: bytes, body: bytes, idempotency_key: str
    ) -> tuple[int, Outcome]:
        server, caller = self._server, client.login.caller.encode()
        try:
            message, fields = message_of_body(route.message, body)
            command = self._encoded(route, key, message)
        except (Problem, Rejected):
            # An earlier attempt may have been valid, at another time or under another build.
            if idempotency_key:
                empty = EncodedCommand(cast(Any, route.actor.key.__name__), key, 0, 0, b"")
                once = self._once(client, route, empty, fields_of_body(body), idempotency_key)
                reply = await self._keys.recall(once, caller)
                if reply and (outcome := system_reply(RunOnce, reply)):
                    return reply.index, outcome
            raise
        once = (
            self._once(client, route, command, fields, idempotency_key) if idempotency_key else None
        )
        # A retry gets its stored reply, even if the first attempt has used up the quota.
        if (
            client.account
            and await self._has_too_many_actors(client, route, key)
            and not (once and await self._keys.may_be_used(once.key))
        ):
            raise too_many("This caller has created too many actors.", 60)
        plain = command.message_id, command.version, key, command.body, caller
        if once is None:
            return _outcome(await server.calls.command(*plain, may_fail=True))
        reply = await self._keys.run_once(once, caller)
        if reply is None:
            raise too_many("This caller has used too many idempotency keys within an hour.", 60)
        if reply.status in (Status.UNKNOWN_MESSAGE, Status.FORBIDDEN):
            # Before cluster version 6, a key is a session with one request.
            return _outcome(await server.calls.command(*plain, session=once.key))
        outcome = system_reply(RunOnce, reply)
        tracing.note_reply(reply)
        return _outcome(reply) if outcome is None else (reply.index, outcome)

    def _once(
        self,
        client: Client,
        route: Route,
        command: EncodedCommand,
        fields: object,
        idempotency_key: str,
    ) -> RunOnce:
        """The fingerprint is of the fields as they were sent, since a default may be random."""
        server, name, guest = self._server, client.login.caller, client.login.guest
        account = b"" if guest is None else _digest(client.account.encode(errors="surrogatepass"))
        # A guest's address may change between two attempts, so only a group has its own key space.
        space = account if guest is not None and guest.group else name.encode()
        digest = _digest(idempotency_key.encode(errors="surrogateescape") + b"\0" + space)
        # Those who share a key space differ in the fingerprint, so that none gets another's reply.
        sender = client.token if server.config.has_tokens and not name else ""
        if account and not space:
            sender = _digest(account + client.token.encode(errors="surrogatepass")).hex()
        request = route.actor.id, command.key, route.message_id, fields, sender
        fingerprint = _digest(msgspec.json.encode(request, order="sorted"))
        limits = server.limits
        keys_max = limits.caller_keys_max if client.account else limits.anonymous_keys_max
        return RunOnce(digest, fingerprint, keys_max, command, with_details=True, guest=account)

    async def _has_too_many_actors(self, client: Client, route: Route, key: bytes) -> bool:
        actors, quota = self._server.actor_quota, self._server.quotas.of(client.account)
        if actors.is_overdrawn(quota, route):
            return True
        unknown = actors.unknown([(route, key)])
        return bool(unknown and await actors.charge(quota, client.login.caller, unknown))

    async def _respond(self, index: int, outcome: Outcome) -> web.Response:
        server, status = self._server, outcome.status
        if status == KEY_REUSED:
            detail = "This Idempotency-Key was used for another request: choose a new one."
            raise Problem(HTTPStatus.UNPROCESSABLE_ENTITY, "IdempotencyKeyReused", detail)
        if status != Status.OK:
            title = Status(status).name.title().replace("_", "")
            detail = server.reason(status, outcome.body).decode(errors="replace")
            problem = Problem(STATUSES.get(status, HTTPStatus.INTERNAL_SERVER_ERROR), title, detail)
            if rejection := server.exposure.rejection(status, outcome.body):
                fields = server.exposure.json_of_rejection(*rejection)
                problem.members["rejection"] = {"name": rejection[0], "fields": fields}
            raise problem
        reply = outcome.message_id, outcome.version, outcome.body
        try:
            try:
                text = server.exposure.json_of(*reply)
            except Unreadable:
                await server.check_build(index)
                text = server.exposure.json_of(*reply)
            return web.json_response(body=text)
        except Unreadable as error:
            server.may_skip(index, error)
            detail = "The request was executed, but the web server cannot decode the reply."
            raise Problem(HTTPStatus.BAD_GATEWAY, "Unreadable", detail) from None

    # Events

    async def events(self, request: web.Request, names: list[str]) -> web.StreamResponse:
        """Server-sent events, from now on or after the last one that the client has."""
        server = self._server
        token, login, account = await self._client(request)
        await self._wait_for_cluster()
        cursor, after, has_gap = self._cursor(request, names, login.caller.encode())
        headers = {"Content-Type": "text/event-stream", "X-Accel-Buffering": "no"}
        response = web.StreamResponse(headers=headers)
        if request.method == "HEAD":
            return response
        quota = server.quotas.connect(account)
        if quota is None:
            raise too_many("This caller has too many connections.", 5)
        with contextlib.suppress(TimeoutError, ConnectionError), contextlib.ExitStack() as cleanup:
            cleanup.callback(server.quotas.disconnect, account, quota)
            async with asyncio.timeout(None) as streaming:

                def end(_why: str = "") -> None:
                    if not streaming.expired():
                        streaming.reschedule(0)

                watch = LoginWatch(server.logins, token, login_request(request), login, end)
                watch.start()
                cleanup.callback(watch.stop)
                wakeup = Wakeup()
                server.streams[end] = wakeup.report_progress
                cleanup.callback(server.streams.pop, end)
                await response.prepare(request)
                await self._stream(response, cursor, wakeup, after, has_gap)
        if request.transport is not None and request.transport.get_write_buffer_size():
            request.transport.abort()  # The client does not read.
        return response

    def _cursor(
        self, request: web.Request, names: list[str], caller: bytes
    ) -> tuple[Cursor, Position, bool]:
        server = self._server
        actor, event = unquote(names[0]), unquote(names[-1])
        if len(names) not in (2, 3) or (actor, event) not in server.exposure.events:
            detail = f"{actor} has no event {event}: see /openapi.json."
            raise Problem(HTTPStatus.NOT_FOUND, "NoSuchMessage", detail)
        actor_type, id = server.exposure.events[actor, event]
        if not caller and server.exposure.events_need_login(actor_type):
            raise Problem(HTTPStatus.FORBIDDEN, "Forbidden", LOGIN_NEEDED)
        kind = server.exposure.app.actor_types[actor_type].key
        key = key_of(kind, names[1]) if len(names) == 3 else None
        stream = server.feed.streams[actor_type]
        after, has_gap = _resumption(request.headers.get("Last-Event-ID", ""), server.cluster)
        after = after or stream.position
        return Cursor.after(stream, (id, key), after, caller), after, has_gap

    async def _stream(
        self,
        response: web.StreamResponse,
        cursor: Cursor,
        wakeup: Wakeup,
        after: Position,
        has_gap: bool,
    ) -> None:
        arrived = wakeup.arrived
        cursor.watch(arrived.set)
        try:
            # The browser remembers an id without data, so it resumes here even before any event.
            text = b": connected\n" + self._id(after) + (GAP if has_gap else b"\n")
            while True:
                arrived.clear()
                if cursor.skip_gap():
                    text += self._id(cursor.stream.floor) + GAP
                text += self._texts(cursor.read(RUN_BYTES_MAX)[0])
                if wakeup.is_progress_due and (position := cursor.new_position()):
                    text += self._id(position) + b"\n"
                wakeup.is_progress_due = False
                if text:
                    await asyncio.wait_for(response.write(text), self._server.limits.slow_s_max)
                    text = b""
                elif cursor.has_more:
                    await asyncio.sleep(0)
                else:
                    try:
                        await asyncio.wait_for(arrived.wait(), QUIET_S)
                    except TimeoutError:
                        text = b":\n\n"
        finally:
            cursor.close()

    def _id(self, position: Position) -> bytes:
        return b"id: %s:%d.%d.%d\n" % (self._server.cluster[:8].encode(), *position)

    def _texts(self, run: bytes) -> bytes:
        exposure, chunks = self._server.exposure, list[bytes]()
        for event in frames.Decoder().receive(run):
            assert isinstance(event, frames.EventFrame)
            key = exposure.app.decode_key(event.actor_type, event.key)
            try:
                message = exposure.json_of(event.message_id, event.version, event.body)
            except Unreadable as error:
                self._server.warn(
                    f"An event {error} of entry {event.position[0]} does not fit its class, so "
                    f"server-sent events have a gap there: {describe_error(error.__cause__ or error)}"
                )
                chunks.append(self._id(event.position) + GAP)
                continue
            data = b'{"key":%s,"event":%s}' % (encode_json(key), message)
            chunks.append(self._id(event.position) + b"data: %s\n\n" % data)
        return b"".join(chunks)


def _outcome(response: Response) -> tuple[int, Outcome]:
    tracing.note_reply(response)
    outcome = Outcome(response.status, response.message_id, response.version, response.body)
    return response.index, outcome


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=16).digest()


def _unauthorized() -> Problem:
    detail, headers = "Send Authorization: Bearer TOKEN.", {"WWW-Authenticate": "Bearer"}
    return Problem(HTTPStatus.UNAUTHORIZED, "Unauthorized", detail, headers)


def _credentials(request: web.Request) -> bytes:
    """The same as shedding.py has read."""
    header = request.headers.get("Authorization", request.headers.get("Cookie", ""))
    return header.encode(errors="surrogateescape").strip().lower()


def _busy(detail: str) -> Problem:
    return Problem(HTTPStatus.SERVICE_UNAVAILABLE, "Busy", detail, {"Retry-After": "1"})


def overloaded() -> web.Response:
    """The response to a request that is turned away."""
    status, headers = HTTPStatus.SERVICE_UNAVAILABLE, {"Retry-After": "1"}
    return Problem(status, "Overloaded", OVERLOADED, headers).response()


def _too_large(detail: str) -> Problem:
    return Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "TooLarge", detail)


def _resumption(last_id: str, cluster: str) -> tuple[Position | None, bool]:
    """After which position to continue, where None means from now on, and whether that is a gap.
    Another cluster's id counts only as far as the two logs are the same."""
    prefix, _, numbers = last_id.partition(":")
    try:
        index, ordinal, number = map(int, numbers.split("."))
    except ValueError:
        return None, bool(last_id)
    shared = index if prefix == cluster[:8] else 0
    if prefix != cluster[:8] and re.fullmatch("[0-9a-f]{8}", prefix):
        shared = last_shared_index(bytes.fromhex(cluster), bytes.fromhex(prefix))
    if index > shared:
        return (shared, frames.END_OF_INDEX, frames.END_OF_INDEX) if shared else BEFORE_ALL, True
    return (index, ordinal, number), False
