"""Plain HTTP, for programs that have no WebSocket: commands, queries and events as JSON.

    POST /ask/OrderBook/BTC/Limit      the fields as JSON; the reply
    GET  /query/OrderBook/BTC/DepthOf  the fields as parameters; the answer
    GET  /events/OrderBook/BTC/Traded  server-sent events; without the key, those of all actors
    GET  /query/App/leaderboard        a function, which has no key

A command with an `Idempotency-Key` runs once: the cluster keeps the key, a fingerprint of the request
and the reply (actors/machine_state/receipts.py), so any web server may get the second attempt.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from functools import cached_property, partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, TypeVar, cast
from urllib.parse import parse_qsl, unquote

import msgspec
from attrs import define, field
from multidict import CIMultiDictProxy

from ...actors.app import App
from ...actors.codec.json_values import encode_json
from ...actors.errors import Rejected
from ...actors.limits import MESSAGE_BYTES_MAX
from ...actors.message_sizes import arguments_too_large
from ...actors.post import EncodedCommand
from ...actors.protocol.slot_layout import Status
from ...actors.schema.routes import Route
from ...actors.system_messages.web_requests import KEY_REUSED, NO_KEYS_LEFT, Outcome, RunOnce
from ..client import tracing
from ..protocol import client_frames as frames
from .cluster_calls import (
    ANSWER_S_MAX,
    NO_ROOM,
    NoRoom,
    TooLarge,
    TurnedAway,
    system_reply,
)
from .dense_bodies import is_dense, is_dense_query
from .exposure import Unreadable
from .extreme_numbers import extreme_number, may_be_extreme
from .http_messages import JSON, Problem, Request, Response, bad_request, busy, too_large, too_many
from .idempotency_keys import IdempotencyKeys
from .json_requests import (
    body_of,
    fields_of_body,
    key_of,
    message_of_body,
    message_of_parameters,
    refused,
)
from .logins import LoginFailed, LoginRequest
from .openapi import openapi
from .page_arguments import rejected
from .principal import Principal, digest
from .quotas import BYTES_PER_REQUEST
from .time_limit import TimeLimit
from .user_reserve import NO_ROOM_FOR_GUESTS

if TYPE_CHECKING:
    from .process import WebServer

T = TypeVar("T")
WAITING_MAX = 10_000
"""The most requests that may wait for the cluster."""
OVERLOADED = Problem(
    HTTPStatus.SERVICE_UNAVAILABLE,
    "Overloaded",
    "The cluster is overloaded, and has not accepted this attempt. An earlier attempt may have been "
    "executed: try again later, with the same Idempotency-Key if there was one.",
    {"Retry-After": "1"},
).response()
NO_LONGER_EXPOSED = (
    b"A command has run with this Idempotency-Key, but the app does not expose this path now."
)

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


@define
class Client:
    """The sender of a request."""

    token: str = field(repr=False)
    request: LoginRequest
    principal: Principal
    account: str
    """Whose limits it uses; empty if there are none."""
    user: str
    """Whose turns it takes under overload."""
    has_turn: bool = False
    stamp: int = 0
    """From the policy that has admitted the request."""


@define
class Body:
    """The JSON of a command."""

    text: bytes = field(repr=False)
    size_bytes: int
    """With its compressed form, which stays in memory too."""
    is_dense: bool


def login_request(request: Request) -> LoginRequest:
    """What a caller function may see of a request."""
    return LoginRequest(request.cookies, CIMultiDictProxy(request.headers), request.remote)


class HttpApi:
    """The handlers. All raise Problem."""

    def __init__(self, server: "WebServer") -> None:
        self._server, self._keys = server, IdempotencyKeys(server.calls)
        self._document: tuple[object, bytes] = None, b""

    @cached_property
    def _clock(self) -> Callable[[], float]:
        """Under Python 3.11, each `get_running_loop` makes a system call."""
        return asyncio.get_running_loop().time

    @cached_property
    def _time_limit(self) -> TimeLimit:
        return TimeLimit(ANSWER_S_MAX)

    def abandon_requests(self) -> None:
        """Time out all requests that wait, whether or not they have been sent. In another cluster,
        their keys may refer to different actors."""
        self._time_limit.expire_all()

    async def check_user(self, request: Request) -> None:
        """Refuse guests, and clients that are not admitted."""
        if (await self._client(request)).principal.guest is not None:
            raise _unauthorized()

    def describe(self) -> Response:
        """The OpenAPI document."""
        exposure = self._server.exposure
        if self._document[0] is not exposure:
            self._document = exposure, encode_json(openapi(exposure, self._server.config))
        return Response(HTTPStatus.OK, self._document[1], JSON)

    async def _client(self, request: Request) -> Client:
        """Check the token and the caller's rate."""
        header = request.headers.get("Authorization", "")
        scheme, _, rest = header.partition(" ")
        token = rest.strip() if scheme.lower() == "bearer" else header
        login = login_request(request)
        try:
            principal = await self._server.logins.check(token, login)
        except LoginFailed as failed:
            raise busy(str(failed)) from None
        if principal is None:
            raise _unauthorized()
        now_s, account = self._clock(), principal.account(request.remote)
        if account and not self._server.quotas.of(account).requests.take(now_s):
            rate = self._server.limits.requests_per_s_max
            raise too_many(f"A caller may send {rate} requests a second.", 1)
        return Client(token, login, principal, account, account or request.remote)

    async def _wait_for_cluster(self) -> None:
        try:
            with self._time_limit:
                await self._server.caught_up.wait()
        except TimeoutError:
            raise busy(
                f"There is no connection to the cluster: {self._server.link.disconnect_reason}."
            ) from None

    # Commands and queries

    def sender(self, request: Request) -> Hashable:
        """Stands for a user whose login is not checked yet. Many may have one address."""
        if self._server.config.caller_of is None:
            return request.remote
        return request.remote, request.headers.get("Authorization") or request.headers.get("Cookie")

    async def call(self, request: Request, verb: str, names: list[str]) -> Response:
        """A command if the verb is "ask", else a query."""
        server, overload = self._server, self._server.overload
        try:
            client = await self._client(request)
        finally:
            if overload.http.is_limited:
                overload.http.arrive(self.sender(request))
        if overload.http.is_limited and overload.turns_away(client.user):
            return OVERLOADED
        if not server.caught_up.is_set():
            await self._wait_for_cluster()
        waiting = len(server.calls) + overload.http.waiting + server.dense_bodies.http_count
        if waiting >= WAITING_MAX or not server.writable.is_set():
            raise busy("Too many requests are waiting.")
        if overload.http.is_limited and not _idempotency_key(request):
            self._target(client, verb, names)  # A refusal need not wait for its turn.
        try:
            with self._time_limit:
                await overload.wait_for_turn(client.user)
                client.has_turn = True
                try:
                    index, outcome = await self._execute(client, request, verb, names)
                except BaseException:
                    self._end_turn(client, is_answered=False)
                    raise
                self._end_turn(client, is_answered=True)
                return await self._respond(index, outcome)
        except Rejected as error:
            return await self._respond(0, rejected(error))
        except TooLarge as error:
            raise too_large(str(error)) from None
        except TurnedAway:
            return OVERLOADED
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

    def _end_turn(self, client: Client, *, is_answered: bool) -> None:
        if client.has_turn:
            client.has_turn = False
            self._server.overload.end_turn(is_answered=is_answered)

    async def _in_thread(self, client: Client, read: Callable[[], T], size_bytes: int) -> T:
        """Read a dense request. That is no wait for the cluster, so it gives up its turn, and takes
        a new one if it succeeds. The policy may change meanwhile. Raises TurnedAway."""
        server = self._server
        self._end_turn(client, is_answered=False)
        with server.dense_bodies.http_place(client.principal, size_bytes):
            result = await server.dense_bodies.read(read, client.principal.caller)
            await server.overload.wait_for_turn(client.user)
        client.has_turn = True
        return result

    def _target(self, client: Client, verb: str, names: list[str]) -> tuple[Route, bytes]:
        """The route and the key that a path names in the current build."""
        route = self._route(verb, names)
        self._check_policy(client, route, is_command=verb == "ask")
        return route, _key_in(names, route)

    def _check_policy(self, client: Client, route: Route, *, is_command: bool) -> None:
        policy = self._server.policy
        if refusal := policy.check_call(client.principal, route.message_id, is_command=is_command):
            raise refused(refusal)
        client.stamp = policy.stamps[route.message_id]
        is_leaving = route.message_id in policy.leaving
        if is_command and not self._server.admit_command(client.principal, is_leaving=is_leaving):
            raise too_many(NO_ROOM_FOR_GUESTS, 10)

    async def _recall(
        self, client: Client, request: Request, names: list[str]
    ) -> tuple[int, Outcome] | None:
        """The outcome of a command that is refused now, if an earlier attempt has run."""
        idempotency_key = _idempotency_key(request)
        if not idempotency_key:
            return None
        try:
            route = self._route("ask", names)
        except Problem:
            if not await self._has_used(client.principal, idempotency_key):
                return None
            return 0, Outcome(Status.ANSWER_FORGOTTEN, 0, 0, NO_LONGER_EXPOSED)
        body = self._charged_body(client, request)
        return await self._stored_outcome(
            client, route, _key_in(names, route), body, idempotency_key
        )

    async def _has_used(self, principal: Principal, idempotency_key: str) -> bool:
        """Whether a command of this principal has run with the key. A lookup alone would also find
        a session to which a guest has given that id."""
        key = _stored_key(principal, idempotency_key)
        probe = RunOnce(key, digest(b""), 0, EncodedCommand("bytes", b"", 0, 0, b""))
        reply = await self._keys.recall(probe, principal.caller.encode())
        outcome = system_reply(RunOnce, reply) if reply else None
        return outcome is not None and outcome.status != NO_KEYS_LEFT

    async def _stored_outcome(
        self, client: Client, route: Route, key: bytes, body: Body, idempotency_key: str
    ) -> tuple[int, Outcome] | None:
        def read() -> RunOnce:
            empty = EncodedCommand(cast(Any, route.actor.key.__name__), key, 0, 0, b"")
            return self._once(client, route, empty, fields_of_body(body.text), idempotency_key)

        if not body.is_dense:
            once = read()
        elif await self._keys.may_be_used(_stored_key(client.principal, idempotency_key)):
            once = await self._in_thread(client, read, body.size_bytes)
        else:
            return None
        reply = await self._keys.recall(once, client.principal.caller.encode())
        if reply and (outcome := system_reply(RunOnce, reply)):
            return reply.index, outcome
        return None

    async def _execute(
        self, client: Client, request: Request, verb: str, names: list[str]
    ) -> tuple[int, Outcome]:
        """Judge a request by the policy that is in force when its turn has come, and pass it on."""
        try:
            route, key = self._target(client, verb, names)
        except Problem:
            if stored := await self._recall(client, request, names):
                return stored
            raise
        send = self._ask if verb == "ask" else self._query
        sending = send(client, route, key, request)
        return await (_traced(sending, route, request) if tracing.is_on() else sending)

    def _route(self, verb: str, names: list[str]) -> Route:
        exposure = self._server.exposure
        actor, message = exposure.current_names(unquote(names[0]), unquote(names[-1]))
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

    def _encoded(self, app: App, route: Route, key: bytes, message: object) -> EncodedCommand:
        if may_be_extreme(route.message) and (reason := extreme_number(message)):
            raise bad_request(reason)
        try:
            id, body = app.encode(message)
        except (OverflowError, UnicodeError, RecursionError) as error:
            raise bad_request(str(error)) from None
        # Before cluster version 13, it is the frame's lower limit that the error must name.
        if len(body) > MESSAGE_BYTES_MAX and self._server.calls.frame_bytes_max > MESSAGE_BYTES_MAX:
            raise TooLarge(f"{arguments_too_large(len(body)).capitalize()}.")
        key_type = cast(Any, route.actor.key.__name__)
        return EncodedCommand(key_type, key, id, route.versions.current, body)

    async def _query(
        self, client: Client, route: Route, key: bytes, request: Request
    ) -> tuple[int, Outcome]:
        app, text = self._server.exposure.app, request.query_string
        if is_dense_query(text):
            read = partial(self._read_query, app, route, key, text)
            command = await self._in_thread(client, read, len(text) + len(request.body))
            self._check_policy(client, route, is_command=False)
        else:
            command = self._read_query(app, route, key, text)
        caller = client.principal.caller.encode()
        arguments = command.message_id, command.version, key, command.body
        answer = await self._server.calls.query(*arguments, caller, client.user, client.stamp)
        self._charge_bytes(client, len(answer.body))
        return _outcome(answer)

    def _read_query(self, app: App, route: Route, key: bytes, text: str) -> EncodedCommand:
        """The query in a query string. It may run in a thread."""
        parameters = parse_qsl(text, keep_blank_values=True) if text else ()
        return self._encoded(app, route, key, message_of_parameters(route.message, parameters))

    def _charged_body(self, client: Client, request: Request) -> Body:
        text = body_of(request, self._server.limits.body_bytes_max)
        self._charge_bytes(client, len(text))
        compressed_bytes = 0 if text is request.body else len(request.body)
        return Body(text, len(text) + compressed_bytes, is_dense(text))

    def _charge_bytes(self, client: Client, size: int) -> None:
        if size >= BYTES_PER_REQUEST and client.account:
            self._server.quotas.of(client.account).charge_bytes(size, self._clock())

    async def _ask(
        self, client: Client, route: Route, key: bytes, request: Request
    ) -> tuple[int, Outcome]:
        server, caller = self._server, client.principal.caller.encode()
        body = self._charged_body(client, request)
        idempotency_key = _idempotency_key(request)
        read = partial(self._read, server.exposure.app, client, route, key, body, idempotency_key)
        try:
            if body.is_dense:
                command, once = await self._in_thread(client, read, body.size_bytes)
                self._check_policy(client, route, is_command=True)
            else:
                command, once = read()
        except (Problem, Rejected) as error:
            # An earlier attempt may have been valid, at another time or under another build.
            if not idempotency_key:
                raise
            # These refer to the parsed values, which must not stay in memory during the wait.
            error.__traceback__ = error.__context__ = error.__cause__ = None
            if stored := await self._stored_outcome(client, route, key, body, idempotency_key):
                return stored
            raise
        # A retry gets its stored reply, even if the first attempt has used up the quota.
        if (
            client.account
            and await self._has_too_many_actors(client, route, key)
            and not (once and await self._keys.may_be_used(once.key))
        ):
            raise too_many("This caller has created too many actors.", 60)
        plain = command.message_id, command.version, key, command.body, caller
        if once is None:
            return _outcome(await server.calls.user_command(*plain, client.user, client.stamp))
        reply = await self._keys.run_once(once, caller, client.user)
        if reply is None:
            raise too_many("This caller has used too many idempotency keys within an hour.", 60)
        if reply.status in (Status.UNKNOWN_MESSAGE, Status.FORBIDDEN):
            # Before cluster version 6, a key is a session with one request.
            return _outcome(await server.calls.command(*plain, session=once.key))
        outcome = system_reply(RunOnce, reply)
        tracing.note_reply(reply)
        return _outcome(reply) if outcome is None else (reply.index, outcome)

    def _read(
        self, app: App, client: Client, route: Route, key: bytes, body: Body, idempotency_key: str
    ) -> tuple[EncodedCommand, RunOnce | None]:
        """The command in a body. It may run in a thread."""
        message, fields = message_of_body(route.message, body.text)
        command = self._encoded(app, route, key, message)
        if not idempotency_key:
            return command, None
        return command, self._once(client, route, command, fields, idempotency_key)

    def _once(
        self,
        client: Client,
        route: Route,
        command: EncodedCommand,
        fields: object,
        idempotency_key: str,
    ) -> RunOnce:
        """The fingerprint is of the fields as they were sent, since a default may be random."""
        server, name, guest = self._server, client.principal.caller, client.principal.guest
        account = b"" if guest is None else digest(client.account.encode(errors="surrogatepass"))
        # Those who share a key space differ in the fingerprint, so that none gets another's reply.
        sender = client.token if server.config.has_tokens and not name else ""
        if account and not client.principal.key_space:
            sender = digest(account + client.token.encode(errors="surrogatepass")).hex()
        request = route.actor.id, command.key, route.message_id, fields, sender
        fingerprint = digest(msgspec.json.encode(request, order="sorted"))
        limits = server.limits
        keys_max = limits.caller_keys_max if client.account else limits.anonymous_keys_max
        key = _stored_key(client.principal, idempotency_key)
        return RunOnce(
            key,
            fingerprint,
            keys_max,
            command,
            with_details=True,
            guest=account,
            stamp=client.stamp,
        )

    async def _has_too_many_actors(self, client: Client, route: Route, key: bytes) -> bool:
        actors, quota = self._server.actor_quota, self._server.quotas.of(client.account)
        if actors.is_overdrawn(quota, route):
            return True
        unknown = actors.unknown([(route, key)])
        return bool(unknown and await actors.charge(quota, client.principal.caller, unknown))

    async def _respond(self, index: int, outcome: Outcome) -> Response:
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
            return Response(HTTPStatus.OK, text, JSON)
        except Unreadable as error:
            server.may_skip(index, error)
            detail = "The request was executed, but the web server cannot decode the reply."
            raise Problem(HTTPStatus.BAD_GATEWAY, "Unreadable", detail) from None

    # Events

    async def stream_client(self, request: Request) -> Client:
        """The client that asks for server-sent events, once those can be served."""
        client = await self._client(request)
        while not self._server.caught_up.is_set():
            await self._wait_for_cluster()
            client = await self._client(request)  # The login may have ended meanwhile.
        return client


async def _traced(
    sending: Awaitable[tuple[int, Outcome]], route: Route, request: Request
) -> tuple[int, Outcome]:
    attributes = tracing.rpc_attributes(route.message)
    attributes["http.request.method"] = request.method
    with tracing.current(route.message.__qualname__, "SERVER", attributes, request.headers):
        index, outcome = await sending
        if outcome.status not in (Status.OK, Status.REJECTED, KEY_REUSED):
            tracing.note_failure(Status(outcome.status).name)
    return index, outcome


def _idempotency_key(request: Request) -> str:
    return request.headers.get("Idempotency-Key", "") if request.method == "POST" else ""


def _outcome(response: frames.Reply | frames.Answer) -> tuple[int, Outcome]:
    tracing.note_reply(response)
    outcome = Outcome(response.status, response.message_id, response.version, response.body)
    return response.index, outcome


def _key_in(names: list[str], route: Route) -> bytes:
    return b"" if route.actor.is_keyless else key_of(route.actor.key, names[1])


def _stored_key(principal: Principal, idempotency_key: str) -> bytes:
    return digest(idempotency_key.encode(errors="surrogateescape") + b"\0" + principal.key_space)


def _unauthorized() -> Problem:
    detail, headers = "Send Authorization: Bearer TOKEN.", {"WWW-Authenticate": "Bearer"}
    return Problem(HTTPStatus.UNAUTHORIZED, "Unauthorized", detail, headers)
