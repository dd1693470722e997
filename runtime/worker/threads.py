"""The threads in which a worker calls `def` functions.

They are used again, so a function can keep a database connection in a `threading.local`. Such a
connection may break, or be closed while it is idle. So all threads are replaced after a function has
raised, and after an idle time: a retry never inherits what made its last attempt fail.

A call never waits for a thread, so a function that hangs delays no other. The worker limits its slots
and its hung calls, and with them the threads and both queues. `ThreadPoolExecutor` would not do,
because its threads keep the process from ending while a function hangs.
"""

import asyncio
import contextvars
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Any

from attrs import define, field

IDLE_MAX_S = 10.0
"""After this idle time, all threads are replaced. Servers keep idle connections for longer, and one
new thread in this time costs nothing."""


@define(eq=False)
class _Call:
    """One call of a function. Its error is kept here, because futures treat some specially."""

    function: Callable[..., object]
    arguments: tuple[object, ...]
    context: contextvars.Context
    ended: asyncio.Future[None]
    result: object = None
    error: BaseException | None = None


@define(eq=False)
class _Generation:
    """Threads that are replaced together."""

    calls: SimpleQueue[_Call | None] = field(factory=SimpleQueue[_Call | None])
    """A thread ends when it takes None."""
    threads: int = 0
    busy: int = 0


@define(eq=False)
class Threads:
    """A pool for the tasks of one event loop."""

    _generation: _Generation = field(factory=_Generation, init=False)
    _last_call_s: float = field(default=0.0, init=False)
    _ended: deque[tuple[_Generation, _Call]] = field(
        factory=deque[tuple[_Generation, _Call]], init=False
    )
    """The calls that have ended, and whose tasks the event loop has yet to resume."""
    _is_waking_loop: bool = field(default=False, init=False)
    """Whether `_resume_tasks` is already scheduled."""
    _running: dict[int, _Call] = field(factory=dict[int, _Call], init=False)
    """The running calls, by the identifier of their thread."""

    async def call(self, function: Callable[..., object], *arguments: object) -> object:
        """Call a function with the task's context variables, such as the precision of `decimal`."""
        now_s = time.monotonic()
        if now_s - self._last_call_s > IDLE_MAX_S:
            self.retire()
        self._last_call_s = now_s

        loop = asyncio.get_running_loop()
        generation = self._generation
        if generation.busy == generation.threads:
            threading.Thread(
                target=self._serve, args=(generation, loop), name="effects", daemon=True
            ).start()
            generation.threads += 1
        generation.busy += 1
        call = _Call(function, arguments, contextvars.copy_context(), loop.create_future())
        generation.calls.put(call)
        await call.ended

        if call.error is None:
            return call.result
        # Wrap it, since a coroutine cannot raise StopIteration.
        if isinstance(call.error, StopIteration):
            raise RuntimeError("the function raised StopIteration") from call.error  # noqa: TRY004
        raise call.error

    def thread_with(self, variable: contextvars.ContextVar[Any], value: object) -> int | None:
        """The identifier of the thread whose call has this value in a context variable."""
        running = self._running.copy().items()
        return next((ident for ident, call in running if call.context.get(variable) is value), None)

    def retire(self) -> None:
        """Let each thread end after the calls that were made so far. Later calls get new threads."""
        for _ in range(self._generation.threads):
            self._generation.calls.put(None)
        self._generation = _Generation()

    def _serve(self, generation: _Generation, loop: asyncio.AbstractEventLoop) -> None:
        ident = threading.get_ident()
        while call := generation.calls.get():
            self._running[ident] = call
            try:
                call.result = call.context.run(call.function, *call.arguments)
            except BaseException as error:  # noqa: BLE001 (the function's)
                call.error = error
            del self._running[ident]
            self._ended.append((generation, call))
            # Waking the loop takes a system call, so one serves all calls that end meanwhile.
            if not self._is_waking_loop:
                self._is_waking_loop = True
                with suppress(RuntimeError):  # The loop may have been closed.
                    loop.call_soon_threadsafe(self._resume_tasks)

    def _resume_tasks(self) -> None:
        self._is_waking_loop = False  # This comes first, so that no call is overlooked.
        while self._ended:
            generation, call = self._ended.popleft()
            generation.busy -= 1
            if call.error is not None and generation is self._generation:
                self.retire()
            if not call.ended.cancelled():
                call.ended.set_result(None)
