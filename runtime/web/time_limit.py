"""A timeout for code that runs once per request. It acts like `asyncio.timeout` at a fraction of the
cost, since all blocks have the same duration and so can share one timer."""

import asyncio
from types import TracebackType
from typing import Any

TIMER_S_MIN = 0.001
"""uvloop rounds a shorter delay to 0."""


class TimeLimit:
    """`with limit:` raises TimeoutError if its block takes too long. Any number of tasks of one event
    loop may be inside, but none twice."""

    def __init__(self, duration_s: float) -> None:
        self._duration_s = duration_s
        self._loop = asyncio.get_running_loop()
        self._deadlines_s: dict[asyncio.Task[Any], float] = {}
        """Each task's deadline, the earliest first."""
        self._timer: asyncio.TimerHandle | None = None

    def __enter__(self) -> None:
        task = asyncio.current_task(self._loop)
        assert task is not None
        self._deadlines_s[task] = self._loop.time() + self._duration_s
        if self._timer is None:
            self._timer = self._loop.call_later(self._duration_s, self._cancel_late)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        task = asyncio.current_task(self._loop)
        if task is None or kind is GeneratorExit:  # The garbage collector ends an abandoned task.
            return
        # A task's deadline is removed when the task is cancelled for being late.
        is_late = self._deadlines_s.pop(task, None) is None
        # If somebody else has cancelled the task too, it stays cancelled.
        if is_late and task.uncancel() == 0 and kind is asyncio.CancelledError:
            raise TimeoutError from error

    def expire_all(self) -> None:
        """End the blocks that are in progress, as if their time were up."""
        for task in self._deadlines_s:
            task.cancel()
        self._deadlines_s.clear()

    def _cancel_late(self) -> None:
        self._timer = None
        now_s = self._loop.time()
        while self._deadlines_s:
            task, deadline_s = next(iter(self._deadlines_s.items()))
            if deadline_s > now_s:
                delay_s = max(deadline_s - now_s, TIMER_S_MIN)
                self._timer = self._loop.call_later(delay_s, self._cancel_late)
                return
            del self._deadlines_s[task]
            task.cancel()
