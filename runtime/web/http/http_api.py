"""Plain HTTP, for programs that have no WebSocket: commands, queries and events as JSON.

    POST /ask/OrderBook/BTC/Limit      the fields as JSON; the reply
    GET  /query/OrderBook/BTC/DepthOf  the fields as parameters; the answer
    GET  /events/OrderBook/BTC/Traded  server-sent events; without the key, those of all actors
    GET  /query/App/leaderboard        a function, which has no key

This file turns a request away before it costs anything, and makes the response. http_call.py has
the steps in between, and server_sent_events.py the streams.
"""

import asyncio
from collections.abc import Hashable
from functools import cached_property
from http import HTTPStatus

from ....actors.codec.json_values import encode_json
from ....actors.errors import Rejected
from ....actors.protocol.slot_layout import Status
from ....actors.system_messages.web_requests import KEY_REUSED, Outcome
from ..cluster.cluster_calls import ANSWER_S_MAX, NO_ROOM, NoRoom, TooLarge, TurnedAway
from ..cluster.cluster_link import ClusterLink
from ..messages.exposure import Unreadable
from ..messages.replies import Replies, lacks_verdict
from ..pages.page_arguments import rejected
from ..time_limit import TimeLimit
from ..wire.http_messages import (
    JSON,
    Problem,
    Request,
    Response,
    busy,
    no_cluster,
    too_large,
    unknown_outcome,
)
from .http_access import log_in, unauthorized
from .http_call import CallParts, HttpCall
from .openapi import openapi

WAITING_MAX = 10_000
"""The most requests that may wait for the cluster."""
KEY_MISSING = (
    "A browser may repeat a POST without telling the page, so its commands need a key: send the "
    "header Idempotency-Key, with a new value such as crypto.randomUUID() for each command."
)
OVERLOADED = Problem(
    HTTPStatus.SERVICE_UNAVAILABLE,
    "Overloaded",
    "The cluster is overloaded, and has not accepted this attempt. An earlier attempt may have been "
    "executed: try again later, with the same Idempotency-Key if there was one.",
    {"Retry-After": "1"},
).response()

STATUSES: dict[int, HTTPStatus] = {
    Status.REJECTED: HTTPStatus.CONFLICT,
    Status.FORBIDDEN: HTTPStatus.FORBIDDEN,
    Status.BAD_REQUEST: HTTPStatus.BAD_REQUEST,
    Status.NO_SUCH_ACTOR: HTTPStatus.NOT_FOUND,
    Status.UNKNOWN_MESSAGE: HTTPStatus.NOT_FOUND,
    Status.ANSWER_FORGOTTEN: HTTPStatus.GONE,
    Status.TOO_MANY_SESSIONS: HTTPStatus.SERVICE_UNAVAILABLE,
    Status.TOO_MANY_ACTORS: HTTPStatus.SERVICE_UNAVAILABLE,
    Status.FAILED: HTTPStatus.INTERNAL_SERVER_ERROR,
    Status.QUARANTINED: HTTPStatus.INTERNAL_SERVER_ERROR,
    Status.SKIPPED: HTTPStatus.INTERNAL_SERVER_ERROR,
    Status.WINDOW_EXCEEDED: HTTPStatus.INTERNAL_SERVER_ERROR,
    Status.REPLY_TOO_LARGE: HTTPStatus.BAD_GATEWAY,
}
"""The HTTP status for each failure after which nothing has run. After any other failure, such as
the loss of its session, a command may have run."""


class HttpApi:
    """The handlers. All raise Problem."""

    def __init__(
        self, parts: CallParts, link: ClusterLink, replies: Replies, writable: asyncio.Event
    ) -> None:
        self._parts, self._link, self._replies, self._writable = parts, link, replies, writable
        self._gate, self._overload = parts.gate, parts.overload
        self._document: tuple[object, bytes] = None, b""
        """The exposure (one build's messages) that was last described, and its OpenAPI document."""

    @cached_property
    def _time_limit(self) -> TimeLimit:
        return TimeLimit(ANSWER_S_MAX)

    def abandon_requests(self) -> None:
        """Time out all requests that wait, whether or not they have been sent. In another cluster,
        their keys may refer to different actors."""
        self._time_limit.expire_all()

    async def check_user(self, request: Request) -> None:
        """Refuse guests, and clients that are not admitted."""
        if (await log_in(self._gate, request)).principal.guest is not None:
            raise unauthorized()

    def describe(self) -> Response:
        """The OpenAPI document."""
        exposure = self._gate.exposure
        described, document = self._document
        if described is not exposure:
            document = encode_json(openapi(exposure, self._parts.config))
            self._document = exposure, document
        return Response(HTTPStatus.OK, document, JSON)

    def sender(self, request: Request) -> Hashable:
        """Return a value that stands for the user before the login is checked.

        It includes the credentials, since many users may share one address.
        """
        if self._parts.config.caller_of is None:
            return request.remote
        return request.remote, request.headers.get("Authorization") or request.header_list("Cookie")

    async def call(self, request: Request, verb: str, names: list[str]) -> Response:
        """A command if the verb is "ask", else a query.

        After the login, the request is refused if the server is overloaded, or if it is a browser's
        command without an idempotency key. It then waits for a connection to the cluster, is
        refused if too many others wait, and runs. `room` is the waiting room
        (runtime/web/load/waiting_room.py), which `is_limited` during an overload.
        """
        overload, room = self._overload, self._overload.http
        try:
            client = await log_in(self._gate, request)
        finally:
            if room.is_limited:
                # `Overload.let_in` may have counted this request as on its way to the waiting room.
                room.arrive(self.sender(request))
        call = HttpCall(self._parts, client, request, verb, names)
        if room.is_limited and overload.turns_away(call.user):
            return OVERLOADED
        if verb == "ask" and not call.idempotency_key and "Origin" in request.headers:
            raise Problem(HTTPStatus.BAD_REQUEST, "IdempotencyKeyMissing", KEY_MISSING)
        if not self._gate.is_open:
            await self._wait_for_cluster()
        waiting = room.in_flight + room.waiting + self._parts.dense_bodies.http_count
        if waiting >= WAITING_MAX or not self._writable.is_set():
            raise busy("Too many requests are waiting.")
        if room.is_limited and not call.idempotency_key:
            call.screen()  # A refusal need not wait for its turn.
        try:
            with self._time_limit:
                return await self._respond(*await call.run())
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
            raise unknown_outcome("The cluster has not answered in time.") from None

    async def _wait_for_cluster(self) -> None:
        """Wait until the cluster can be reached.

        The request has not been sent yet, so a timeout here is reported as an unreachable cluster,
        and never as an unknown outcome (504).
        """
        try:
            with self._time_limit:
                await self._gate.wait_until_ready(needs_leader=False)
        except TimeoutError:
            raise no_cluster(self._link.disconnect_reason) from None

    async def _respond(self, index: int, outcome: Outcome) -> Response:
        """Turn the cluster's outcome into the response, or raise it as a Problem. `index` is the
        log index of the outcome, whose build may have to be loaded to decode the reply."""
        gate, replies, status = self._gate, self._replies, outcome.status
        if status == KEY_REUSED:
            detail = "This Idempotency-Key was used for another request: choose a new one."
            raise Problem(HTTPStatus.UNPROCESSABLE_ENTITY, "IdempotencyKeyReused", detail)
        if status != Status.OK:
            detail = replies.reason(status, outcome.body).decode(errors="replace")
            if lacks_verdict(outcome):  # The guard could not decide yet, so this is no refusal.
                raise busy(f"Try again later: {detail}.")
            if status not in STATUSES:
                raise unknown_outcome(f"The cluster has no reply: {detail}.")
            if status == Status.REPLY_TOO_LARGE:
                detail = f"The request was executed, but its reply cannot be sent: {detail}."
            title = Status(status).name.title().replace("_", "")
            problem = Problem(STATUSES[status], title, detail)
            if rejection := gate.exposure.rejection(status, outcome.body):
                fields = gate.exposure.json_of_rejection(*rejection)
                name, _ = rejection
                problem.members["rejection"] = {"name": name, "fields": fields}
            raise problem
        reply = outcome.message_id, outcome.version, outcome.body
        try:
            try:
                text = gate.exposure.json_of(*reply)
            except Unreadable:
                # A newer build may have written the reply. Let that build load, and try again.
                await replies.check_build(index)
                text = gate.exposure.json_of(*reply)
            return Response(HTTPStatus.OK, text, JSON)
        except Unreadable as error:
            replies.may_skip(index, error)  # This is called only to warn the operator.
            detail = "The request was executed, but the web server cannot decode the reply."
            raise Problem(HTTPStatus.BAD_GATEWAY, "Unreadable", detail) from None
