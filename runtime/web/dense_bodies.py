"""Requests with very many values. Checking a value or calling its constructor takes microseconds,
so one such body could stall the event loop for seconds.

Guarantees: a body with more values than a message can hold is never parsed. Other dense bodies are read
in a thread, one at a time, since their values take far more memory than their text.
"""

import asyncio
import sys
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from attrs import define, field

from ...actors.codec.integers import decode_untyped
from ...actors.limit_warnings import REQUEST_REMEDY
from ...actors.limits import MESSAGE_BYTES_MAX
from .http_messages import too_large

T = TypeVar("T")
DENSE_VALUES = 2_000
VALUES_MAX = MESSAGE_BYTES_MAX
"""Each takes at least one byte of the message."""
SWITCH_S = 0.0002
"""The event loop waits this long for the interpreter after each system call. The default is 5 ms."""


def is_dense(body: bytes) -> bool:
    """Whether a JSON body should be read in the thread."""
    return len(body) > DENSE_VALUES and _count_values(body) > DENSE_VALUES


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


def check_value_count(body: bytes) -> None:
    """Raises Problem if no message can hold that many."""
    if len(body) > VALUES_MAX and _count_values(body) > VALUES_MAX:
        raise too_large(f"A request has at most {VALUES_MAX} values: {REQUEST_REMEDY}.")


def _count_values(body: bytes) -> int:
    """Each value follows a comma, or is the first in its array or object."""
    unescaped = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    outside_strings = b'"'.join(unescaped.split(b'"')[::2])
    count = outside_strings.count
    return count(b",") + count(b"[") + count(b"{") - count(b"[]") - count(b"{}")


@define(eq=False)
class DenseBodies:
    """The line for the thread. A page has at most one place in it, and HTTP limits `waiting`."""

    waiting: int = field(default=0, init=False)
    _turn: asyncio.Lock = field(factory=asyncio.Lock, init=False)

    async def read(self, work: Callable[[], T]) -> T:
        """The result of a function that changes no state of the server."""
        self.waiting += 1
        try:
            await self._turn.acquire()
        finally:
            self.waiting -= 1
        reading = asyncio.get_running_loop().run_in_executor(None, _with_quick_switches, work)
        reading.add_done_callback(self._end_turn)
        try:
            return await asyncio.shield(reading)  # The thread goes on if the client hangs up.
        finally:
            del reading  # Its exception refers to this frame, and that cycle would keep the values.

    def _end_turn(self, reading: "asyncio.Future[T]") -> None:
        self._turn.release()
        reading.exception()  # Or asyncio would log the Problem of a client that has hung up.


def _with_quick_switches(work: Callable[[], T]) -> T:
    usual_s = sys.getswitchinterval()
    sys.setswitchinterval(SWITCH_S)
    try:
        return work()
    finally:
        sys.setswitchinterval(usual_s)
