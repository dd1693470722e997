"""Buyers who come through the web server: with HTTP, or with pages.

A *page* imitates leftfold's browser client, which sends its commands over a WebSocket. Both kinds
of buyer speak their protocol directly, since a general client would take more CPU time than the
server. arrivals.py decides when buyers come.
"""

import asyncio
import json
import random
import re
import secrets
from collections.abc import AsyncGenerator, Awaitable
from contextlib import ExitStack, asynccontextmanager
from http import HTTPStatus
from math import inf
from typing import cast

import msgspec
from picows import (
    WSFrame,
    WSListener,
    WSMsgType,
    WSTransport,
    ws_connect,  # pyright: ignore[reportUnknownVariableType]
)

from ....actors.protocol.guest_sessions import PAGE_MARK
from ....actors.protocol.slot_layout import Status
from ....actors.schema.routes import encode_key
from ....runtime.protocol import client_frames as frames
from ....runtime.web.wire.browser_protocol import PATH, VERSION
from .arrivals import Buyer, Call, Outcome

HOST = "127.0.0.1"
PAGES = 200
CONNECTING_MAX = 1024
"""The most connections that are being opened at once. At this number, the server's backlog is full.
Further buyers just wait for their deadline, since thousands of futile sockets would slow the
generator down."""
DEADLINE_CHECK_S = 0.02
"""How often the deadlines are checked. One timer serves them all, which is cheaper. A response
after its deadline does not count."""
# Matches the head of a response: the status line, any headers, Content-Length, any further headers,
# and the empty line.
RESPONSE_HEAD = re.compile(
    rb"HTTP/1.1 (?P<status>\d+).*\n(?:.+\n)*?Content-Length: (?P<length>\d+)\r\n(?:.+\n)*?\r\n"
)
OUTCOMES: dict[int, Outcome] = {
    HTTPStatus.OK: Outcome.SERVED,
    HTTPStatus.TOO_MANY_REQUESTS: Outcome.REFUSED,
    HTTPStatus.SERVICE_UNAVAILABLE: Outcome.REFUSED,
}


class HttpConnection(asyncio.Protocol):
    """A buyer's HTTP connection, which has one request at a time."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._outcome: asyncio.Future[Outcome] = self._loop.create_future()
        self._received = b""
        self.until_s = inf
        """The deadline of the current request."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport."""
        self.transport = cast(asyncio.Transport, transport)

    def send(self, request: bytes, until_s: float) -> Awaitable[Outcome]:
        """Make an attempt."""
        self._outcome, self.until_s = self._loop.create_future(), until_s
        self.transport.write(request)
        return self._outcome

    def data_received(self, data: bytes) -> None:
        """End the attempt once its response is complete."""
        self._received += data
        head = RESPONSE_HEAD.match(self._received)
        if head and len(self._received) >= head.end() + int(head["length"]):
            outcome = OUTCOMES.get(int(head["status"]), Outcome.UNKNOWN)
            self._end(outcome if self._loop.time() <= self.until_s else Outcome.UNKNOWN)

    def connection_lost(self, exc: Exception | None) -> None:
        """End the attempt as UNKNOWN, since a request without a response may have run."""
        self._end(Outcome.UNKNOWN)

    def _end(self, outcome: Outcome) -> None:
        self._received, self.until_s = b"", inf
        if not self._outcome.done():
            self._outcome.set_result(outcome)


@asynccontextmanager
async def http_buyers(port: int) -> AsyncGenerator[Call]:
    """Provide buyers that use HTTP. They reuse connections, hang up at the deadline, and retry with
    the same idempotency key."""
    loop = asyncio.get_running_loop()
    idle: list[HttpConnection] = []
    busy: set[HttpConnection] = set()
    connecting = asyncio.Semaphore(CONNECTING_MAX)

    async def call(buyer: Buyer, deadline_s: float) -> Outcome:
        until_s = loop.time() + deadline_s
        while idle and idle[-1].transport.is_closing():
            idle.pop()
        if idle:
            connection = idle.pop()
        elif connecting.locked():
            await asyncio.sleep(deadline_s)
            return Outcome.REFUSED
        else:
            try:
                async with asyncio.timeout_at(until_s), connecting:
                    _, connection = await loop.create_connection(HttpConnection, HOST, port)
            except OSError:
                return Outcome.REFUSED
            if connection.transport.is_closing():
                return Outcome.REFUSED
        busy.add(connection)
        outcome = await connection.send(_request(buyer, port), until_s)
        busy.remove(connection)
        idle.append(connection)
        return outcome

    async def hang_up_when_late() -> None:
        while True:
            await asyncio.sleep(DEADLINE_CHECK_S)
            now_s = loop.time()
            for connection in busy:
                if connection.until_s <= now_s:
                    connection.transport.close()

    watching = asyncio.create_task(hang_up_when_late())
    try:
        yield call
    finally:
        watching.cancel()
        for connection in (*idle, *busy):
            connection.transport.close()


def _request(buyer: Buyer, port: int) -> bytes:
    body = f'{{"cost_us":{buyer.cost_us}}}'
    return (
        f"POST /ask/Seat/{buyer.seat}/hold HTTP/1.1\r\nHost: {HOST}:{port}\r\n"
        f"Idempotency-Key: {buyer.seat}\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    ).encode()


class Page(WSListener):
    """A browser page with a button that holds a seat.

    A page's commands have no deadline, so the page has to hold back by itself under overload. While
    the server says that it is `behind`, the page disables its button until its clicks are answered.
    A click on the disabled button counts as refused.
    """

    def __init__(self) -> None:
        self.opened = asyncio.Event()
        self._session = PAGE_MARK + secrets.token_bytes(12)
        self._transport: WSTransport | None = None
        self._hold_id = 0
        self._last_number = 0
        self._replies: dict[int, asyncio.Future[int]] = {}
        self._is_behind = False

    def on_ws_connected(self, transport: WSTransport) -> None:
        """Name the session."""
        self._transport = transport
        hello = {"type": "hello", "version": VERSION, "session": self._session.hex()}
        transport.send(WSMsgType.TEXT, json.dumps(hello).encode())

    def on_ws_frame(self, transport: WSTransport, frame: WSFrame) -> None:
        """Take replies, the Welcome, or the page's state."""
        data = frame.get_payload_as_bytes()
        if frame.msg_type == WSMsgType.BINARY:
            self.opened.set()
            for reply in frames.Decoder().receive(data):
                if isinstance(reply, frames.Reply) and reply.request in self._replies:
                    self._replies.pop(reply.request).set_result(reply.status)
        elif frame.msg_type == WSMsgType.TEXT:
            message = json.loads(data)
            if message["type"] == "behind":
                self._is_behind = message["behind"]
            elif message["type"] == "welcome":
                ids = {each["name"]: id for id, each in message["schema"]["messages"].items()}
                self._hold_id = int(ids["hold"])
                transport.send(WSMsgType.BINARY, frames.open_session(self._session))

    async def click(self, buyer: Buyer, deadline_s: float) -> Outcome:
        """Hold a seat."""
        assert self._transport is not None
        if self._is_behind and self._replies:
            return Outcome.REFUSED
        number = self._last_number = self._last_number + 1
        reply = self._replies[number] = asyncio.get_running_loop().create_future()
        key, body = encode_key(int, buyer.seat), msgspec.msgpack.encode({"cost_us": buyer.cost_us})
        # The fourth argument is how many of the session's commands are unanswered, with this one.
        frame = frames.command(self._hold_id, self._session, number, len(self._replies), key, body)
        self._transport.send(WSMsgType.BINARY, frame)
        await asyncio.wait([reply], timeout=deadline_s)
        return Outcome.SERVED if reply.done() and reply.result() == Status.OK else Outcome.UNKNOWN


@asynccontextmanager
async def page_buyers(port: int) -> AsyncGenerator[Call]:
    """Provide buyers that each click on one of PAGES pages."""
    pages: list[Page] = []
    with ExitStack() as cleanup:
        for _ in range(PAGES):
            transport, page = await ws_connect(Page, f"ws://{HOST}:{port}{PATH}")
            assert isinstance(page, Page)
            cleanup.callback(transport.disconnect, graceful=False)
            pages.append(page)
        for page in pages:
            await page.opened.wait()
        yield lambda buyer, deadline_s: random.choice(pages).click(buyer, deadline_s)
