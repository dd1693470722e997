"""Reads *dense* requests, which have very many values, without stalling other clients. Checking a
value or calling its constructor takes microseconds, so one such body could stall the event loop for
seconds.

Guarantees: a body with more values than a message can hold is never parsed. Other dense bodies are read
in a thread, one at a time, since their values take far more memory than their text. Users take
turns, and all guests together count as one user, since a guest can take any number of identities.
"""

import asyncio
import sys
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager
from typing import Any, TypeVar
from urllib.parse import unquote_to_bytes

from attrs import define, field

from ....actors.checks.notices.limit_warnings import REQUEST_REMEDY
from ....actors.codec.integers import decode_untyped
from ....actors.limits import MESSAGE_BYTES_MAX
from ..cluster.cluster_calls import TurnedAway
from ..config import BODIES_BYTES_MAX, SMALL_BODY_BYTES
from ..wire.http_messages import too_large
from .waiting_room import WaitingRoom

T = TypeVar("T")
DENSE_VALUES = 2_000
VALUES_MAX = MESSAGE_BYTES_MAX
"""The most values that a message can hold, since each takes at least one byte."""
SWITCH_S = 0.0002
"""Python's thread switch interval while a body is read. The event loop waits this long for the GIL
after each system call, and the default is 5 ms."""


def is_dense(body: bytes) -> bool:
    """Whether a JSON body should be read in the thread. Raises Problem if it has too many values."""
    if len(body) <= DENSE_VALUES:
        return False
    count = _count_values(body)
    if count > VALUES_MAX:
        raise too_large(f"A request has at most {VALUES_MAX} values: {REQUEST_REMEDY}.")
    return count > DENSE_VALUES


def is_dense_query(text: str) -> bool:
    """Whether a query string should be read in the thread. Its strings need no quotes, so their
    commas count too."""
    if len(text) <= DENSE_VALUES:
        return False
    plain = unquote_to_bytes(text.encode(errors="replace"))
    return sum(plain.count(mark) for mark in b"&,[{") > DENSE_VALUES


def are_dense(bodies: Iterable[bytes]) -> bool:
    """Whether these msgpack bodies, taken together, should be read in the thread."""
    count = 0
    for body in bodies:
        try:
            values: list[Any] = [decode_untyped(body)]
        except Exception:  # noqa: BLE001 (only a slower decoder reads objects as keys)
            return True
        while values:
            value = values.pop()
            if value.__class__ in (dict, list, tuple):
                count += len(value)
                if count > DENSE_VALUES:
                    return True
                values += value
                if value.__class__ is dict:
                    values += value.values()
    return False


def _count_values(body: bytes) -> int:
    """Count the values in JSON text. Each follows a comma, or is the first in its array or
    object."""
    unescaped = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    # Every remaining quote begins or ends a string, so every other piece lies outside of strings.
    outside_strings = b'"'.join(unescaped.split(b'"')[::2])
    count = outside_strings.count
    return count(b",") + count(b"[") + count(b"{") - count(b"[]") - count(b"{}")


@define(eq=False)
class DenseBodies:
    """The queue for the thread that reads dense bodies. A page has at most one body in it, and HTTP
    limits `http_count`."""

    http_count: int = field(default=0, init=False)
    _http_bytes: int = field(default=0, init=False)
    _room: WaitingRoom = field(factory=lambda: WaitingRoom(is_limited=True, ceiling=1), init=False)
    """A fair queue that lets one body be read at a time."""

    @contextmanager
    def http_place(self, size_bytes: int, has_room: Callable[[int, int], bool]) -> Generator[None]:
        """Count an HTTP request while it waits. Raises TurnedAway unless `has_room` accepts the
        bytes in use and their limit."""
        size_bytes = max(size_bytes, SMALL_BODY_BYTES)  # This limits the number of small ones.
        if not has_room(self._http_bytes + size_bytes, BODIES_BYTES_MAX):
            raise TurnedAway
        self._http_bytes += size_bytes
        self.http_count += 1
        try:
            yield
        finally:
            self._http_bytes -= size_bytes
            self.http_count -= 1

    async def read(self, work: Callable[[], T], caller: str) -> T:
        """Run `work` in the thread when it is this caller's turn, and return its result. `work`
        must change no state of the server."""
        loop = asyncio.get_running_loop()
        await self._room.wait_for_turn(caller, loop.time())
        reading = loop.run_in_executor(None, _with_quick_switches, work)
        reading.add_done_callback(self._end_turn)
        try:
            return await asyncio.shield(reading)  # The thread goes on if the client hangs up.
        finally:
            # The future's exception refers to this frame, and that cycle would keep the values
            # alive.
            del reading

    def _end_turn(self, reading: asyncio.Future[T]) -> None:
        self._room.finish(None)
        # Retrieve the exception, or asyncio would log the Problem of a client that has hung up.
        reading.exception()


def _with_quick_switches(work: Callable[[], T]) -> T:
    usual_s = sys.getswitchinterval()
    sys.setswitchinterval(SWITCH_S)
    try:
        return work()
    finally:
        sys.setswitchinterval(usual_s)
