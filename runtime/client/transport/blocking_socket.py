"""The socket of the blocking client: opening it by a deadline, and waiting until it is ready.

A *scout* is an extra connection, on which a client asks a replica who leads, to find out whether to
reconnect (../reconnecting/lookout.py). Each scout has a thread, since connecting blocks.

It also works where `select.poll` is missing, as it is under eventlet.
"""

import select
import socket
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from attrs import field, frozen

from ...replica.host_address import is_numeric
from ..reconnecting.failover import on_exception
from ..reconnecting.lookout import SCOUT_S, Scout
from ..reconnecting.reconnect import Address
from .host_names import look_up
from .turns import HOLD_S

SCOUT_READ_BYTES = 4096

Wait = Callable[[bool, float], bool]
"""A function that waits for a socket, and returns whether there is something to receive. Its
arguments are whether to wake also when there is room to write, and the timeout in seconds."""


def open_socket(
    address: Address, tls: ssl.SSLContext | None, attempt_s: float, deadline: float
) -> socket.socket:
    """Open a connected, non-blocking socket.

    The name lookup and each IP address get `attempt_s` each, since the first address may be
    unreachable. The deadline covers them all, and the handshake.
    """
    error = OSError("the name has no address")
    for host in _hosts_of(address, min(attempt_s, _left_s(deadline))):
        try:
            limit_s = min(attempt_s, _left_s(deadline))
            connected = socket.create_connection((host, address[1]), limit_s)
        except OSError as failure:
            error = failure
            continue
        try:
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls is not None:
                connected.settimeout(min(attempt_s, _left_s(deadline)))
                connected = tls.wrap_socket(connected, server_hostname=address[0])
            connected.setblocking(False)
        except BaseException:
            connected.close()
            raise
        return connected
    raise error


def waiter(connected: socket.socket) -> Wait:
    """Return the function that waits for this socket. It uses `poll` if possible, since `select`
    takes only low descriptor numbers."""

    def by_select(to_write: bool, timeout_s: float) -> bool:
        readable, _, failed = select.select(
            [connected], [connected] if to_write else [], [connected], timeout_s
        )
        return bool(readable or failed)

    def by_poll(to_write: bool, timeout_s: float) -> bool:
        poll.register(connected, select.POLLIN | (select.POLLOUT if to_write else 0))
        ready = poll.poll(timeout_s * 1000)
        # Any event but POLLOUT counts, since a read also reveals an error or a hang-up.
        return bool(ready and ready[0][1] & ~select.POLLOUT)

    if not hasattr(select, "poll"):
        return by_select
    poll = select.poll()
    return by_poll


@frozen
class ScoutThreads:
    """Connects each scout in a thread that ends by itself."""

    tls: ssl.SSLContext | None
    token: str = field(repr=False)

    def dispatch(self, scout: Scout) -> None:
        """Start the scout's thread."""
        thread = threading.Thread(
            target=self._run, args=[scout], name="leftfold scout", daemon=True
        )
        try:
            thread.start()
        except RuntimeError as error:  # There are too many threads, or the interpreter is exiting.
            scout.end(str(error))

    def wake(self) -> None:
        """Do nothing, since the blocking client checks after each read anyway."""

    def _run(self, scout: Scout) -> None:
        deadline = time.monotonic() + SCOUT_S
        try:
            with open_socket(scout.address, self.tls, SCOUT_S / 2, deadline) as connected:
                connected.settimeout(HOLD_S)
                connected.sendall(scout.begin(self.token, has_tls=self.tls is not None))
                while not scout.is_over and time.monotonic() < deadline:
                    with suppress(TimeoutError):
                        if not (data := connected.recv(SCOUT_READ_BYTES)):
                            break
                        if answer := scout.receive(data):
                            connected.sendall(answer)
        except (OSError, UnicodeError) as error:
            scout.end(on_exception(error).reason)
        finally:
            scout.end()


def _left_s(deadline: float) -> float:
    left_s = deadline - time.monotonic()
    if left_s <= 0:
        raise TimeoutError
    return left_s


def _hosts_of(address: Address, limit_s: float) -> list[str]:
    if is_numeric(address[0]):
        return [address[0]]
    lookup = look_up(address)
    lookup.done.result(min(limit_s, threading.TIMEOUT_MAX))
    return lookup.take()
