"""Lets one task sleep until there is work, and resumes it even without a turn of the event loop."""

import asyncio
from collections.abc import Awaitable

from attrs import define, field

from ....actors._native import wake
from ..request import Request


@define(eq=False)
class Wakeup:
    """A signal for one task. It remembers nothing, like a condition variable, so the task must look
    for work before it waits."""

    _waiter: Request = field(factory=lambda: Request(0, b"", b""), init=False)
    """What the task awaits. This request is never sent: it serves because a Request can resume its
    task at once, which a Future cannot."""

    def __attrs_post_init__(self) -> None:
        self._waiter.loop = asyncio.get_running_loop()

    def wait(self) -> Awaitable[None]:
        """Await this to sleep until the next notification."""
        self._waiter.overdue = False
        return self._waiter

    def notify(self) -> None:
        """If the task is waiting, resume it in the loop's next turn."""
        self._waiter.time_out()

    def notify_now(self) -> None:
        """If the task is waiting, run it until it waits again. Only a callback of the event loop may
        call this, since one task cannot run within another."""
        self._waiter.overdue = True
        wake([self._waiter], 1)
