"""One HTTP connection: it passes its requests to the routes, and writes their responses.

Guarantees: requests are answered one at a time and in order, each in a task and a context of its own.
That task is cancelled if the client hangs up. A client that does not read is not read either, and one
that stalls is dropped. A server that stops answers every POST that has arrived. Without an answer,
a proxy could not safely repeat the POST, and a browser would repeat it although it may have run.

A request passes `data_received`, `_advance` (which parses it and starts its task), `_answer` and
`_respond`. Then `_end_request` turns to the next one. A handler may instead take the connection
over, for a stream (`start_stream`) or a WebSocket (`switch_to`).

Bodies above SMALL_BODY_BYTES are *large*. Those of all connections share one budget of memory,
BODIES_BYTES_MAX, from which each connection reserves its part as the body arrives.

Two periodic checks close connections. `_check_progress` drops a client that has stalled, and
`close_if_idle` is called while the server stops. Both compare the kernel's counts of the
connection's bytes (traffic.py) with those of the check before.
"""

import asyncio
import contextvars
from collections.abc import Callable
from http import HTTPStatus
from typing import Protocol, cast

from attrs import define, field
from multidict import CIMultiDict

from ...metrics.server_metrics import ServerMetrics
from ...replica.server_socket import unmapped
from ..config import BODIES_BYTES_MAX, SMALL_BODY_BYTES, WebLimits
from ..wire.http_messages import (
    WITHOUT_BODY,
    Problem,
    Request,
    Response,
    busy,
    no_room_for_body,
    unknown_outcome,
)
from ..wire.outcomes import OUTCOMES
from .open_sockets import OpenSockets
from .proxies import TrustedProxies
from .request_reader import SLICE_BYTES, RequestReader
from .traffic import Traffic, traffic_of

IDLE_S_MAX = 3_630.0
"""How long an idle connection stays open. It must be longer than proxies keep one, or they could
send a request while it is being closed."""
LINGER_S = 10.0
"""How long the rest of a refused request is discarded. Closing at once would reset the connection,
and a client that is still sending would not see the response."""
STOP_ANSWER_S, STOP_S = 5.0, 8.0
"""How long a stopping server waits for its handlers, and how long it waits in all, so that the last
responses can reach their clients."""
STOP_IDLE_S, STOP_PROXY_IDLE_S = 0.5, 3.0
"""How long a client's and a proxy's connection must have been idle before a stopping server closes
it. Closing could lose a request that is on its way. A busy client sends its next request within
this time, and the response tells it to close. With the configuration that leftfold generates, nginx
closes its idle connections first."""
STOP_CHECK_S = 0.02
SLOW_UPLOAD_S = 2.0
"""A large body that is still arriving after this time gives way to a later one that finds no room."""
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"


class Handler(Protocol):
    """What answers the requests."""

    def early_refusal(self, request: Request) -> Response | None:
        """The response, if the request is not worth a task."""
        ...

    async def answer(self, request: Request) -> Response | None:
        """The response; None if the request has used its connection for a stream or a WebSocket."""
        ...

    def common_headers(self, request: Request) -> bytes:
        """The header lines that any response to this request gets."""
        ...


@define(eq=False)
class HttpServer:
    """What all connections share."""

    handler: Handler
    limits: WebLimits
    proxies: TrustedProxies
    metrics: ServerMetrics = field(factory=ServerMetrics)
    loop: asyncio.AbstractEventLoop = field(factory=asyncio.get_running_loop, init=False)
    context: contextvars.Context = field(factory=contextvars.copy_context, init=False)
    connections: set[HttpConnection] = field(factory=set, init=False)
    sockets: OpenSockets = field(factory=OpenSockets, init=False)
    bodies_bytes: int = field(default=0, init=False)
    """How much of BODIES_BYTES_MAX the large bodies of all connections use."""
    uploads: dict[HttpConnection, float] = field(factory=dict, init=False)
    """The connections on which a large body is arriving, and since when. The oldest comes first."""
    is_stopping: bool = field(default=False, init=False)

    def make_room(self, size: int, connection: HttpConnection) -> bool:
        """Refuse the oldest slow uploads until `size` more bytes fit into BODIES_BYTES_MAX, and
        return whether they fit. Only uploads that began before that of `connection` give way."""
        while self.bodies_bytes + size > BODIES_BYTES_MAX:
            oldest = next(iter(self.uploads), connection)
            if oldest is connection or self.loop.time() < self.uploads[oldest] + SLOW_UPLOAD_S:
                return False
            oldest.refuse_upload()
        return True

    async def stop(self, end_streams: Callable[[], None]) -> None:
        """Answer one more request on each connection, and close them all. `end_streams` ends the
        WebSockets and streams, and is called repeatedly, since more may begin."""
        self.is_stopping = True
        began_s = self.loop.time()
        try:
            while self.connections or self.sockets.handshakes:
                if self.loop.time() >= began_s + STOP_S:
                    break
                end_streams()
                is_overdue = self.loop.time() >= began_s + STOP_ANSWER_S
                for connection in [*self.connections]:
                    if is_overdue:
                        connection.abandon_request()
                    connection.close_if_idle()
                await asyncio.sleep(STOP_CHECK_S)
        finally:
            for handshake in self.sockets.handshakes:
                handshake.cancel()
            for connection in [*self.connections]:
                connection.transport.abort()
        if self.connections:
            await asyncio.wait([each.closed for each in self.connections], timeout=STOP_S)


class HttpConnection(asyncio.Protocol):
    """The protocol of one connection."""

    transport: asyncio.Transport
    _timer: asyncio.TimerHandle

    def __init__(self, server: HttpServer) -> None:
        self.closed: asyncio.Future[None] = server.loop.create_future()
        self._server = server
        self._reader = RequestReader(self, server.limits.body_bytes_max)
        self._peer = ""
        self.is_from_proxy = False
        self._task: asyncio.Task[None] | None = None
        self._successor: asyncio.Protocol | None = None
        """The protocol that the connection has switched to."""
        self._drained: asyncio.Event | None = None
        """An event that exists while the client has too much unread output."""
        self._is_reading = True
        self._is_lingering = False
        """Whether a malformed or oversized request was refused, and all further input is
        discarded."""
        self._is_chunked = False
        """Whether the response is a stream in chunked encoding."""
        self._reserved_bytes = 0
        """This connection's part of BODIES_BYTES_MAX."""
        self._is_abandoned = False
        """Whether a stopping server has given up waiting for the current request."""
        self._owes_response = False
        """Whether a request has a task and no response yet. If the connection ends then, the
        metrics count the request as abandoned."""
        self._idle_since_s = server.loop.time()
        self._was_within_request = False
        """Whether a check has found a request partly received, since the last response."""
        self._traffic: Traffic | None = None
        """The counts that the last check has seen, or None if there has been a response since."""

    # Callbacks of the event loop.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Note the peer."""
        self.transport = cast(asyncio.Transport, transport)
        host, *_ = transport.get_extra_info("peername") or ("",)
        self._peer = unmapped(host)
        self.is_from_proxy = self._server.proxies.includes(self._peer)
        self._server.connections.add(self)
        self._server.sockets.add(self, self.transport.abort)
        self._check_later()

    def data_received(self, data: bytes) -> None:
        """Start on a request once it is complete and the earlier requests are answered."""
        if self._successor is not None:
            self._successor.data_received(data)
        elif not self._is_lingering:
            self._reader.unread += data
            self._advance()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the current request."""
        self._server.connections.remove(self)
        self._server.sockets.remove(self)
        self.reserve_body(0)
        self._timer.cancel()
        self.closed.set_result(None)
        if self._owes_response:
            self._server.metrics.abandoned()
        if self._successor is None:
            self._reader.close()
        else:
            self._successor.connection_lost(exc)
        if self._task is not None:
            self._task.cancel()
        self._task = self._successor = None

    def pause_writing(self) -> None:
        """Start no further request."""
        self._drained = asyncio.Event()
        if self._successor is not None:
            self._successor.pause_writing()

    def resume_writing(self) -> None:
        """Go on with whatever has waited for the client to read."""
        if self._drained is not None:
            self._drained.set()
            self._drained = None
        if self._successor is not None:
            self._successor.resume_writing()
        elif self._task is None:
            # Do this later, since the transport may be in the middle of a write.
            self._server.loop.call_soon(self._advance)

    # Requests

    def client_address(self, headers: CIMultiDict[str]) -> str:
        """The IP address from which a request with these headers comes."""
        if not self.is_from_proxy:
            return self._peer
        return self._server.proxies.client_of(self._peer, headers.getall("X-Forwarded-For", ()))

    def _advance(self) -> None:
        """Take requests until one needs a task, or there are no more."""
        server, reader = self._server, self._reader
        while self._task is None and self._drained is None and not self.transport.is_closing():
            request = reader.next_request()
            if reader.body or self._reserved_bytes:
                self._reserve_arriving_body()
            if request is None:
                if reader.awaits_continue and not reader.has_ended:
                    reader.awaits_continue = False
                    self.transport.write(CONTINUE)
                break
            if request.awaits_continue:  # Java's client hangs without it, even if it has no body.
                self.transport.write(CONTINUE)
            if request.problem is not None:
                self._respond(request, request.problem.response())
            elif refusal := server.handler.early_refusal(request):
                self._respond(request, refusal)
            elif len(request.body) > SMALL_BODY_BYTES and not self.reserve_body(len(request.body)):
                self._respond(request, no_room_for_body().response())
            else:
                server.sockets.idle.pop(self, None)
                self._owes_response = True
                context = server.context.copy()
                self._task = server.loop.create_task(self._answer(request), context=context)
        # Stop reading from the socket while a whole slice of input waits to be parsed.
        if reader.unread or not self._is_reading:
            self._set_reading(len(reader.unread) < SLICE_BYTES)

    def _reserve_arriving_body(self) -> None:
        """Reserve room for as much of the body as has arrived, or else refuse the request."""
        if not self.reserve_body(len(self._reader.body)):
            self.refuse_upload()
        elif self._reserved_bytes:
            self._server.uploads.setdefault(self, self._server.loop.time())

    def refuse_upload(self) -> None:
        """Free the room of the body that is arriving, and answer with 503."""
        self._reader.refuse(no_room_for_body())
        self.reserve_body(0)
        self._server.loop.call_soon(self._advance)

    def reserve_body(self, size: int) -> bool:
        """Set this connection's part of BODIES_BYTES_MAX, until its current request is answered.
        Returns False if there is no room."""
        if size <= SMALL_BODY_BYTES:
            size = 0
            self._server.uploads.pop(self, None)
        growth = size - self._reserved_bytes
        if not self._server.make_room(growth, self):
            return False
        self._reserved_bytes = size
        self._server.bodies_bytes += growth
        return True

    def _set_reading(self, should_read: bool) -> None:
        if should_read == self._is_reading or self.transport.is_closing():
            return
        self._is_reading = should_read
        if should_read:
            self.transport.resume_reading()
        else:
            self.transport.pause_reading()

    async def _answer(self, request: Request) -> None:
        """Run the handler, and have its response written. This is the request's task."""
        try:
            response = await self._server.handler.answer(request)
        except BaseException:
            # Only a POST that a stopping server has cancelled gets a response here. Proxies and
            # browsers safely repeat any other request once its connection is dropped.
            is_abandoned_post = self._is_abandoned and request.method == "POST"
            if not is_abandoned_post:
                self.transport.abort()
                raise
            response = unknown_outcome("The web server has stopped.").response()
        if response is None or self._is_chunked:
            self._end_stream()
            self._end_request()
        else:
            # Python runs slower after a system call. So the other responses of this iteration
            # are built first, and then all are written in a row.
            self._server.loop.call_soon(self._finish, request, response)

    def _finish(self, request: Request, response: Response) -> None:
        try:
            self._respond(request, response)
        except BaseException:
            self.transport.abort()
            raise
        self._end_request()

    def _end_request(self) -> None:
        self._task = None
        if not self.closed.done():
            self._server.sockets.idle[self] = self.transport.abort
        if self._reserved_bytes:  # `_advance` would not free it while the client does not read.
            self.reserve_body(0)
        if self._reader.has_input:
            self._advance()

    # Responses

    def _respond(self, request: Request, response: Response) -> None:
        if self.transport.is_closing():
            return
        is_last = request.is_last or self._server.is_stopping
        head = response.head() + self._server.handler.common_headers(request)
        if response.status not in WITHOUT_BODY:
            head += b"Content-Length: %d\r\n" % len(response.body)
        if is_last:
            head += b"Connection: close\r\n"
        elif request.version == "1.0":
            head += b"Connection: keep-alive\r\n"
        body = b"" if request.method == "HEAD" else response.body
        if len(body) < SLICE_BYTES:
            self.transport.write(head + b"\r\n" + body)
        else:  # Joining them would copy a file for each client.
            self.transport.writelines((head + b"\r\n", body))
        self._owes_response = False
        self._server.metrics.answered(OUTCOMES.get(response.status, "failed"), request.read_ns)
        self._idle_since_s = self._server.loop.time()
        self._was_within_request = False
        self._traffic = None
        if request.problem is not None:
            self._linger()
        elif is_last:
            self.transport.close()

    def _linger(self) -> None:
        """End the output, and discard the client's input for LINGER_S before the connection is
        dropped."""
        self._is_lingering = True
        self._reader.unread = b""
        self._timer.cancel()
        self._timer = self._server.loop.call_later(LINGER_S, self.transport.abort)
        if self.transport.can_write_eof() and not self.transport.is_closing():
            self.transport.write_eof()

    def start_stream(self, request: Request, response: Response) -> None:
        """Send the head of a response whose body follows through `stream`, until the handler returns."""
        head = response.head() + self._server.handler.common_headers(request)
        self._is_chunked = request.version == "1.1"
        if self._is_chunked:
            head += b"Transfer-Encoding: chunked\r\n"
        if not self.transport.is_closing():
            self.transport.write(head + b"Connection: close\r\n\r\n")
            self._owes_response = False
            self._server.metrics.answered(OUTCOMES.get(response.status, "failed"), request.read_ns)

    async def stream(self, data: bytes) -> None:
        """Send a piece of the body, and wait until the client has room for more. Raises
        ConnectionError."""
        assert data, "an empty chunk would end the body"
        if self.transport.is_closing():
            raise ConnectionResetError
        self._write(b"%x\r\n%s\r\n" % (len(data), data) if self._is_chunked else data)
        if self._drained is not None:
            await self._drained.wait()
        await asyncio.sleep(0)  # A long stream must not hold up the other clients.

    def _end_stream(self) -> None:
        if self._drained is not None:  # The client does not read.
            self.transport.abort()
            return
        if self._is_chunked:
            self._write(b"0\r\n\r\n")
        self.transport.close()

    def _write(self, data: bytes) -> None:
        if not self.transport.is_closing():  # uvloop would raise.
            self.transport.write(data)

    def switch_to(self, protocol: asyncio.Protocol, first_data: bytes) -> None:
        """Pass everything that follows the current request to another protocol."""
        self._set_reading(True)
        self._successor = protocol
        self._owes_response = False
        self._reader.close()
        protocol.connection_made(self.transport)
        protocol.data_received(first_data + self._reader.unread)
        self._reader.unread = b""

    # Stopping

    def abandon_request(self) -> None:
        """Stop waiting for the handler, or for the rest of the request."""
        if self._task is not None:
            self._is_abandoned = True
            self._server.loop.call_soon(self._task.cancel)  # By then, the task has begun.
        elif self._is_within_request:
            self._reader.refuse(busy("The web server is stopping."))
            self._advance()

    def close_if_idle(self) -> None:
        """Close the connection if it has been idle for long enough, and since the last call."""
        now_s = self._server.loop.time()
        last_traffic = self._traffic
        self._traffic = traffic_of(self.transport)
        if self._task is not None or self._is_within_request or self._traffic.is_sending:
            self._idle_since_s = now_s
            return
        # If the kernel has moved bytes, it may hold a request that the event loop has not read yet.
        if self._traffic != last_traffic:
            return
        idle_s_max = STOP_PROXY_IDLE_S if self.is_from_proxy else STOP_IDLE_S
        if self.transport.is_closing():  # TLS waits for the peer to close too.
            self.transport.abort()
        elif now_s - self._idle_since_s >= idle_s_max:
            self.transport.close()

    @property
    def _is_within_request(self) -> bool:
        return self._reader.is_within_request and not self._reader.has_ended

    # Clients that stall

    def _check_later(self) -> None:
        server = self._server
        self._timer = server.loop.call_later(server.limits.slow_s_max, self._check_progress)

    def _check_progress(self) -> None:
        """Drop a client that has stalled since the last check. Thanks to this periodic check,
        single requests need no timers.

        A client has stalled if it has taken none of the pending output since the last check, or if
        two checks in a row find it within a request. An idle connection is closed after IDLE_S_MAX.
        """
        self._check_later()
        # Running requests and a stopping server have their own time limits.
        if self._task is not None or self._server.is_stopping:
            return
        last_traffic = self._traffic
        self._traffic = traffic_of(self.transport)
        if self._traffic.is_sending or self.transport.is_closing():
            delivered_bytes = self._traffic.delivered_bytes
            if last_traffic is not None and last_traffic.delivered_bytes == delivered_bytes:
                self.transport.abort()
        elif self._was_within_request:
            detail = "The request has taken too long to arrive."
            self._reader.refuse(Problem(HTTPStatus.REQUEST_TIMEOUT, "RequestTimeout", detail))
            self._advance()
        elif self._reader.is_within_request:
            self._was_within_request = True
        elif self._server.loop.time() - self._idle_since_s > IDLE_S_MAX:
            self.transport.close()
