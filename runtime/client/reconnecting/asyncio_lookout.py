"""Makes and watches the connections that a `Lookout` (lookout.py) chooses, under asyncio. `Client`
and the web server use it.

It also runs the lookout's *scouts*, which are extra connections that only ask other replicas who
leads.
"""

import asyncio
import ssl
from collections.abc import Callable
from typing import Protocol, cast
from weakref import WeakValueDictionary

from attrs import define, field

from ...replica.host_address import is_numeric
from ..codec import ATTEMPT_S
from ..transport.asyncio_connection import Connection, set_done
from ..transport.asyncio_tls import Encryption
from ..transport.host_names import look_up
from .failover import CLOSED, Departure, on_exception
from .liveness import SILENCE_S
from .lookout import SCOUT_S, Lookout, Scout
from .reconnect import Address

Check = Callable[[float], tuple[Departure | None, bool, float]]
"""A function that takes the time, and returns the result of `Lookout.check`: why to leave the
connection (None to stay), whether to ping, and the seconds until the next check."""

HANDSHAKES_PER_TURN_MAX = 8

_turnstiles = WeakValueDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore]()
"""The semaphore that limits the new handshakes of each event loop."""


async def _wait_for_turn_to_shake_hands() -> None:
    """Let only a few TLS handshakes begin in each iteration of the event loop.

    If thousands of clients on one loop began together, all would time out before any had finished,
    again and again.
    """
    new_turnstile = asyncio.Semaphore(HANDSHAKES_PER_TURN_MAX)
    # Each task holds the semaphore until the loop's next iteration.
    async with _turnstiles.setdefault(asyncio.get_running_loop(), new_turnstile):
        await asyncio.sleep(0)


class Watched(Protocol):
    """A client's connection to its replica, which is also an asyncio protocol."""

    greeted: asyncio.Future[None]
    lost: asyncio.Future[None]

    def ping(self) -> None: ...
    def leave(self, departure: Departure) -> None: ...


@define(eq=False)
class Watcher:
    """Checks a connection when that is due, and whenever a scout has news."""

    tls: ssl.SSLContext | None
    token: str = field(repr=False)
    _alarm: asyncio.Future[None] | None = field(default=None, init=False)
    """The future for which `_watch` waits between two checks. `wake` completes it."""
    _tasks: set[asyncio.Task[None]] = field(factory=set["asyncio.Task[None]"], init=False)

    async def use(
        self,
        connection: Watched,
        lookout: Lookout,
        check: Check,
        connect_s: float,
        on_connected: Callable[[], None] = lambda: None,
        on_cancelled: Callable[[], None] = lambda: None,
    ) -> None:
        """Connect to the next address, and watch the connection until it ends.

        The connection has then been told why it ended, through `leave`. If there is no other
        address to try, connecting may take `connect_s`, but at most SILENCE_S. `on_cancelled` may
        still write to the connection.
        """
        address, pause_s = lookout.next(asyncio.get_running_loop().time())
        if pause_s:
            await asyncio.sleep(pause_s)
        if self.tls is not None:
            await _wait_for_turn_to_shake_hands()
        attempt_s = ATTEMPT_S if lookout.addresses.several else min(connect_s, SILENCE_S)
        try:
            async with asyncio.timeout(attempt_s):
                await self._connect(cast(asyncio.BaseProtocol, connection), address)
                on_connected()
                await connection.greeted
            await self._watch(connection, check)
        except (OSError, UnicodeError) as error:
            connection.leave(on_exception(error))
        except asyncio.CancelledError:
            on_cancelled()
            raise
        finally:
            connection.leave(CLOSED)

    async def _connect(self, protocol: asyncio.BaseProtocol, address: Address) -> None:
        """Connect to the first of the host's IP addresses that accepts, or raise the last error."""
        name, port = address
        hosts = [name]
        error = OSError("the name has no address")
        if not is_numeric(name):
            lookup = look_up(address)
            await asyncio.wrap_future(lookup.done)
            hosts = lookup.take()
        # A `Connection` does its own TLS, so asyncio is given none. Any other protocol, such as a
        # scout's, uses asyncio's TLS.
        tls = self.tls
        if tls is not None and isinstance(protocol, Connection):
            protocol.encryption, tls = Encryption(tls, name), None
        certified_name = None if tls is None else name
        for host in hosts:
            try:
                await asyncio.get_running_loop().create_connection(
                    lambda: protocol, host, port, ssl=tls, server_hostname=certified_name
                )
                return
            except ssl.SSLError:
                raise  # A TLS error says more than another IP address's refusal would.
            except OSError as failure:
                error = failure
        raise error

    async def _watch(self, connection: Watched, check: Check) -> None:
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
            # uvloop would round a shorter delay to 0.
            timer = loop.call_later(max(check_s, 0.001), self.wake)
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
        lookout.end_scouts()
        for task in self._tasks:
            task.cancel()

    async def _run(self, scout: Scout) -> None:
        connection = _ScoutConnection(scout, self)
        try:
            if self.tls is not None:
                await _wait_for_turn_to_shake_hands()
            async with asyncio.timeout(SCOUT_S):
                await self._connect(connection, scout.address)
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
            self.transport.write(
                self.scout.begin(self.watcher.token, has_tls=self.watcher.tls is not None)
            )

    def data_received(self, data: bytes) -> None:
        answer = self.scout.receive(data)
        if answer and self.transport is not None and not self.transport.is_closing():
            self.transport.write(answer)
        self.watcher.wake()
        if self.scout.is_over:
            set_done(self.lost)

    def connection_lost(self, exc: Exception | None) -> None:
        set_done(self.lost)
