"""Cancels an effect's coroutine when its lease expires, and notices a call that goes on
nonetheless.

An *attempt* is one call of an effect's function, and its *lease* is the time that the cluster
allows for it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from attrs import define, field

from ...actors.effect import Attempt

OVERDUE_S = 0.1
"""How long after the end of its lease an attempt counts as overdue. A coroutine that is cancelled
at that end has this long to stop, and to report its timeout itself."""


@define(eq=False)
class LeaseTimer:
    """The timer of one attempt's lease. It runs from its creation until `stop`."""

    task: asyncio.Task[Any]
    """The task that runs the attempt."""
    lease_s: float
    on_overdue: Callable[[], None]
    """Called if the attempt has not ended OVERDUE_S after its lease."""
    _timer: asyncio.TimerHandle = field(init=False)
    _has_expired: bool = field(default=False, init=False)
    _is_awaiting: bool = field(default=False, init=False)
    """Whether the task is inside of `limit`. Only then may it be cancelled."""
    _has_cancelled: bool = field(default=False, init=False)
    """Whether this timer has cancelled the task, as opposed to someone else."""

    def __attrs_post_init__(self) -> None:
        self._timer = self.task.get_loop().call_later(self.lease_s, self._expire)

    def stop(self) -> None:
        """Stop the timer, because the attempt has ended."""
        self._timer.cancel()

    async def limit(self, work: Awaitable[object], attempt: Attempt, *, interrupt: bool) -> object:
        """Await a function's coroutine. It is cancelled when the lease expires, and with
        `interrupt`, also when its effect is cancelled."""
        self._is_awaiting = True
        if interrupt:
            attempt.interrupt = self._cancel
        # The function ran in a thread, and returned the coroutine only after the lease had ended.
        if self._has_expired:
            self._cancel()
        try:
            return await work
        except asyncio.CancelledError as cancellation:
            if not self._has_cancelled:
                raise
            if interrupt and attempt.is_cancelled:
                raise InterruptedError("the effect was cancelled") from None
            reason = f"no result within the lease of {self.lease_s:g} s"
            raise TimeoutError(reason) from cancellation
        finally:
            self._is_awaiting, attempt.interrupt = False, None
            if self._has_cancelled:
                self.task.uncancel()

    def _expire(self) -> None:
        self._has_expired = True
        self._timer = self.task.get_loop().call_later(OVERDUE_S, self.on_overdue)
        self._cancel()

    def _cancel(self) -> None:
        if self._is_awaiting and not self._has_cancelled:
            self._has_cancelled = True
            self.task.cancel()
