"""Requests with very many values. Checking a value or calling its constructor takes microseconds,
so one such body could stall the event loop for seconds.

Guarantees: a body with more values than a message can hold is never parsed. Other dense bodies are read
in a thread, one at a time, since their values take far more memory than their text. Users take
turns, and all guests together count as one user, since a guest can take any number of identities.
"""

import asyncio
import sys
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager
from typing import Any, TypeVar

from attrs import define, field

from ...actors.codec.integers import decode_untyped
from ...actors.limit_warnings import REQUEST_REMEDY
from ...actors.limits import MESSAGE_BYTES_MAX
from .cluster_calls import TurnedAway
from .http_connection import BODIES_BYTES_MAX, SMALL_BODY_BYTES
from .http_messages import too_large
from .principal import Principal
from .waiting_room import Ticket, WaitingRoom

T = TypeVar("T")
DENSE_VALUES = 2_000
VALUES_MAX = MESSAGE_BYTES_MAX
"""Each takes at least one byte of the message."""
GUEST_BYTES_MAX = BODIES_BYTES_MAX // 2
"""For the waiting HTTP bodies of all guests. Small ones are rounded up, which limits their number."""
SWITCH_S = 0.0002
"""The event loop waits this long for the interpreter after each system call. The default is 5 ms."""


def is_dense(body: bytes) -> bool:
    """Whether a JSON body should be read in the thread. Raises Problem if it has too many values."""
    if len(body) <= DENSE_VALUES:
        return False
    count = _count_values(body)
    if count > VALUES_MAX:
        raise too_large(f"A request has at most {VALUES_MAX} values: {REQUEST_REMEDY}.")
    return count > DENSE_VALUES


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
    """Each value follows a comma, or is the first in its array or object."""
    unescaped = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    outside_strings = b'"'.join(unescaped.split(b'"')[::2])
    count = outside_strings.count
    return count(b",") + count(b"[") + count(b"{") - count(b"[]") - count(b"{}")


@define(eq=False)
class DenseBodies:
    """The line for the thread. A page has at most one place in it, and HTTP limits `http_count`."""

    http_count: int = field(default=0, init=False)
    _guest_bytes: int = field(default=0, init=False)
    _room: WaitingRoom = field(factory=lambda: WaitingRoom(is_limited=True, ceiling=1), init=False)

    @contextmanager
    def http_place(self, principal: Principal, size_bytes: int) -> Generator[None]:
        """Count an HTTP request while it waits. Raises TurnedAway if guests have used their part."""
        guest_bytes = 0 if principal.guest is None else max(size_bytes, SMALL_BODY_BYTES)
        if self._guest_bytes + guest_bytes > GUEST_BYTES_MAX:
            raise TurnedAway
        self._guest_bytes += guest_bytes
        self.http_count += 1
        try:
            yield
        finally:
            self._guest_bytes -= guest_bytes
            self.http_count -= 1

    async def read(self, work: Callable[[], T], caller: str) -> T:
        """The result of a function that changes no state of the server."""
        await self._wait_for_turn(caller)
        reading = asyncio.get_running_loop().run_in_executor(None, _with_quick_switches, work)
        reading.add_done_callback(self._end_turn)
        try:
            return await asyncio.shield(reading)  # The thread goes on if the client hangs up.
        finally:
            del reading  # Its exception refers to this frame, and that cycle would keep the values.

    async def _wait_for_turn(self, caller: str) -> None:
        started = asyncio.Event()
        ticket = Ticket(caller, asyncio.get_running_loop().time(), started.set)
        self._room.enter(ticket)
        try:
            await started.wait()
        except asyncio.CancelledError:
            if ticket.has_started:
                self._room.finish(None)
            else:
                self._room.withdraw(ticket)
            raise

    def _end_turn(self, reading: "asyncio.Future[T]") -> None:
        self._room.finish(None)
        reading.exception()  # Or asyncio would log the Problem of a client that has hung up.


def _with_quick_switches(work: Callable[[], T]) -> T:
    usual_s = sys.getswitchinterval()
    sys.setswitchinterval(SWITCH_S)
    try:
        return work()
    finally:
        sys.setswitchinterval(usual_s)
