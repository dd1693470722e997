"""TLS for clients: decrypts each connection and passes the plain bytes to the gateway's C code.

They go through a socket pair, so the C code handles a TLS client like any other. All its rules hold
unchanged: greeting, tokens, limits, slow readers, idle timeouts. When a client does not read, the
socket pair fills up and the C code notices. The price is two copies and two system calls for each
read, not for each frame.

Memory is bounded: a side is not read while more than WAITING_BYTES_MAX wait to be sent to the
other.

There is no timeout for the TLS handshake: a client that does not complete it has not sent HELLO
either, and is disconnected by the time limit for HELLO.
"""

import socket
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING

from attrs import define, field

from .._native import lib
from .python_sockets import IN, OUT, PythonSockets
from .tls import StreamBroken, TlsStream

if TYPE_CHECKING:
    from .._native import CData

READ_BYTES = 128 * 1024
WAITING_BYTES_MAX = 512 * 1024


@define(eq=False)
class TlsConnection:
    """One client: its TCP socket, and the socket pair's end that leads to the C code."""

    client: socket.socket
    plain: socket.socket
    stream: TlsStream
    to_client: bytearray = field(factory=bytearray, init=False)
    to_plain: bytearray = field(factory=bytearray, init=False)
    client_ended: bool = field(default=False, init=False)
    """The client has closed its side of the connection."""
    plain_ended: bool = field(default=False, init=False)
    """The C code has closed its side: the remaining bytes are sent, then the connection closes."""
    plain_shut: bool = field(default=False, init=False)
    client_shut: bool = field(default=False, init=False)

    def read_client(self) -> None:
        """Read once from the client, and decrypt. Raises OSError, StreamBroken."""
        try:
            data = self.client.recv(READ_BYTES)
        except BlockingIOError, InterruptedError:
            return
        if data:
            self.to_plain += self.stream.receive(data)
            self.to_client += self.stream.outgoing()
        if not data or self.stream.ended:
            self.client_ended = True

    def read_plain(self) -> None:
        """Read once from the C code, and encrypt. Raises OSError."""
        try:
            data = self.plain.recv(READ_BYTES)
        except BlockingIOError, InterruptedError:
            return
        if not data:
            self.plain_ended = True
            self.stream.end()
        elif self.stream.ready:
            self.stream.send(data)
        self.to_client += self.stream.outgoing()

    def flush(self) -> bool:
        """Send what both sockets accept. False: the connection is finished. Raises OSError."""
        _send(self.client, self.to_client)
        _send(self.plain, self.to_plain)
        if self.client_ended and not self.to_plain and not self.plain_shut:
            self.plain_shut = True
            self.plain.shutdown(socket.SHUT_WR)
        if self.plain_ended and not self.to_client:
            if not self.client_shut:
                self.client_shut = True
                self.client.shutdown(socket.SHUT_WR)
            return not self.client_ended
        return True

    def client_events(self) -> int:
        """The events to wait for on the client's socket."""
        reading = not self.client_ended and len(self.to_plain) < WAITING_BYTES_MAX
        return (IN if reading else 0) | (OUT if self.to_client else 0)

    def plain_events(self) -> int:
        """The events to wait for on the socket pair."""
        reading = not self.plain_ended and len(self.to_client) < WAITING_BYTES_MAX
        return (IN if reading else 0) | (OUT if self.to_plain else 0)


def _send(sock: socket.socket, waiting: bytearray) -> None:
    while waiting:
        try:
            del waiting[: sock.send(waiting)]
        except BlockingIOError, InterruptedError:
            return


@define(eq=False)
class TlsClients:
    """All TLS connections of clients."""

    context: ssl.SSLContext
    descriptors: PythonSockets
    gateway: CData
    trusts: Callable[[int], bool] | None = None
    """See `Gateway.trusts`."""
    failed: int = field(default=0, init=False)
    """The number of connections that ended with a TLS or socket error."""
    _connections: set[TlsConnection] = field(factory=set[TlsConnection], init=False)

    def accept(self, listener: socket.socket, count: int, now_ns: int) -> bool:
        """Accept up to `count` clients. Returns False once none are waiting. Raises OSError."""
        for _ in range(count):
            try:
                client, _ = listener.accept()
            except BlockingIOError, ConnectionAbortedError, InterruptedError:
                return False
            try:
                plain, adopted = socket.socketpair()
            except OSError:
                client.close()
                raise
            for sock in (client, plain, adopted):
                sock.setblocking(False)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            number = lib.gateway_adopt(self.gateway, adopted.fileno(), now_ns)
            if number < 0:
                for sock in (client, plain, adopted):
                    sock.close()
                continue
            adopted.detach()
            if self.trusts is not None and not self.trusts(client.fileno()):
                lib.gateway_distrust(self.gateway, number)
            self._begin(TlsConnection(client, plain, TlsStream(self.context, accepted=True)))
        return True

    def _begin(self, connection: TlsConnection) -> None:
        self._connections.add(connection)
        watch = self.descriptors.watch
        watch(connection.client.fileno(), IN, lambda events: self._on_client(connection, events))
        watch(connection.plain.fileno(), IN, lambda events: self._on_plain(connection, events))

    def _on_client(self, connection: TlsConnection, events: int) -> None:
        self._move(connection, client=bool(events & ~OUT), plain=False)

    def _on_plain(self, connection: TlsConnection, events: int) -> None:
        self._move(connection, client=False, plain=bool(events & ~OUT))

    def _move(self, connection: TlsConnection, *, client: bool, plain: bool) -> None:
        broken = False
        try:
            if client:
                connection.read_client()
            if plain:
                connection.read_plain()
        except StreamBroken:
            connection.to_client += connection.stream.outgoing()  # The TLS alert with the reason.
            broken = True
        except OSError:
            broken = True
        try:
            if connection.flush() and not broken:
                self.descriptors.change(connection.client.fileno(), connection.client_events())
                self.descriptors.change(connection.plain.fileno(), connection.plain_events())
                return
        except OSError:
            broken = True
        self.failed += broken
        self._end(connection)

    def _end(self, connection: TlsConnection) -> None:
        if connection not in self._connections:
            return
        self._connections.remove(connection)
        for sock in (connection.client, connection.plain):
            self.descriptors.forget(sock.fileno())
            sock.close()

    def close(self) -> None:
        """Close every connection."""
        for connection in [*self._connections]:
            self._end(connection)
