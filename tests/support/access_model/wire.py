"""The real `WebServer.run` on the simulated clock, and connections that exchange bytes with it.

Only the listening socket is replaced. Clients reach the server through its HTTP parser, and parse
what it writes with libraries of their own.
"""

import asyncio
import contextlib
import io
import logging
import random
import secrets
import time
from types import SimpleNamespace
from unittest import mock

import httptools
from simulated_cluster import CLIENTS, SECOND
from simulated_cluster.network import Transport
from simulated_cluster.replica import EPOCH_NS
from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.protocol import State
from websockets.uri import parse_uri

from leftfold.runtime.web import process
from leftfold.runtime.web.http import ports

HOST, PORT = "127.0.0.1", 8080
EPOCH_S = EPOCH_NS / SECOND


class Site:
    """An address at which one web server after another listens."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.output = io.StringIO()
        """All that the web servers have printed, logged and sent."""
        self._make_protocol = None
        self._task = None
        self._transports = []
        self._pools = {}

    @contextlib.contextmanager
    def installed(self):
        """Give web servers this site, the simulated time and seeded session ids."""
        loop = self.cluster.loop
        with (
            mock.patch.object(ports, "_bind", self._bind),
            mock.patch.object(ports, "Listener", self._listener),
            mock.patch.object(process, "collect_in_steps", asyncio.Event().wait),
            mock.patch.object(time, "time", lambda: EPOCH_S + loop.time()),
            mock.patch.object(secrets, "token_bytes", random.Random(1).randbytes),
            mock.patch.object(logging.root, "handlers", [logging.StreamHandler(self.output)]),
            contextlib.redirect_stderr(self.output),
            contextlib.redirect_stdout(self.output),
        ):
            try:
                yield
            finally:
                loop.close()

    async def _bind(self, host, port):
        return [SimpleNamespace(getsockname=lambda: (HOST, PORT))]

    def _listener(self, bound, make_protocol, *_):
        self._make_protocol = make_protocol
        return SimpleNamespace(
            start=lambda: None, refuse_connections=self._stop_listening, close=self._stop_listening
        )

    def _stop_listening(self):
        self._make_protocol = None

    def start(self, config, app):
        """Run until a new web server listens. It has not reached the cluster yet."""
        is_ready = asyncio.Event()

        async def serve():
            server = process.WebServer(config, app)
            server.link.addresses.rng.seed(self.cluster.rng.random())
            await server.run(lambda *_: is_ready.set())

        self._task = self.cluster.spawn(serve())
        self.cluster.run_until(is_ready.is_set, "the web server listens")

    def stop(self):
        """Stop the web server, as SIGTERM does."""
        self._task.cancel()
        self.cluster.run_until(self._task.done, "the web server stops")
        while self._transports:
            self._transports.pop().close()

    def idle_connection(self, peer):
        """An HTTP connection from this address, which another user may have used before."""
        pool = self._pools.setdefault(peer, [])
        if not any(connection.is_idle for connection in pool):
            pool.append(HttpConnection(self, peer))
        return next(connection for connection in pool if connection.is_idle)

    def connect(self, peer, receive):
        """The client's end of a new connection from this address."""
        near, far = self.cluster.network.pair(CLIENTS, CLIENTS)

        def record(data):
            self.output.write((data or b"").decode("latin-1"))
            receive(data)

        def accept():
            if self._make_protocol is None:
                far.close()
                return
            protocol = self._make_protocol()
            self._transports.append(ServerTransport(self.cluster.loop, far, protocol, peer))
            protocol.connection_made(self._transports[-1])

        near.receive = record
        self.cluster.loop.call_soon(accept)
        return near


class ServerTransport(Transport):
    """The web server's end of a connection. Its client reads everything at once."""

    def __init__(self, loop, end, protocol, peer):
        super().__init__(loop, end, protocol)
        self._extra = {"peername": (peer, 40_000), "sockname": (HOST, PORT)}
        self._unread = []
        self._is_reading = True

    def get_protocol(self):
        return self._protocol

    def set_protocol(self, protocol):
        self._protocol = protocol

    def get_write_buffer_size(self):
        return 0

    def can_write_eof(self):
        return False

    def is_reading(self):
        return self._is_reading

    def pause_reading(self):
        self._is_reading = False

    def resume_reading(self):
        self._is_reading = True
        self._loop.call_soon(self._read)

    def _receive(self, data):
        self._unread.append(data)
        self._read()

    def _read(self):
        while self._unread and self._is_reading and not self.is_closing():
            super()._receive(self._unread.pop(0))


class WebSocket:
    """Calls `receive` with each message, and with None when the server closes the connection."""

    def __init__(self, site, peer, headers, receive):
        self._receive = receive
        self._unsent = []
        self._end = site.connect(peer, self._take)
        uri = parse_uri(f"ws://{HOST}:{PORT}/leftfold")
        self._protocol = ClientProtocol(uri, origin=f"http://{HOST}:{PORT}")
        handshake = self._protocol.connect()
        handshake.headers.update(headers)
        self._protocol.send_request(handshake)
        self._flush()

    def send(self, message):
        self._unsent.append(message)
        self._flush()

    def close(self):
        self._end.close()

    def _flush(self):
        while self._unsent and self._protocol.state is State.OPEN:
            message = self._unsent.pop(0)
            if isinstance(message, str):
                self._protocol.send_text(message.encode())
            else:
                self._protocol.send_binary(message)
        if data := b"".join(self._protocol.data_to_send()):
            self._end.send(data)

    def _take(self, data):
        if data is None:
            self._receive(None)
            return
        self._protocol.receive_data(data)
        for event in self._protocol.events_received():
            if not isinstance(event, Frame) or self._end.is_closed:
                continue
            if event.opcode is Opcode.TEXT:
                self._receive(bytes(event.data).decode())
            elif event.opcode is Opcode.BINARY:
                self._receive(bytes(event.data))
        self._flush()


class HttpConnection:
    """Sends one request at a time, and stays open for the next, as a proxy's connection does."""

    def __init__(self, site, peer):
        self._end = site.connect(peer, self._take)
        self._parser = httptools.HttpResponseParser(self)
        self._receive = None
        self._held = ""

    @property
    def is_idle(self):
        return self._receive is None and not self._end.is_closed

    def send(self, path, headers, body, receive, *, holds_body=False):
        """A POST if there is a body. Calls `receive` with the status and each part of the response's
        body, and then with the status and None. The status is None if the connection breaks."""
        self._receive = receive
        headers = {"Host": f"{HOST}:{PORT}", "Content-Length": len(body), **headers}
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        method = "POST" if body else "GET"
        self._held, sent = (body, "") if holds_body else ("", body)
        self._end.send(f"{method} {path} HTTP/1.1\r\n{lines}\r\n{sent}".encode())

    def finish_upload(self):
        self._end.send(self._held.encode())
        self._held = ""

    def close(self):
        self._end.close()

    def _take(self, data):
        if data is not None:
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserCallbackError as error:
                raise error.__context__ from None
        elif self._receive is not None:
            self._receive(None, None)

    # What the parser calls

    def on_body(self, part):
        self._receive(self._parser.get_status_code(), part)

    def on_message_complete(self):
        receive, self._receive = self._receive, None
        if self._held or not self._parser.should_keep_alive():
            self.close()
        receive(self._parser.get_status_code(), None)
