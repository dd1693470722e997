"""Plain HTTP, for programs that have no WebSocket: commands, queries and events as JSON.

    POST /ask/OrderBook/BTC/Limit      the fields as JSON; the reply
    GET  /query/OrderBook/BTC/DepthOf  the fields as parameters; the answer
    GET  /events/OrderBook/BTC/Traded  server-sent events; without the key, those of all actors
    GET  /openapi.json                 all of it, for other tools

What an `Idempotency-Key` header names is carried out once: it stands for a session with one request,
whose reply the cluster keeps. So it does not matter which web server gets the second try. Errors are
problem+json (RFC 9457).
"""

import asyncio
import secrets
from hashlib import blake2b
from http import HTTPStatus
from typing import Any, Protocol

import msgspec
from aiohttp import web
from attrs import define, field

from ...actors.app import App
from ...actors.protocol.slot_layout import REPLY, SlotType, Status
from ...actors.schema.routes import Key, Route, encode_key
from ..protocol import client_frames as frames
from ..protocol.client_frames import Position
from .browser_connection import RUN_BYTES_MAX
from .event_stream import Cursor, EventStream
from .openapi import openapi

AGAIN_S = 0.25
"""After what time a request is sent again that the cluster refused for now."""
ANSWER_S_MAX = 30.0
WAITING_MAX = 10_000
"""Calls without an answer."""
QUIET_S = 15.0
"""After so long without an event a comment is sent: only a write shows that the reader has left."""
GAP = b"event: gap\ndata: null\n\n"

STATUSES: dict[int, HTTPStatus] = {
    Status.REJECTED: HTTPStatus.CONFLICT,
    Status.BAD_REQUEST: HTTPStatus.BAD_REQUEST,
    Status.FORBIDDEN: HTTPStatus.FORBIDDEN,
    Status.NO_SUCH_ACTOR: HTTPStatus.NOT_FOUND,
    Status.UNKNOWN_MESSAGE: HTTPStatus.NOT_FOUND,
    Status.TOO_MANY_SESSIONS: HTTPStatus.SERVICE_UNAVAILABLE,
    Status.TOO_MANY_ACTORS: HTTPStatus.SERVICE_UNAVAILABLE,
}
"""All others are the application's or the cluster's failure."""


class Problem(Exception):
    """A request that is not carried out."""

    def __init__(self, status: HTTPStatus, title: str, detail: str) -> None:
        super().__init__(detail)
        self.status, self.title, self.detail = status, title, detail

    def response(self) -> web.Response:
        """As the client gets it."""
        body = {"title": self.title, "status": self.status, "detail": self.detail}
        encoded = msgspec.json.encode(body)
        return web.Response(
            body=encoded, status=self.status, content_type="application/problem+json"
        )


class Shared(Protocol):
    """What the HTTP interface has in common with the browsers' connections."""

    app: App
    streams: dict[int, EventStream]
    calls: dict[bytes, "HttpCall"]
    caught_up: asyncio.Event

    def send(self, data: bytes) -> None:
        """Send frames to the cluster."""
        ...

    def caller(self, token: str) -> str | None:
        """Who has this token; None if it is not accepted."""
        ...

    def may_ask(self, origin: str | None, host: str | None) -> bool:
        """Whether a request with these headers may come from where it does."""
        ...

    @property
    def cluster(self) -> str:
        """The cluster's id; empty as long as none has answered."""
        ...


@define(eq=False)
class HttpCall:
    """A request that waits for its answer, sent again on each new connection to the cluster."""

    shared: Shared
    request: bytes
    answer: "asyncio.Future[bytes]" = field(
        factory=lambda: asyncio.get_running_loop().create_future()
    )

    def send(self) -> None:
        """Send it, perhaps again."""
        if not self.answer.done():
            self.shared.send(self.request)

    def give(self, frame: bytes) -> None:
        """Take what the cluster answers. The reply that a session is open says nothing."""
        kind = int.from_bytes(frame[4:6], "little")
        if kind == SlotType.REFUSED:
            asyncio.get_running_loop().call_later(AGAIN_S, self.send)
            return
        _, _, _, _, number, _, _, status, _ = REPLY.unpack_from(frame)
        if (number or status) and not self.answer.done():
            self.answer.set_result(frame)


@define(eq=False)
class HttpApi:
    """The handlers of all paths."""

    shared: Shared

    def application(self) -> web.Application:
        """What aiohttp serves."""
        made = web.Application(middlewares=[_problems], client_max_size=64 * 1024)
        made.add_routes(
            [
                web.post("/ask/{actor}/{key}/{message}", self.ask),
                web.get("/query/{actor}/{key}/{message}", self.query),
                web.get("/events/{actor}/{message}", self.events),
                web.get("/events/{actor}/{key}/{message}", self.events),
                web.get("/openapi.json", self.describe),
            ]
        )
        return made

    def _caller(self, request: web.Request) -> bytes:
        """Who is asking. Raises Problem if nobody may ask from there, or with that token."""
        headers = request.headers
        if not self.shared.may_ask(headers.get("Origin"), headers.get("Host")):
            raise Problem(
                HTTPStatus.FORBIDDEN,
                "Forbidden",
                "Web pages from elsewhere may not ask: start the web server with --origin.",
            )
        token = headers.get("Authorization", "").removeprefix("Bearer ")
        caller = self.shared.caller(token)
        if caller is None:
            raise Problem(
                HTTPStatus.UNAUTHORIZED, "Unauthorized", "Send Authorization: Bearer TOKEN."
            )
        return caller.encode()

    def _route(self, request: web.Request, kind: str) -> tuple[Route, bytes]:
        """Where the message goes, and the actor's key as bytes. Raises Problem."""
        app, named = self.shared.app, request.match_info
        for cls in app.web:
            if cls.__name__ != named["message"] or cls in _events_of(app):
                continue
            route = app.route_for(cls)
            if route.method.kind == kind and route.actor.cls.__name__ == named["actor"]:
                return route, encode_key(route.actor.key, _key(route.actor.key, named["key"]))
        what = "command" if kind == "handler" else "query"
        detail = f"{named['actor']} takes no {what} {named['message']}: see /openapi.json."
        raise Problem(HTTPStatus.NOT_FOUND, "NoSuchMessage", detail)

    async def ask(self, request: web.Request) -> web.Response:
        """A command."""
        caller = self._caller(request)
        route, key = self._route(request, "handler")
        try:
            message = msgspec.json.decode(await request.read() or b"{}", type=_class_of(route))
        except (msgspec.MsgspecError, ValueError, TypeError) as error:
            raise Problem(HTTPStatus.BAD_REQUEST, "BadRequest", f"{error}") from None
        named = request.headers.get("Idempotency-Key", "")
        session = secrets.token_bytes(16)
        if named:
            session = blake2b(named.encode() + b"\0" + caller, digest_size=16).digest()
        id, body = self.shared.app.encode(message)
        version = self.shared.app.versions.get(id, 0)
        opening = frames.open_session(session, caller)
        sent = frames.command(id, session, 1, 1, key, body, version)
        try:
            return await self._call(session, opening + sent)
        finally:
            if not named:
                self.shared.send(frames.close_session(session))

    async def query(self, request: web.Request) -> web.Response:
        """A query."""
        caller = self._caller(request)
        route, key = self._route(request, "query")
        try:
            given = dict(request.query)
            message = msgspec.convert(given, _class_of(route), strict=False)
        except (msgspec.MsgspecError, ValueError, TypeError) as error:
            raise Problem(HTTPStatus.BAD_REQUEST, "BadRequest", f"{error}") from None
        id, body = self.shared.app.encode(message)
        session, version = secrets.token_bytes(16), self.shared.app.versions.get(id, 0)
        return await self._call(session, frames.query(id, session, 1, key, body, version, caller))

    async def _call(self, session: bytes, sent: bytes) -> web.Response:
        """Wait for the answer. Two requests with the same key wait for the same one."""
        calls = self.shared.calls
        call = calls.get(session)
        if call is None:
            if len(calls) >= WAITING_MAX:
                raise Problem(HTTPStatus.SERVICE_UNAVAILABLE, "Busy", "Too many requests wait.")
            call = calls[session] = HttpCall(self.shared, sent)
            call.send()
        try:
            async with asyncio.timeout(ANSWER_S_MAX):
                frame = await asyncio.shield(call.answer)
        except TimeoutError:
            raise Problem(
                HTTPStatus.GATEWAY_TIMEOUT,
                "Unknown",
                "The cluster has not answered in time. A command may have been carried out: ask again with the "
                "same Idempotency-Key.",
            ) from None
        finally:
            if calls.get(session) is call:
                del calls[session]
        _, _, id, _, _, _, _, status, version = REPLY.unpack_from(frame)
        body = frame[REPLY.size :]
        if status != Status.OK:
            title = "".join(word.title() for word in Status(status).name.split("_"))
            found = STATUSES.get(status, HTTPStatus.INTERNAL_SERVER_ERROR)
            raise Problem(found, title, body.decode(errors="replace"))
        reply = self.shared.app.decode(id, body, version)
        return web.json_response(body=msgspec.json.encode(reply))

    async def events(self, request: web.Request) -> web.StreamResponse:
        """Server-sent events, from now on or behind the last one that the client has."""
        self._caller(request)
        app, named = self.shared.app, request.match_info
        for stream in self.shared.streams.values():
            actor = app.actor_types[stream.actor_type]
            for id in stream.listed:
                if (actor.cls.__name__, app.messages[id].__name__) == (
                    named["actor"],
                    named["message"],
                ):
                    key = named.get("key")
                    encoded = None if key is None else encode_key(actor.key, _key(actor.key, key))
                    return await self._stream(request, stream, (id, encoded))
        detail = f"{named['actor']} has no event {named['message']}: see /openapi.json."
        raise Problem(HTTPStatus.NOT_FOUND, "NoSuchMessage", detail)

    async def _stream(
        self, request: web.Request, stream: EventStream, topic: tuple[int, bytes | None]
    ) -> web.StreamResponse:
        response = web.StreamResponse(
            headers={"Content-Type": "text/event-stream", "Cache-Control": "no-cache"}
        )
        await self.shared.caught_up.wait()
        after = _position(request.headers.get("Last-Event-ID", ""), self.shared.cluster)
        cursor = Cursor.behind(stream, topic, stream.position if after is None else after)
        await response.prepare(request)
        came = asyncio.Event()
        stream.wake.setdefault(topic, {})[cursor] = came.set
        try:
            await response.write(GAP if cursor.skip_gap() else b": connected\n\n")
            while True:
                came.clear()
                gap = GAP if cursor.skip_gap() else b""
                run, _ = cursor.read(RUN_BYTES_MAX)
                if gap or run:
                    await response.write(gap + self._texts(run))
                elif not cursor.has_more:
                    try:
                        await asyncio.wait_for(came.wait(), QUIET_S)
                    except TimeoutError:
                        await response.write(b":\n\n")
        except ConnectionError:
            return response
        finally:
            del stream.wake[topic][cursor]
            if not stream.wake[topic]:
                del stream.wake[topic]

    def _texts(self, run: bytes) -> bytes:
        """Events as the client reads them; `id` is where it goes on after a break."""
        app, texts = self.shared.app, list[bytes]()
        for event in frames.Decoder().receive(run):
            assert isinstance(event, frames.EventFrame)
            place = ".".join(map(str, event.position))
            key = app.decode_key(event.actor_type, event.key)
            message = app.decode(event.message_id, event.body, event.version)
            data = msgspec.json.encode({"key": key, "event": message})
            texts.append(
                b"id: %s:%s\ndata: %s\n\n"
                % (self.shared.cluster[:8].encode(), place.encode(), data)
            )
        return b"".join(texts)

    async def describe(self, request: web.Request) -> web.Response:
        """The OpenAPI document."""
        del request
        return web.json_response(body=msgspec.json.encode(openapi(self.shared.app)))


@web.middleware
async def _problems(request: web.Request, handler: Any) -> web.StreamResponse:
    try:
        return await handler(request)
    except Problem as problem:
        return problem.response()
    except web.HTTPException as error:
        return Problem(HTTPStatus(error.status), error.reason, error.text or "").response()


def _class_of(route: Route) -> type[object]:
    return route.message


def _events_of(app: App) -> set[type]:
    """The listed classes that are events and nothing else."""
    emitted = {event for actor in app.actor_types.values() for event in actor.emits}
    taken = {route.message for route in (*app.commands.values(), *app.queries.values())}
    return emitted - taken


def _key(kind: type, text: str) -> Key:
    """A key as it is written in a path; bytes are hexadecimal. Raises Problem."""
    try:
        return bytes.fromhex(text) if kind is bytes else kind(text)
    except ValueError:
        raise Problem(
            HTTPStatus.BAD_REQUEST,
            "BadRequest",
            f"{text!r} is no key: it has to be {kind.__name__}.",
        ) from None


def _position(text: str, cluster: str) -> Position | None:
    """The position in an event's id; None: from now on. That of another cluster means nothing."""
    named, _, place = text.partition(":")
    try:
        index, ordinal, number = map(int, place.split("."))
    except ValueError:
        return None
    return (index, ordinal, number) if named == cluster[:8] else (0, 0, 0)
