"""The asyncio tasks that wait until a window has room: first come, first served.

The client now queues requests in its session. This class remains because it was released.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any

from attrs import define, field


@define(eq=False)
class WindowQueue:
    """The queue of one window. `room` returns how many more requests it takes."""

    room: Callable[[], int]
    _queue: deque[asyncio.Future[None]] = field(factory=deque["asyncio.Future[None]"], init=False)
    _granted: int = field(default=0, init=False)
    """Callers that were let in and have not run yet."""

    async def take(self, over: asyncio.Future[Any]) -> None:
        """Wait until there is room, which the caller must use at once. If `over` is done before,
        raise its error."""
        while self._queue or self.room() - self._granted <= 0:
            turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._queue.append(turn)
            try:
                await asyncio.wait({turn, over}, return_when=asyncio.FIRST_COMPLETED)
                if over.done():
                    over.result()
            except BaseException:
                self._give_up(turn)
                raise
            if turn.done():
                self._granted -= 1
                if self.room() > 0:
                    return

    def _give_up(self, turn: asyncio.Future[None]) -> None:
        if turn.done():
            self._granted -= 1
        turn.cancel()
        self.give()  # If it had been given room, the next one gets it.

    def give(self) -> None:
        """There may be room."""
        while self._queue and (self._queue[0].done() or self.room() - self._granted > 0):
            turn = self._queue.popleft()
            if not turn.done():
                turn.set_result(None)
                self._granted += 1

    def end(self) -> None:
        """The session is over: wake all waiting tasks, which then find out why."""
        while self._queue:
            turn = self._queue.popleft()
            if not turn.done():
                turn.set_result(None)
                self._granted += 1
