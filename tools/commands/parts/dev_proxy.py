"""Gives the web server and the app's own routes one origin under `leftfold dev`, as nginx does in
production.

It reads only the head of a connection's first request, and then copies bytes both ways. So that the
next request is routed too, it asks the server to close the connection after its response. Each
direction has a thread: unlike asyncio, that still reads the response to an upload that was cut short.
"""

import re
import socket
import threading
from contextlib import suppress

from attrs import define, field

from ...replicas.own_routes import OwnRoutes

LOOPBACK = "127.0.0.1"
CHUNK_BYTES = HEAD_BYTES_MAX = 64 * 1024
LINGER_S = 5.0
"""How long a client may go on sending after the response."""
ACCEPT_PAUSE_S = 0.1
END_OF_HEAD = b"\r\n\r\n"
CONNECTION = re.compile(rb"\r\nconnection:[^\r]*", re.IGNORECASE)
WEBSOCKET = re.compile(rb"\r\nupgrade: *websocket", re.IGNORECASE)
BAD_GATEWAY = (
    b"HTTP/1.1 502 Bad Gateway\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
    b"Nothing listens on port %d. Start your service there, or name it as `app` under [routes].\n"
)


@define(eq=False)
class DevProxy:
    """Accepts the connections of a listening socket, from `start` to `stop`."""

    listener: socket.socket
    web_port: int
    routes: OwnRoutes
    _stopping: threading.Event = field(factory=threading.Event, init=False)

    def start(self) -> None:
        """Start accepting connections, in a thread."""
        threading.Thread(target=self._accept, name="proxy", daemon=True).start()

    def stop(self) -> None:
        """Stop accepting connections. Those that are open end when their servers do."""
        self._stopping.set()
        self.listener.shutdown(socket.SHUT_RDWR)  # This interrupts `accept`.

    def _accept(self) -> None:
        while not self._stopping.is_set():
            try:
                client, _ = self.listener.accept()
            except OSError:  # For example, the process is out of descriptors.
                self._stopping.wait(ACCEPT_PAUSE_S)
            else:
                threading.Thread(target=self._serve, args=[client], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.socket() as server, suppress(OSError):
            head, is_whole, rest = _read_head(client).partition(END_OF_HEAD)
            if not is_whole:
                return
            target = head.partition(b" ")[2].decode("latin-1")
            port = self.routes.port if target.startswith(self.routes.paths) else self.web_port
            if server.connect_ex((LOOPBACK, port)):
                client.sendall(BAD_GATEWAY % port)
                client.shutdown(socket.SHUT_WR)
                _discard_input(client)
            else:
                server.sendall(_as_last_request(head) + END_OF_HEAD + rest)
                _relay(client, server)


def _read_head(client: socket.socket) -> bytes:
    """Read the head of a request. The result may hold more than the head, or less if the head is
    too long or never ends."""
    received = b""
    while END_OF_HEAD not in received and len(received) <= HEAD_BYTES_MAX:
        if not (data := client.recv(CHUNK_BYTES)):
            break
        received += data
    return received


def _as_last_request(head: bytes) -> bytes:
    """Change a request's head so that the server closes the connection after its response. The
    request for a WebSocket is left as it is."""
    return head if WEBSOCKET.search(head) else CONNECTION.sub(b"", head) + b"\r\nConnection: close"


def _relay(client: socket.socket, server: socket.socket) -> None:
    def send_request() -> None:
        _copy(client, server)
        _discard_input(client)

    sending = threading.Thread(target=send_request, daemon=True)
    sending.start()
    _copy(server, client)
    sending.join(LINGER_S)
    client.shutdown(socket.SHUT_RDWR)


def _copy(source: socket.socket, sink: socket.socket) -> None:
    """Pass on all data and its end, until either side fails."""
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(CHUNK_BYTES):
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_WR)


def _discard_input(client: socket.socket) -> None:
    """Read and drop what the client still sends. Closing a socket with unread input would reset it,
    which can destroy the response."""
    with suppress(OSError):
        while client.recv(CHUNK_BYTES):
            pass
