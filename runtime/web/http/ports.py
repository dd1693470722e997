"""The web server's listening sockets. http_connection.py serves what they accept."""

import asyncio
import math
import os
import socket
import ssl
from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager, suppress
from functools import partial
from struct import Struct

from attrs import define, field

from ...errors import OperatorError
from ...metrics.server_metrics import ServerMetrics
from ...replica.host_address import address_text
from ...replica.server_socket import ANY_HOST, bound_socket, refuse_connections
from ..config import WebConfig
from ..load.overload import BacklogWatch
from .http_connection import HttpConnection, HttpServer
from .open_sockets import OpenSockets
from .proxies import TrustedProxies
from .routes import Routes

BACKLOG = 1_024
"""The length of the listen queue. With a longer one, a busy server would accept only connections
whose clients have given up."""
ACCEPTS_MIN, ACCEPTS_MAX = 2, 128
"""The range of how many connections are accepted in one iteration of the event loop. The number
doubles, and starts over after a slow iteration."""
SLOW_ITERATION_S = 0.15
"""An iteration of the event loop counts as slow after this time. A request takes about ten
iterations, so if more connections slowed them further, no request would be answered in time."""
PAUSE_S = 0.1
"""The pause after a failure to accept, such as for lack of file descriptors."""
LAST_ARRIVALS_S = 0.02
"""How long a server that stops waits for the TCP handshakes that are under way."""
BACKLOG_LENGTH = Struct("24xI")
"""The field tcpi_unacked of the kernel's struct tcp_info. For a listening socket, it holds the
number of connections that wait to be accepted."""


@asynccontextmanager
async def listening(
    routes: Routes,
    config: WebConfig,
    tls: ssl.SSLContext | None,
    on_swamped: Callable[[], None],
    end_streams: Callable[[], None],
    metrics: ServerMetrics | None = None,
) -> AsyncGenerator[int]:
    """Serve during the block. Yields the main port, and sets `api_port`. Raises OperatorError.

    Stopping has this order: the sockets that this process has bound refuse new connections,
    handshakes get LAST_ARRIVALS_S to finish, each listener accepts its backlog and closes, and then
    the server stops.
    """
    proxies = TrustedProxies(config.trusted_proxies)
    server = HttpServer(routes, config.limits, proxies, metrics or ServerMetrics())
    protocol = partial(HttpConnection, server)
    own_listeners: list[Listener] = []

    async def listen(option: str, port: int, inherited_fds: tuple[int, ...]) -> int:
        with explaining_failure(config.host, port, option):
            sockets = await sockets_of(config.host, port, inherited_fds)
            for bound in sockets:
                listener = Listener(bound, protocol, tls, BacklogWatch(on_swamped), server.sockets)
                cleanup.callback(listener.close)
                listener.start()
                if not inherited_fds:  # Otherwise, other web servers may go on with the socket.
                    own_listeners.append(listener)
        return sockets[0].getsockname()[1]

    async with AsyncExitStack() as cleanup:
        cleanup.push_async_callback(server.stop, end_streams)
        port = await listen("--port", config.port, config.listening_fds)
        if config.http_port is not None:
            routes.api_port = await listen("--http", config.http_port, config.http_fds)
        try:
            yield port
        finally:
            for listener in own_listeners:
                listener.refuse_connections()
            await asyncio.sleep(LAST_ARRIVALS_S)


@contextmanager
def explaining_failure(host: str, port: int, option: str) -> Generator[None]:
    """Turn a failure to listen into an OperatorError that names the port's option."""
    try:
        yield
    except OSError as error:
        problem = f"Cannot listen on {address_text((host, port))}: {error.strerror}"
        raise OperatorError(f"{problem}. Choose another port with {option}.") from None


async def sockets_of(host: str, port: int, inherited_fds: tuple[int, ...]) -> list[socket.socket]:
    """Return the port's sockets: the ones from the parent process, or else new ones. Raises
    OSError."""
    inherited = [socket.socket(fileno=descriptor) for descriptor in inherited_fds]
    return inherited or await _bind(host, port)


async def _bind(host: str, port: int) -> list[socket.socket]:
    """Return a socket for each usable address of the host. None of them listens yet."""
    if host == ANY_HOST:
        return [bound_socket(host, port)]
    loop = asyncio.get_running_loop()
    server = await loop.create_server(asyncio.Protocol, host, port, start_serving=False)
    with closing(server):
        return [socket.socket(fileno=os.dup(bound.fileno())) for bound in server.sockets]


@define(eq=False)
class Listener:
    """Accepts connections in batches. uvloop's own server takes one in each iteration of the loop,
    so a busy server would leave many clients in the backlog, unseen and unanswered."""

    bound: socket.socket
    protocol: Callable[[], asyncio.Protocol]
    tls: ssl.SSLContext | None
    backlog: BacklogWatch
    sockets: OpenSockets
    _loop: asyncio.AbstractEventLoop = field(factory=asyncio.get_running_loop, init=False)
    _accepted_s: float = field(default=0.0, init=False)
    _batch_size: int = field(default=ACCEPTS_MIN, init=False)
    _pause: asyncio.TimerHandle | None = field(default=None, init=False)

    def start(self) -> None:
        """Start listening. Raises OSError."""
        self.bound.setblocking(False)
        # Connections inherit this, so that the kernel notices a peer that has vanished.
        self.bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        self.bound.listen(BACKLOG)
        self._loop.add_reader(self.bound.fileno(), self._accept)

    def refuse_connections(self) -> None:
        """Let no more connections into the backlog."""
        refuse_connections(self.bound)

    def close(self) -> None:
        """Stop listening. The connections in the backlog are accepted first, since closing would
        reset them. All connections stay open."""
        with suppress(OSError):
            self._accept_up_to(BACKLOG + 1)
        self._loop.remove_reader(self.bound.fileno())
        self.bound.close()
        if self._pause is not None:
            self._pause.cancel()

    def _accept(self) -> None:
        now_s = self._loop.time()
        is_slow = now_s - self._accepted_s > SLOW_ITERATION_S
        self._accepted_s = now_s
        self._batch_size = ACCEPTS_MIN if is_slow else min(2 * self._batch_size, ACCEPTS_MAX)
        try:
            self._accept_up_to(self._batch_size)
        except OSError:
            self._loop.remove_reader(self.bound.fileno())
            self._pause = self._loop.call_later(PAUSE_S, self.start)
            return
        info = self.bound.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, BACKLOG_LENGTH.size)
        (length,) = BACKLOG_LENGTH.unpack(info)
        self.backlog.observe(length, now_s)

    def _accept_up_to(self, count: int) -> None:
        for _ in range(count):
            try:
                connection, _ = self.bound.accept()
            except BlockingIOError:
                return
            except ConnectionAbortedError:
                continue
            handshake = self._loop.create_task(self._establish(connection))
            self.sockets.handshakes.add(handshake)
            handshake.add_done_callback(self.sockets.handshakes.discard)

    async def _establish(self, connection: socket.socket) -> None:
        self.sockets.make_room()
        if self.tls is not None:  # The protocol gets the socket only after the handshake.
            handshake = asyncio.current_task()
            assert handshake is not None
            self.sockets.add(handshake, handshake.cancel)
            handshake.add_done_callback(self.sockets.remove)
        # The loop's time limit on closing TLS would cut off a slow download, so it is lifted.
        # `HttpConnection` itself drops a client that stalls.
        closing_s_max = None if self.tls is None else math.inf
        # If the client has left, or speaks no TLS, the loop closes the socket.
        with suppress(OSError):
            await self._loop.connect_accepted_socket(
                self.protocol, connection, ssl=self.tls, ssl_shutdown_timeout=closing_s_max
            )
