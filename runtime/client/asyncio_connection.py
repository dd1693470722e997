"""One connection of the asyncio client to a replica: bytes to frames, back-pressure, and why it
ended. asyncio_client.py decides what is sent and where to connect next."""

import asyncio
from typing import TYPE_CHECKING, Any, cast

from ..protocol import client_frames as frames
from .failover import Departure, on_exception

if TYPE_CHECKING:
    from .asyncio_client import Client


class Connection(asyncio.Protocol):
    """See the head of this file."""

    def __init__(self, client: "Client") -> None:
        self.client = client
        self.decoder = frames.Decoder()
        self.transport: asyncio.Transport | None = None
        self.writable = True
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.greeted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.departure: Departure | None = None
        """Why the connection ends; the first cause takes precedence."""
        self.retries = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # Other event loops, such as uvloop's, have transports that inherit nothing of asyncio's.
        self.transport = cast(asyncio.Transport, transport)
        self.transport.write(frames.hello(self.client.session.cluster_id, self.client.token))

    def data_received(self, data: bytes) -> None:
        try:
            received = self.decoder.receive(data)
        except frames.ProtocolError as error:
            self.leave(on_exception(error))
            return
        self.client._received(self, received)  # pyright: ignore[reportPrivateUsage]

    def connection_lost(self, exc: Exception | None) -> None:
        if self.departure is None and exc is not None:
            self.departure = on_exception(exc)
        set_outcome(self.lost, None)
        set_outcome(self.greeted, None)

    def pause_writing(self) -> None:
        self.writable = False

    def resume_writing(self) -> None:
        self.writable = True
        self.client._flush_soon()  # pyright: ignore[reportPrivateUsage]

    def leave(self, departure: Departure) -> None:
        """Close the connection for this reason."""
        self.departure = self.departure or departure
        self.close()

    def close(self) -> None:
        if self.transport is not None:
            self.transport.abort()


def set_outcome(
    future: "asyncio.Future[Any]", result: object, error: Exception | None = None
) -> bool:
    """Set a future's result or its error; False if it was done.

    To ask `done()` first is not enough. On Ctrl-C asyncio cancels the main task from a signal
    handler, which can run between any two steps of this program, and with the task the future that
    it waits for.
    """
    try:
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(error)
    except asyncio.InvalidStateError:
        return False
    return True
