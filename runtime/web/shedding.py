"""Refuses the excess of HTTP requests before aiohttp sees them, at a fraction of its cost.

A `Shedder` stands between a socket and aiohttp, and reads only enough to know where each request ends.

Guarantees: aiohttp gets all of a request or none of it, and responses keep their order. At the first
request that is not plain, such as a chunked or a pipelined one or a WebSocket's handshake, aiohttp takes
over the connection for good. http_api.py then refuses the excess, with the same response.
"""

import asyncio
import re
from collections.abc import Callable
from typing import NamedTuple, cast

from aiohttp import web
from aiohttp.abc import AbstractAccessLogger
from attrs import define, field

HEAD = re.compile(
    rb"(GET|HEAD|OPTIONS|POST) (/[!-~]*+) HTTP/1\.([01])\r\n(?:[\w-]++:[\t -~\x80-\xff]*+\r\n)*+\r\n"
)
NOTABLE_HEADERS = re.compile(
    rb"\n(authorization|connection|content-length|cookie|expect|origin|transfer-encoding|upgrade):"
    rb"([^\r]*)"
)
HEAD_BYTES_MAX = 16 * 1024
LENGTH_DIGITS_MAX = 9
ATTACH_AFTER_S = 60.0
"""By then aiohttp knows of every connection, so that it closes those that are idle or dead."""


class PlainRequest(NamedTuple):
    """What the head of a request says."""

    method: bytes
    target: bytes
    origin: bytes
    credentials: bytes
    """Its Authorization header, or else its cookies, in lower case."""
    head_bytes: int
    body_bytes: int
    is_last: bool
    """Whether the connection ends after its response."""


def plain_request(data: bytes) -> PlainRequest | None:
    """The request that begins here; None unless its head is complete and its length beyond doubt."""
    head = HEAD.match(data, 0, HEAD_BYTES_MAX)
    if head is None:
        return None
    method, target, minor_version = head.groups()
    found: list[tuple[bytes, bytes]] = NOTABLE_HEADERS.findall(head[0].lower())
    headers = dict(found)
    if len(headers) < len(found):
        return None
    origin = headers.pop(b"origin", b"").strip()
    cookies = headers.pop(b"cookie", b"")
    credentials = headers.pop(b"authorization", cookies).strip()
    length = headers.pop(b"content-length", b"0").strip()
    is_last = b"close" in headers.pop(b"connection", b"") or minor_version == b"0"
    if headers or not length.isdigit() or len(length) > LENGTH_DIGITS_MAX:
        return None
    if method != b"POST" and length != b"0":
        return None
    return PlainRequest(method, target, origin, credentials, head.end(), int(length), is_last)


def encoded(response: web.Response, *, is_last: bool) -> bytes:
    """Return a response as it goes on the wire."""
    assert isinstance(response.body, bytes)
    headers = [*response.headers.items(), ("Content-Length", len(response.body))]
    if is_last:
        headers.append(("Connection", "close"))
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers)
    return f"HTTP/1.1 {response.status} {response.reason}\r\n{lines}\r\n".encode() + response.body


@define(eq=False)
class Shedder(asyncio.Protocol):
    """The protocol of one connection."""

    make_handler: Callable[[], asyncio.Protocol]
    """Returns aiohttp's protocol. That is dear, and a connection that is only refused needs none."""
    refusal_of: Callable[[PlainRequest, str], bytes | None]
    """Takes a request and the peer's address, and returns the response if it is to be refused."""
    unanswered: int = field(default=0, init=False)
    """How many of the connection's requests are with aiohttp."""
    _transport: asyncio.Transport = field(init=False)
    _handler: asyncio.Protocol | None = field(default=None, init=False)
    _attach_timer: asyncio.TimerHandle | None = field(default=None, init=False)
    _address: str = field(default="", init=False)
    _is_paused: bool = field(default=False, init=False)
    # The request that is arriving.
    _missing_bytes: int = field(default=0, init=False)
    _refusal: bytes | None = field(default=None, init=False)
    _is_last: bool = field(default=False, init=False)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Note the peer."""
        self._transport = cast(asyncio.Transport, transport)
        self._address, *_ = transport.get_extra_info("peername") or ("",)
        self._attach_timer = asyncio.get_running_loop().call_later(ATTACH_AFTER_S, self._attach)

    def data_received(self, data: bytes) -> None:
        """Pass a request on as it arrives, or refuse it once it is complete."""
        if not self._missing_bytes:
            if (request := plain_request(data)) is None:
                self._hand_over(data)
                return
            self._begin(request)
        part, pipelined = data[: self._missing_bytes], data[self._missing_bytes :]
        self._missing_bytes -= len(part)
        if self._refusal is None:
            self._attach().data_received(part)
        elif not self._missing_bytes and not self._transport.is_closing():
            self._transport.write(self._refusal)
            if self._is_last:
                self._transport.close()
        if pipelined:
            self._hand_over(pipelined)

    def _begin(self, request: PlainRequest) -> None:
        self._missing_bytes = request.head_bytes + request.body_bytes
        self._is_last = request.is_last
        # A refusal must not overtake a response, or pile up for a client that does not read.
        is_busy = self.unanswered or self._is_paused
        self._refusal = None if is_busy else self.refusal_of(request, self._address)
        if self._refusal is None:
            self.unanswered += 1

    def _attach(self) -> asyncio.Protocol:
        """Return aiohttp's protocol, which writes to the same transport."""
        if self._handler is None:
            self._cancel_timer()
            self._handler = self.make_handler()
            self._handler.connection_made(self._transport)
        return self._handler

    def _cancel_timer(self) -> None:
        if self._attach_timer is not None:
            self._attach_timer.cancel()

    def _hand_over(self, data: bytes) -> None:
        if not self._transport.is_closing():
            handler = self._attach()
            self._transport.set_protocol(handler)
            handler.data_received(data)

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell aiohttp."""
        self._cancel_timer()
        if self._handler is not None:
            self._handler.connection_lost(exc)

    def pause_writing(self) -> None:
        """Tell aiohttp."""
        self._is_paused = True
        self._attach().pause_writing()

    def resume_writing(self) -> None:
        """Tell aiohttp."""
        self._is_paused = False
        self._attach().resume_writing()


class ResponseCounter(AbstractAccessLogger):
    """It logs nothing: the access log is aiohttp's only hook for the end of a response."""

    def log(self, request: web.BaseRequest, response: web.StreamResponse, time: float) -> None:
        """Tell the connection's shedder, if it still has one."""
        transport = request.transport
        if transport is None or transport.is_closing():
            return
        if isinstance(shedder := transport.get_protocol(), Shedder):
            shedder.unanswered -= 1
