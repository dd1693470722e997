"""The sockets and the timer of a Lookout under asyncio, for `Client` and the web server."""

import asyncio
import ssl
from collections.abc import Callable
from typing import Protocol, cast

from attrs import define, field

from ..protocol import client_frames as frames
from .asyncio_connection import set_done
from .failover import Departure, on_exception
from .lookout import SCOUT_S, Lookout, Scout


class Watched(Protocol):
    """A client's connection to its replica."""

    lost: "asyncio.Future[None]"

    def ping(self) -> None: ...
    def leave(self, departure: Departure) -> None: ...


@define(eq=False)
class Watcher:
    """Checks a connection when that is due, and whenever a scout has news."""

    tls: ssl.SSLContext | None
    token: str = field(repr=False)
    _alarm: "asyncio.Future[None] | None" = field(default=None, init=False)
    _tasks: "set[asyncio.Task[None]]" = field(factory=set["asyncio.Task[None]"], init=False)

    async def watch(
        self, connection: Watched, check: Callable[[float], tuple[Departure | None, bool, float]]
    ) -> None:
        """Until the connection ends. `check` takes the time, and calls `Lookout.check`."""
        loop = asyncio.get_running_loop()
        connection.lost.add_done_callback(self.wake)
        while not connection.lost.done():
            departure, ping, check_s = check(loop.time())
            if departure is not None:
                connection.leave(departure)
                return
            if ping:
                connection.ping()
            self._alarm = loop.create_future()
            timer = loop.call_later(max(check_s, 0.001), self.wake)  # uvloop rounds less to 0.
            try:
                await self._alarm
            finally:
                timer.cancel()

    def wake(self, _: object = None) -> None:
        """Check now."""
        if self._alarm is not None:
            set_done(self._alarm)

    def dispatch(self, scout: Scout) -> None:
        """Connect a scout."""
        task = asyncio.create_task(self._run(scout))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self, lookout: Lookout) -> None:
        """End all scouts."""
        lookout.recall()
        for task in self._tasks:
            task.cancel()

    async def _run(self, scout: Scout) -> None:
        connection = _ScoutConnection(scout, self)
        try:
            async with asyncio.timeout(SCOUT_S):
                host = None if self.tls is None else scout.address[0]
                await asyncio.get_running_loop().create_connection(
                    lambda: connection, *scout.address, ssl=self.tls, server_hostname=host
                )
                await connection.lost
        except (OSError, UnicodeError) as error:
            scout.end(on_exception(error).reason)
        finally:
            scout.end()
            if connection.transport is not None:
                connection.transport.abort()


class _ScoutConnection(asyncio.Protocol):
    def __init__(self, scout: Scout, watcher: Watcher) -> None:
        self.scout, self.watcher = scout, watcher
        self.transport: asyncio.Transport | None = None
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if not self.transport.is_closing():
            self.transport.write(frames.greeting(self.scout.cluster_id, self.watcher.token))

    def data_received(self, data: bytes) -> None:
        self.scout.receive(data)
        self.watcher.wake()
        if self.scout.is_over:
            set_done(self.lost)

    def connection_lost(self, exc: Exception | None) -> None:
        set_done(self.lost)
