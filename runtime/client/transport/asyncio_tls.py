"""TLS for a connection of the asyncio client, in memory.

The event loop's own TLS raises an exception at the end of every read, and keeps a second flow
control and a buffer of 256 KiB. That made a lone command cost the client half as much again.
"""

import ssl

from attrs import define, field

READ_BYTES = 64 * 1024


@define(eq=False)
class Encryption:
    """The client's side of one TLS connection. Its methods raise ssl.SSLError."""

    context: ssl.SSLContext
    host: str
    """The server's certificate must name it."""
    buffer: memoryview = field(factory=lambda: memoryview(bytearray(READ_BYTES)), init=False)
    """The buffer into which the socket is read."""
    is_open: bool = field(default=False, init=False)
    """Whether the handshake is complete."""
    _incoming: ssl.MemoryBIO = field(factory=ssl.MemoryBIO, init=False)
    _outgoing: ssl.MemoryBIO = field(factory=ssl.MemoryBIO, init=False)
    _tls: ssl.SSLObject = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._tls = self.context.wrap_bio(self._incoming, self._outgoing, server_hostname=self.host)

    def shake_hands(self) -> None:
        """Advance the handshake. Send `take_output` afterwards, even if it has failed."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return
        self.is_open = True

    def take_output(self) -> bytes:
        """Take the bytes that TLS itself has to send, such as its handshake."""
        return self._outgoing.read()

    def encrypt(self, data: bytes) -> bytes:
        """The bytes for the socket."""
        self._tls.write(data)
        return self._outgoing.read()

    def receive(self, count: int) -> None:
        """Take the first `count` bytes of `buffer`, which were read from the socket."""
        self._incoming.write(self.buffer[:count])

    @property
    def has_input(self) -> bool:
        """Whether received bytes are waiting for `decrypt`."""
        return self._incoming.pending > 0

    def decrypt(self, to: memoryview) -> int | None:
        """Decrypt one record, for which `to` must have room. Returns its length, 0 at the end of
        the stream, or None if it is incomplete."""
        try:
            return self._tls.read(0, to)  # pyright: ignore[reportArgumentType, reportReturnType]
        except ssl.SSLWantReadError:
            return None
