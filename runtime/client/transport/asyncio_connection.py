"""One connection of the asyncio client to a replica: bytes to frames, back-pressure, and why it
ended. asyncio_client.py decides what is sent and where to connect next."""

import asyncio
import contextlib
from typing import cast

from ...protocol import client_frames as frames
from ..cluster_client import Link
from ..reconnecting.failover import Departure, on_exception
lazy from ..asyncio_client import Client


class Connection(asyncio.BufferedProtocol):
    """The asyncio protocol that passes a socket's data to its client."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.link = Link()
        self.transport: asyncio.Transport | None = None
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
        return self.transport is not None and not self.transport.is_closing()

    def write(self, data: bytes) -> None:
        """Drop the data if the connection is closing: uvloop would raise."""
        if self.transport is not None and self._is_open:
            self.transport.write(data)

    def ping(self) -> None:
        """Ask for a sign of life, unless earlier output is still waiting."""
        if self.is_writable:
            self.write(frames.ping(0))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # Other event loops, such as uvloop's, have transports that do not inherit from asyncio's.
        self.transport = cast(asyncio.Transport, transport)
        self.write(self.client._greet(self.link))  # pyright: ignore[reportPrivateUsage]

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.link.buffer

    def buffer_updated(self, nbytes: int) -> None:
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
