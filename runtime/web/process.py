"""The web server's process: one event loop, the listening socket, and what all browsers share.

`serve(config, ready)` runs until it is cancelled. GET / and below are the application's own files,
/leftfold.js the client for the browser, /leftfold the WebSocket, and /healthz tells a load balancer
whether there is a connection to the cluster.
"""

import asyncio
import hmac
import secrets
import ssl
import sys
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from attrs import define, field
from picows import (
    WSListener,
    WSUpgradeRequest,
    WSUpgradeResponse,
    WSUpgradeResponseWithListener,
    ws_create_server,  # pyright: ignore[reportUnknownVariableType]
)

from ...actors.app import App
from ...actors.protocol.slot_layout import EVENT, REPLY, SlotType
from ..client.reconnect import Addresses, parse
from ..errors import OperatorError
from ..protocol import client_frames as frames
from .browser_connection import SESSION, BrowserConnection
from .browser_protocol import PATH, Lost, Welcome
from .certificate import Certificate
from .cluster_link import ClusterLink
from .config import WebConfig, WebLimits
from .event_stream import EventStream
from .live_queries import TURN_S, LiveQueries
from .origins import may_connect, normal_origin
from .static_files import Page, not_found, read_page
from .web_schema import web_schema

if TYPE_CHECKING:
    from aiohttp import web

    from .http_api import HttpCall

SCRIPTS = ("/leftfold.js", "/leftfold-session.js", "/leftfold-values.js")
REPLY_VERSION = slice(46, 48)
EVENT_VERSION = slice(28, 32)

assert REPLY.size == 48 and EVENT.size == 40, "versions are where slot_layout.py has them"


@define(eq=False)
class WebServer:
    """What all browsers share: the connection to the cluster, the events, the live queries."""

    config: WebConfig
    app: App
    schema: bytes = field(init=False)
    commands: dict[int, str] = field(factory=dict[int, str], init=False)
    queries: dict[int, str] = field(factory=dict[int, str], init=False)
    streams: dict[int, EventStream] = field(factory=dict[int, EventStream], init=False)
    live: LiveQueries = field(init=False)
    link: ClusterLink = field(init=False)
    welcome: frames.Welcome | None = field(default=None, init=False)
    """Of the last connection to the cluster."""
    caught_up: asyncio.Event = field(factory=asyncio.Event, init=False)
    """Set once the events that the cluster kept before this start are here. Browsers wait for it:
    to one that subscribes from now on they would look new."""
    is_writable: bool = field(default=True, init=False)
    browsers: dict[bytes, BrowserConnection] = field(
        factory=dict[bytes, BrowserConnection], init=False
    )
    """By session in the cluster."""
    calls: dict[bytes, "HttpCall"] = field(factory=dict[bytes, "HttpCall"], init=False)
    """Those of plain HTTP, by session."""
    _connections: int = field(default=0, init=False)
    _origins: frozenset[str] = field(init=False)
    _session: bytes = field(factory=lambda: secrets.token_bytes(16), init=False)
    _retained: EventStream | None = field(default=None, init=False)
    _retained_left: int = field(default=0, init=False)
    _retained_partial: bool = field(default=False, init=False)
    _last_number: int = field(default=0, init=False)
    _to_flush: dict[BrowserConnection, None] = field(
        factory=dict[BrowserConnection, None], init=False
    )

    def __attrs_post_init__(self) -> None:
        schema = web_schema(self.app)
        self.schema = msgspec.json.encode(schema)
        for id, message in schema["messages"].items():
            if "kind" in message:
                table = self.commands if message["kind"] == "command" else self.queries
                table[int(id)] = message["name"]
        limits = self.config.limits
        for actor in self.app.actor_types.values():
            listed = frozenset(id for event, id in actor.emits.items() if event in self.app.web)
            if listed:
                self.streams[actor.id] = EventStream(
                    actor.id, listed, limits.events_kept_max, limits.events_kept_bytes_max
                )
        self._origins = frozenset(map(normal_origin, self.config.origins))
        addresses = Addresses([*parse(self.config.connect)])
        self.link = ClusterLink(addresses, self.config.credentials, self)
        self.live = LiveQueries(
            self._session, self.link.send, BrowserConnection.give_answer, limits.live_queries_max
        )

    # For the connections

    @property
    def limits(self) -> WebLimits:
        """The limits."""
        return self.config.limits

    def caller(self, token: str) -> str | None:
        """Who has this token; None if it is not accepted."""
        config = self.config
        if config.caller_of is not None:
            try:
                return config.caller_of(token) or None
            except Exception as error:  # noqa: BLE001 (it is the application's)
                print(f"--caller failed on a token: {error!r}", file=sys.stderr, flush=True)
                return None
        given = token.encode()
        found = sum(hmac.compare_digest(given, one.encode()) for one in config.tokens)
        return "" if found or not config.tokens else None

    @property
    def frame_bytes_max(self) -> int:
        """The longest frame that the cluster takes. Before it has said so, it gets none."""
        return self.welcome.frame_bytes_max if self.welcome else self.limits.message_bytes_max

    def send(self, data: bytes) -> None:
        """Send frames of a browser to the cluster."""
        self.link.send(data)

    @property
    def cluster(self) -> str:
        """The cluster's id; empty as long as none has answered."""
        return self.welcome.cluster_id.hex() if self.welcome else ""

    def may_ask(self, origin: str | None, host: str | None) -> bool:
        """Whether a plain request may come from where it does. A page that is not from here sends
        its origin, or lets a name of its own point here; but it knows no token."""
        is_closed = bool(self.config.tokens or self.config.caller_of)
        if origin is None and (is_closed or host is None):
            return True
        return any(
            may_connect(origin or f"{scheme}://{host}", host, self._origins)
            for scheme in ("http", "https")
        )

    def name_of(self, id: int) -> str:
        """The name of a message, for a sentence."""
        found = self.app.messages.get(id)
        return f"{id}" if found is None else found.__name__

    def opened(self) -> None:
        """There is one more WebSocket."""
        self._connections += 1

    def greeted(self, connection: BrowserConnection) -> None:
        """A browser has said its session; if another connection has it, that one is over."""
        earlier = self.browsers.get(connection.address)
        if earlier is not None:
            earlier.refuse("This session goes on in another connection.")
        self.browsers[connection.address] = connection
        if not self.link.connected:
            connection.give_text(Lost(self.link.why))
        elif self.caught_up.is_set():
            connection.give_text(self._welcome(msgspec.Raw(self.schema)))

    def closed(self, connection: BrowserConnection) -> None:
        """A WebSocket is gone."""
        self._connections -= 1
        if self.browsers.get(connection.address) is connection:
            del self.browsers[connection.address]

    def flush_soon(self, connection: BrowserConnection) -> None:
        """Send at the end of this turn of the event loop what a browser is given in it."""
        if not self._to_flush:
            asyncio.get_running_loop().call_soon(self._flush)
        self._to_flush[connection] = None

    def _flush(self) -> None:
        waiting, self._to_flush = self._to_flush, {}
        for connection in waiting:
            connection.flush()

    # From the cluster

    def cluster_connected(self, welcome: frames.Welcome) -> None:
        """Go on with everything on the new connection."""
        is_other = self.welcome is not None and self.welcome.cluster_id != welcome.cluster_id
        self.welcome, self.is_writable = welcome, True
        self._retained, self._retained_left = None, 0
        if is_other:
            self.live.forget()
        for stream in self.streams.values():
            if is_other:
                stream.forget()
            self._ask_events(stream)
        if self.caught_up.is_set() or not self.streams:
            self._welcome_all()
        for call in [*self.calls.values()]:
            call.send()

    def _welcome_all(self) -> None:
        self.caught_up.set()
        schema = msgspec.Raw(self.schema)
        for connection in [*self.browsers.values()]:
            connection.give_text(self._welcome(schema))
            connection.update_reading()

    def _welcome(self, schema: msgspec.Raw) -> Welcome:
        assert self.welcome is not None
        found = self.welcome
        return Welcome(found.cluster_id.hex(), found.window, found.frame_bytes_max, schema)

    def cluster_lost(self, why: str) -> None:
        """There is no connection to the cluster."""
        self.live.disconnected()
        for connection in [*self.browsers.values()]:
            connection.give_text(Lost(why))

    def cluster_writable(self, writable: bool) -> None:
        """Read browsers only while the cluster takes what they ask."""
        self.is_writable = writable
        for connection in [*self.browsers.values()]:
            connection.update_reading()

    def cluster_sent(self, received: list[tuple[int, bytes]]) -> None:
        """Give each frame to the browser that it is for."""
        for kind, frame in received:
            match kind:
                case SlotType.EVENT:
                    self._take_event(frame)
                case SlotType.SUBSCRIBED | SlotType.EVENTS_LOST:
                    self._take_subscribed(frame)
                case _ if frame[SESSION] == self._session:
                    self._take_own(kind, frame)
                case _:
                    if kind == SlotType.REPLY:
                        self.live.index = max(self.live.index, REPLY.unpack_from(frame)[5])
                    session = frame[SESSION]
                    asking = self.browsers.get(session) or self.calls.get(session)
                    if asking is not None:
                        asking.give(frame if kind == SlotType.REFUSED else self._lifted(frame))
        for stream in self.streams.values():
            stream.tell()

    def _take_own(self, kind: int, frame: bytes) -> None:
        if kind == SlotType.ANSWER:
            self.live.answered(self._lifted(frame))
        elif kind == SlotType.REFUSED:
            (refused,) = frames.Decoder().receive(frame)
            assert isinstance(refused, frames.Refused)
            if refused.refused_type == SlotType.QUERY:
                self.live.refused(refused.request)
            else:  # It has no events yet.
                for stream in self.streams.values():
                    if stream.number == refused.request:
                        loop = asyncio.get_running_loop()
                        loop.call_later(self.link.addresses.pause_s(), self._ask_again, stream)

    def _lifted(self, frame: bytes) -> bytes:
        """A reply as the present version of its message writes it. The script knows no other."""
        version = int.from_bytes(frame[REPLY_VERSION], "little")
        id = int.from_bytes(frame[6:8], "little")
        if version == self.app.versions.get(id, 0) or frame[44:46] != b"\0\0":
            return frame
        body = self.app.lift(id, version, frame[REPLY.size :])
        return self._with_body(frame, REPLY.size, REPLY_VERSION, id, body)

    def _with_body(self, frame: bytes, head: int, at: slice, id: int, body: bytes) -> bytes:
        lifted = bytearray(frame[:head] + body)
        lifted[:4] = len(lifted).to_bytes(4, "little")
        lifted[at] = self.app.versions.get(id, 0).to_bytes(at.stop - at.start, "little")
        return bytes(lifted)

    # Events

    def _ask_events(self, stream: EventStream) -> None:
        self._last_number += 1
        stream.number, stream.live = self._last_number, False
        self.link.send(
            frames.subscribe(self._session, stream.number, stream.position, stream.actor_type)
        )

    def _ask_again(self, stream: EventStream) -> None:
        if self.link.connected and not stream.live:
            self._ask_events(stream)

    def _take_subscribed(self, frame: bytes) -> None:
        (found,) = frames.Decoder().receive(frame)
        assert isinstance(found, frames.Subscribed | frames.Lost)
        stream = next((one for one in self.streams.values() if one.number == found.request), None)
        if isinstance(found, frames.Lost):
            if stream is not None:
                stream.lost(found.floor)
            return
        self._retained, self._retained_left = stream, found.count
        self._retained_partial = found.partial
        if stream is not None:
            stream.live = not found.partial
            if not found.count:
                self._end_retained()

    def _take_event(self, frame: bytes) -> None:
        (event,) = frames.Decoder().receive(frame)
        assert isinstance(event, frames.EventFrame)
        stream = self.streams.get(event.actor_type)
        is_retained = self._retained_left > 0
        if stream is None or not (stream.live or is_retained):
            return
        if is_retained and stream is not self._retained:
            self._retained_left -= 1
            return
        version = self.app.versions.get(event.message_id, 0)
        if event.version != version and event.message_id in stream.listed:
            body = self.app.lift(event.message_id, event.version, event.body)
            head = EVENT.size + len(event.key)
            frame = self._with_body(frame, head, EVENT_VERSION, event.message_id, body)
        stream.take(event, frame)
        self.live.index = max(self.live.index, event.position[0])
        if is_retained:
            self._retained_left -= 1
            if not self._retained_left:
                self._end_retained()

    def _end_retained(self) -> None:
        """Ask for the rest, if this was only a part."""
        stream, self._retained = self._retained, None
        if stream is not None and self._retained_partial:
            self._ask_events(stream)
        elif not self.caught_up.is_set() and all(one.live for one in self.streams.values()):
            self._welcome_all()

    # HTTP

    def answer(self, request: WSUpgradeRequest) -> WSListener | WSUpgradeResponseWithListener:
        """Answer a GET: a new WebSocket, or a page."""
        path = request.path.decode("latin-1").partition("?")[0]
        headers = request.headers
        if path == PATH:
            if "upgrade" not in headers:
                return _response(Page(HTTPStatus.UPGRADE_REQUIRED, b"Only WebSockets speak here."))
            # A page learns nothing of a refused request, so it is told on the WebSocket.
            origin = headers.get("Origin")
            if not may_connect(origin, headers.get("Host"), self._origins):
                return BrowserConnection(
                    self,
                    f"Pages of {origin} may not connect, unless it is started with --origin {origin}.",
                )
            if self._connections >= self.limits.connections_max:
                return BrowserConnection(
                    self, "The web server has as many connections as it may have.", again=True
                )
            return BrowserConnection(self)
        return _response(self._page(path))

    def _page(self, path: str) -> Page:
        if path == "/healthz":
            if self.link.connected:
                return Page(HTTPStatus.OK, b"The cluster is connected.\n")
            why = f"There is no connection to the cluster: {self.link.why}.\n"
            return Page(HTTPStatus.SERVICE_UNAVAILABLE, why.encode())
        if path in SCRIPTS:
            script = Path(__file__).with_name(path[1:])
            return Page(HTTPStatus.OK, script.read_bytes(), "text/javascript; charset=utf-8")
        if self.config.static is None:
            return not_found("There are no pages here: start the web server with --static DIR.")
        return read_page(self.config.static, path, self.limits.file_bytes_max)

    # Running

    async def run(self, ready: Callable[[str, int, int], None]) -> None:
        """Serve until cancelled; `ready` is called with the host, the port and that of plain HTTP, or
        0. Raises OperatorError."""
        config = self.config
        certificate = tls = None
        if config.tls_certificate:
            certificate = Certificate(Path(config.tls_certificate), Path(config.tls_key))
            tls = certificate.context
        try:
            server = await ws_create_server(
                self.answer,
                config.host,
                config.port,
                ssl=tls,
                max_frame_size=self.limits.message_bytes_max,
                backlog=1024,
            )
        except OSError as error:
            raise OperatorError(
                f"Cannot listen on {config.host}:{config.port}: {error.strerror}. Choose another port with --port."
            ) from None
        api = await self._serve_http(tls)
        tasks = [asyncio.create_task(self.link.run()), asyncio.create_task(self._ask_live())]
        if certificate is not None:
            tasks.append(asyncio.create_task(certificate.follow()))
        http_port = api.addresses[0][1] if api is not None else 0
        ready(config.host, server.sockets[0].getsockname()[1], http_port)
        try:
            await asyncio.gather(*tasks)
        finally:
            server.close()
            if api is not None:
                await api.cleanup()
            for task in tasks:
                task.cancel()
            for connection in [*self.browsers.values()]:
                connection.refuse("The web server stops.", again=True)

    async def _serve_http(self, tls: ssl.SSLContext | None) -> "web.AppRunner | None":
        """Serve plain HTTP, if a port is named for it. Raises OperatorError."""
        host, port = self.config.host, self.config.http_port
        if port is None:
            return None
        from aiohttp import web

        from .http_api import HttpApi

        runner = web.AppRunner(HttpApi(self).application(), access_log=None, shutdown_timeout=1.0)
        await runner.setup()
        try:
            await web.TCPSite(runner, host, port, ssl_context=tls).start()
        except OSError as error:
            raise OperatorError(
                f"Cannot listen on {host}:{port}: {error.strerror}. Choose another port with --http."
            ) from None
        return runner

    async def _ask_live(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(TURN_S)
            if self.link.connected and self.live:
                self.live.turn(loop.time())


def _response(page: Page) -> WSUpgradeResponseWithListener:
    headers = {
        "Content-Type": page.kind,
        "Cache-Control": "no-cache",
        "X-Content-Type-Options": "nosniff",
    }
    response = WSUpgradeResponse.create_ok_response(page.body, headers)
    response.status = page.status
    return WSUpgradeResponseWithListener(response, None)
