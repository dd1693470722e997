"""A WebSocket, which an HTTP connection has switched to.

A browser that falls silent is pinged, and then dropped. Browsers answer pings below the page, so
this does not depend on the page's timers, which a background tab runs late.

aiohttp does the handshake and parses frames. Its own `send` is a coroutine, which
would cost a task switch for every page of a broadcast. So messages are written here, straight to the
transport: a server's frames are unmasked, and compression is off.
"""

import asyncio
import contextlib
import itertools
import logging
import socket
from collections.abc import Callable, Generator
from http import HTTPStatus
from struct import Struct

from aiohttp import WSCloseCode, WSMsgType, web
from aiohttp.abc import AbstractStreamWriter
from attrs import define, field

from ..config import WebLimits
from ..wire.browser_protocol import CLOSE_REASON_BYTES_MAX
from ..wire.http_messages import Problem, Request, header_lines

FINAL = 0x80
"""The bit of a frame's first byte that marks the last frame of a message."""
MEDIUM_HEAD, LONG_HEAD = Struct(">BBH"), Struct(">BBQ")
WITH_DATA = WSMsgType.BINARY, WSMsgType.TEXT
CLOSE_S = 2.0
CORKED_BYTES_MAX = 4 * 1024
"""Once this much output is collected, it is written at once, so that `draining` is up to date."""

SILENCE_CHECKS, PING_AT_CHECK = 6, 4
"""After how many checks in a row without a message a browser is dropped, and after how many it is
pinged."""
SILENCE_GROUPS = 100
"""Into how many groups `SilenceWatch` divides the connections."""
LAST_DATA_MS = Struct("52xI")
"""tcpi_last_data_recv, in the kernel's struct tcp_info."""
HANDSHAKE_HEADERS = ("Upgrade", "Connection", "Sec-WebSocket-Key", "Sec-WebSocket-Version")
SILENT = logging.getLogger("leftfold.web.http")
"""A disabled logger for aiohttp, which would otherwise log a traceback for a client's mistake."""
SILENT.disabled = True


async def _hand_to_aiohttp(request: Request) -> web.BaseRequest:
    """Give aiohttp the connection. It only takes one that begins with a handshake."""
    arrived: asyncio.Future[web.BaseRequest] = asyncio.get_running_loop().create_future()

    async def hold_open(handshake: web.BaseRequest) -> web.StreamResponse:
        arrived.set_result(handshake)
        return await asyncio.Future[web.StreamResponse]()  # Cancelled when the connection ends.

    server = web.Server(hold_open, handler_cancellation=True, access_log=None, logger=SILENT)
    headers = {name: request.header_list(name) for name in HANDSHAKE_HEADERS}
    head = b"GET / HTTP/1.1\r\nHost: leftfold\r\n%s\r\n" % header_lines(headers)
    request.is_last = True
    request.connection.switch_to(server(), head)
    return await arrived


def encoded(kind: WSMsgType, message: bytes) -> bytes:
    """Return a message as it goes on the wire."""
    first = FINAL | kind
    length = len(message)
    # In RFC 6455, the lengths 126 and 127 announce a length of 16 or 64 bits.
    if length < 126:
        return bytes((first, length)) + message
    if length < 1 << 16:
        return MEDIUM_HEAD.pack(first, 126, length) + message
    return LONG_HEAD.pack(first, 127, length) + message


@define(eq=False)
class WebSocket:
    """One connection."""

    response: web.WebSocketResponse
    transport: asyncio.Transport
    writer: AbstractStreamWriter
    limits: WebLimits
    on_writable: Callable[[], None] = lambda: None
    draining: asyncio.Task[None] | None = field(default=None, init=False)
    """Set while the browser has too much unread output."""
    _corked: bytes | None = field(default=None, init=False)
    """The output collected since `cork`, or None while messages are written at once."""
    _silent_checks: int | None = field(default=None, init=False)
    """How many checks have found the browser silent, or None unless the web server is waiting for a
    message."""

    @classmethod
    async def accept(cls, request: Request, limits: WebLimits) -> WebSocket:
        """Complete the handshake. Raises Problem if it is invalid, and ConnectionError."""
        response = web.WebSocketResponse(
            max_msg_size=limits.message_bytes_max + 1, compress=False, autoping=False
        )
        transport = request.connection.transport
        if transport.is_closing():
            raise ConnectionResetError
        try:
            writer = await response.prepare(await _hand_to_aiohttp(request))
        except web.HTTPException as error:
            raise Problem(HTTPStatus(error.status), error.reason, error.text or "") from None
        if transport.is_closing():
            raise ConnectionResetError
        transport.set_write_buffer_limits(high=limits.output_bytes_max)
        return cls(response, transport, writer, limits)

    async def receive(self) -> str | bytes | None:
        """The next message; None at the end of the connection."""
        while True:
            self._silent_checks = 0
            message = await self.response.receive()
            self._silent_checks = None
            if message.type in WITH_DATA:
                return message.data
            if message.type is WSMsgType.PING:
                self.send(WSMsgType.PONG, bytes(message.data))
                if self.draining is not None:
                    await asyncio.shield(self.draining)
            elif message.type is not WSMsgType.PONG:
                return None

    def check_silence(self) -> None:
        """Ping or drop a browser that has been silent for too long. Call this SILENCE_CHECKS times
        in `silence_s_max`. A browser with unread output is left to the time limit of `_drain`."""
        if self._silent_checks is None or self.draining is not None or self.transport.is_closing():
            return
        self._silent_checks += 1
        if self._silent_checks == PING_AT_CHECK:
            self.send(WSMsgType.PING, b"")
        elif self._silent_checks >= SILENCE_CHECKS and not self._is_uploading():
            self.transport.abort()

    def _is_uploading(self) -> bool:
        """Return whether data is still arriving. On a slow link, one message may take longer than
        the limit on silence."""
        connection: socket.socket = self.transport.get_extra_info("socket")
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, LAST_DATA_MS.size)
        (since_ms,) = LAST_DATA_MS.unpack(info)
        return 0 < since_ms < 1000 * self.limits.silence_s_max / SILENCE_CHECKS

    def send(self, kind: WSMsgType, message: bytes) -> None:
        """Queue a message, unless the connection is closing."""
        self.send_encoded(encoded(kind, message))

    def send_encoded(self, data: bytes) -> None:
        """Queue the result of `encoded`, which many connections may share."""
        if self._corked is None:
            self._write(data)
            return
        self._corked += data  # This does not copy the first message.
        if len(self._corked) >= CORKED_BYTES_MAX:
            self.uncork()

    def cork(self) -> None:
        """Collect small messages until `uncork`, so that they take one write and one wakeup."""
        self._corked = b""

    def uncork(self) -> None:
        """Write what was collected."""
        corked, self._corked = self._corked, None
        if corked:
            self._write(corked)

    def _write(self, data: bytes) -> None:
        if self.response.closed or self.transport.is_closing():
            return
        self.transport.write(data)
        is_full = self.transport.get_write_buffer_size() > self.limits.output_bytes_max
        if is_full and self.draining is None:
            self.draining = asyncio.create_task(self._drain())

    async def _drain(self) -> None:
        """Wait until the browser has read its backlog, and drop it if that takes too long."""
        try:
            await asyncio.wait_for(self.writer.drain(), self.limits.slow_s_max)
        except TimeoutError, ConnectionError:
            self.transport.abort()
        self.draining = None
        self.on_writable()

    async def close(self, code: WSCloseCode, reason: str) -> None:
        """Send a close frame, and drop a browser that does not answer it soon."""
        # Cut the reason to the limit, without leaving a part of a character.
        short_reason = reason.encode()[:CLOSE_REASON_BYTES_MAX].decode(errors="ignore").encode()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                await self.response.close(code=code, message=short_reason)
                return
        self.transport.abort()


@define(eq=False)
class SilenceWatch:
    """Checks all connections for silence, one small group after another. So no check takes long, and
    browsers that have connected together are pinged at different times."""

    limits: WebLimits
    _groups: list[set[WebSocket]] = field(
        factory=lambda: [set[WebSocket]() for _ in range(SILENCE_GROUPS)], init=False
    )
    _count: int = field(default=0, init=False)

    @contextlib.contextmanager
    def watching(self, connection: WebSocket) -> Generator[None]:
        """Include a connection during the block."""
        self._count += 1
        group = self._groups[self._count % SILENCE_GROUPS]
        group.add(connection)
        try:
            yield
        finally:
            group.remove(connection)

    async def run(self) -> None:
        """Check until cancelled."""
        step_s = self.limits.silence_s_max / SILENCE_CHECKS / SILENCE_GROUPS
        now_s = asyncio.get_running_loop().time
        due_s = now_s()
        for group in itertools.cycle(self._groups):
            # Time that the web server itself has lost is not made up for: it could not have listened.
            due_s = max(due_s + step_s, now_s())
            await asyncio.sleep(due_s - now_s())
            for connection in group:
                connection.check_silence()
