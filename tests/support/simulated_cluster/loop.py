"""The simulated clock, and the one queue of everything that will happen.

Time jumps from one event to the next, so idle time costs nothing. Events of the same instant run in
the order in which they were scheduled. The queue is also an asyncio event loop, on which the real
asyncio client runs unchanged.
"""

import asyncio
import contextlib
from heapq import heappop, heappush

US, MS, SECOND = 10**3, 10**6, 10**9


class Loop(asyncio.AbstractEventLoop):
    def __init__(self):
        self.now_ns = SECOND
        self.connect = None
        """The coroutine function behind `create_connection`, which the cluster provides."""
        self.tasks = {}
        """The unfinished tasks, in the order of their creation."""
        self._queue = []
        self._count = 0
        self._failure = None

    def at(self, due_ns, action, *arguments):
        self._count += 1
        heappush(self._queue, (due_ns, self._count, action, arguments))

    def after(self, delay_ns, action, *arguments):
        self.at(self.now_ns + delay_ns, action, *arguments)

    def run(self, until_ns, condition=None):
        """Run events until the condition holds, or else until this time. Returns whether it holds.
        An exception in a task or a callback is raised here."""
        queue, outer = self._queue, asyncio._get_running_loop()
        assert outer is not self, "inside a coroutine, use await"
        asyncio._set_running_loop(self)
        try:
            while condition is None or not condition():
                if not queue or queue[0][0] > until_ns:
                    self.now_ns = max(self.now_ns, until_ns)
                    return False
                due_ns, _, action, arguments = heappop(queue)
                self.now_ns = max(self.now_ns, due_ns)
                action(*arguments)
                if self._failure is not None:
                    failure, self._failure = self._failure, None
                    raise failure
            return True
        finally:
            asyncio._set_running_loop(outer)

    def spawn(self, coroutine):
        """Run a coroutine in the background. If it raises, so does `run`."""
        task = self.create_task(coroutine)
        task.add_done_callback(self._raise_from)
        return task

    def _raise_from(self, task):
        if not task.cancelled():
            self._failure = self._failure or task.exception()

    def close(self):
        """Cancel all tasks, and let them end."""
        for _ in range(10):
            for task in list(self.tasks):
                task.cancel()
            with contextlib.suppress(Exception):  # It would hide the failure that ended the run.
                self.run(self.now_ns + SECOND, lambda: not self.tasks)
        self._queue.clear()

    # What asyncio needs

    def time(self):
        return self.now_ns / SECOND

    def call_soon(self, callback, *arguments, context=None):
        handle = asyncio.Handle(callback, arguments, self, context)
        self.at(self.now_ns, _run_handle, handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_later(self, delay, callback, *arguments, context=None):
        return self.call_at(self.time() + delay, callback, *arguments, context=context)

    def call_at(self, when, callback, *arguments, context=None):
        handle = asyncio.TimerHandle(when, callback, arguments, self, context)
        self.at(int(when * SECOND) + 1, _run_handle, handle)
        return handle

    def create_future(self):
        return asyncio.Future(loop=self)

    def create_task(self, coroutine, **options):
        task = asyncio.Task(coroutine, loop=self, **options)
        self.tasks[task] = None
        task.add_done_callback(self.tasks.pop)
        return task

    async def create_connection(self, protocol_factory, host=None, port=None, **_):
        return await self.connect(protocol_factory(), f"{host}:{port}")

    def call_exception_handler(self, context):
        if "handle" in context:  # The others come from the garbage collector, at any time.
            self._failure = self._failure or context["exception"]

    def set_task_factory(self, factory):
        pass

    def get_debug(self):
        return False

    def is_closed(self):
        return False

    def is_running(self):
        return True

    def _timer_handle_cancelled(self, handle):
        pass


def _run_handle(handle):
    if not handle.cancelled():
        handle._run()
