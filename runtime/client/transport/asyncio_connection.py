"""One connection of the asyncio client to a replica: bytes to frames, back-pressure, and why it
ended. asyncio_client.py decides what is sent and where to connect next."""

import asyncio
import contextlib
import ssl
from typing import cast

from ...protocol import client_frames as frames
from ..cluster_client import Link
from ..reconnecting.failover import CLOSED, Departure, on_exception
from .asyncio_tls import Encryption
lazy from ..asyncio_client import Client


class Connection(asyncio.BufferedProtocol):
    """The asyncio protocol that passes a socket's data to its client."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.link = Link()
        self.transport: asyncio.Transport | None = None
        self.encryption: Encryption | None = None
        """The connection's TLS, if any. Set it before connecting."""
        self._is_paused = False
        self.loop = asyncio.get_running_loop()
        self.lost: asyncio.Future[None] = self.loop.create_future()
        self.greeted: asyncio.Future[None] = self.loop.create_future()
        self.departure: Departure | None = None
        """Why the connection ends; the first cause takes precedence."""

    @property
    def is_writable(self) -> bool:
        """Whether the connection is open, and its peer keeps up."""
        return self._is_open and not self._is_paused

    @property
    def _is_open(self) -> bool:
        if self.encryption is not None and not self.encryption.is_open:
            return False
        return self.transport is not None and not self.transport.is_closing()

    def write(self, data: bytes) -> None:
        """Send data, or drop it if the connection is closing, where uvloop would raise."""
        if self.transport is not None and self._is_open:
            self.transport.write(data if self.encryption is None else self.encryption.encrypt(data))

    def ping(self) -> None:
        """Ask for a sign of life, unless earlier output is still waiting."""
        if self.is_writable:
            self.write(frames.ping(0))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # Other event loops, such as uvloop's, have transports that do not inherit from asyncio's.
        self.transport = cast(asyncio.Transport, transport)
        if self.encryption is None:
            self._greet()
        else:
            self._shake_hands(self.encryption)

    def _greet(self) -> None:
        self.write(self.client._greet(self.link))  # pyright: ignore[reportPrivateUsage]

    def _shake_hands(self, encryption: Encryption) -> None:
        assert self.transport is not None
        try:
            encryption.shake_hands()
        except ssl.SSLError as error:
            self.departure = self.departure or on_exception(error)
        if not self.transport.is_closing():
            self.transport.write(encryption.take_output())
        if self.departure is not None:
            self.close()
        elif encryption.is_open:
            self._greet()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.link.buffer if self.encryption is None else self.encryption.buffer

    def buffer_updated(self, nbytes: int) -> None:
        encryption = self.encryption
        if encryption is None:
            self._pass_on(nbytes)
            return
        encryption.receive(nbytes)
        if not encryption.is_open:
            self._shake_hands(encryption)
        while encryption.has_input and self._is_open:
            try:
                count = encryption.decrypt(self.link.buffer)
            except ssl.SSLError as error:
                self.leave(on_exception(error))
                return
            # `count` is 0 at the end of the stream, and None if the record is incomplete.
            if count:
                self._pass_on(count)
            elif count == 0:
                self.leave(CLOSED)

    def _pass_on(self, nbytes: int) -> None:
        self.client._received(self, nbytes)  # pyright: ignore[reportPrivateUsage]
        if self.link.unsent:
            self.write(self.link.unsent)
            self.link.unsent = b""

    def connection_lost(self, exc: Exception | None) -> None:
        if self.departure is None and exc is not None:
            self.departure = on_exception(exc)
        set_done(self.lost)
        set_done(self.greeted)

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        self.client._flush_soon()  # pyright: ignore[reportPrivateUsage]

    def leave(self, departure: Departure) -> None:
        """Close the connection for this reason."""
        self.departure = self.departure or departure
        self.close()

    def close(self) -> None:
        if self.transport is not None:
            self.transport.abort()


def set_done(future: asyncio.Future[None]) -> None:
    """Complete a future, unless it is done.

    Checking `done()` first is not enough. On Ctrl-C asyncio cancels the main task from a signal
    handler, which can run between any two steps of this program, and that also cancels the future
    that the task awaits.
    """
    with contextlib.suppress(asyncio.InvalidStateError):
        future.set_result(None)
