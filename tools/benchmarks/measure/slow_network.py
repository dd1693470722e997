"""Simulates long links between servers on loopback, with proxies that delay every byte.

A proxy loses nothing and has no slow start, so a real network is never better than this one.
"""

import contextlib
import queue
import socket
import threading
import time
from collections.abc import Callable
from math import inf

from attrs import define, field

Address = tuple[str, int]
HOST = "127.0.0.1"
PIECE_BYTES = 32 * 1024
PIECES_MAX = 4096
QUEUE_S = 0.01
"""How many seconds' worth of data may wait for a link with limited bandwidth. The rest stays in the
sender's socket."""


@define(eq=False)
class Route:
    """One direction of a link. Its connections share the bandwidth."""

    delay_s: float
    bytes_per_s: float = inf
    _free_s: float = field(default=0.0, init=False)
    """When the link will have sent all that it has accepted so far."""
    _lock: threading.Lock = field(factory=threading.Lock, init=False)

    def send(self, size_bytes: int) -> float:
        """Wait until the link accepts this much, and return when it will arrive."""
        with self._lock:
            sent_s = max(self._free_s, time.monotonic()) + size_bytes / self.bytes_per_s
            self._free_s = sent_s
        _sleep_until(sent_s - QUEUE_S)
        return sent_s + self.delay_s


@define(eq=False)
class SlowNetwork:
    """A set of proxies, which run in threads of this process."""

    _listeners: list[socket.socket] = field(factory=list[socket.socket], init=False)

    def proxy(self, target: Address, outward: Route, back: Route) -> Address:
        """Return an address that leads to the target along these routes."""
        listener = socket.create_server((HOST, 0))
        self._listeners.append(listener)
        _in_background(lambda: _accept(listener, target, outward, back))
        return listener.getsockname()

    def close(self) -> None:
        """Accept no more connections. The open ones end with their servers."""
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()


def _accept(listener: socket.socket, target: Address, outward: Route, back: Route) -> None:
    with contextlib.suppress(OSError):  # The listener has been closed.
        while True:
            caller, _ = listener.accept()
            _in_background(lambda caller=caller: _connect(caller, target, outward, back))


def _connect(caller: socket.socket, target: Address, outward: Route, back: Route) -> None:
    with contextlib.suppress(OSError), caller, socket.create_connection(target) as called:
        for end in (caller, called):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        time.sleep(outward.delay_s + back.delay_s)  # TCP's handshake.
        answers = _in_background(lambda: _carry(called, caller, back))
        _carry(caller, called, outward)
        answers.join()


def _carry(source: socket.socket, target: socket.socket, route: Route) -> None:
    """Pass on one direction of a connection, including its end."""
    on_the_way = queue.Queue[tuple[float, bytes]](PIECES_MAX)

    def take() -> None:
        with contextlib.suppress(OSError):
            while piece := source.recv(PIECE_BYTES):
                on_the_way.put((route.send(len(piece)), piece))
        on_the_way.put((route.send(0), b""))

    _in_background(take)
    with contextlib.suppress(OSError):
        while True:
            arrival_s, piece = on_the_way.get()
            _sleep_until(arrival_s)
            if not piece:
                break
            target.sendall(piece)
        target.shutdown(socket.SHUT_RDWR)


def _sleep_until(due_s: float) -> None:
    left_s = due_s - time.monotonic()
    if left_s > 0:
        time.sleep(left_s)


def _in_background(work: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    return thread
