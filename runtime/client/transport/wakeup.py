"""Lets one task sleep until there is work, and resumes it even without a turn of the event loop."""

import asyncio
from collections.abc import Awaitable

from attrs import define, field

from ....actors._native import wake
from ..request import Request


@define(eq=False)
class Wakeup:
    """Like a condition variable, it remembers nothing: the task looks for work before it waits."""

    _loop: asyncio.AbstractEventLoop = field(factory=asyncio.get_running_loop, init=False)
    _waiter: Request | None = field(default=None, init=False)
    """It is never sent. A Future cannot resume its task at once, and a Request can."""

    def wait(self) -> Awaitable[None]:
        """Await this to sleep until the next notification."""
        waiter = self._waiter = Request(0, b"", b"")
        waiter.loop = self._loop
        return waiter

    def notify(self) -> None:
        """If the task is waiting, resume it in the loop's next turn."""
        waiter, self._waiter = self._waiter, None
        if waiter is not None:
            waiter.time_out()

    def notify_now(self) -> None:
        """If the task is waiting, run it until it waits again. Only a callback of the event loop may
        call this, since one task cannot run within another."""
        waiter, self._waiter = self._waiter, None
        if waiter is not None:
            waiter.overdue = True
            wake([waiter], 1)
