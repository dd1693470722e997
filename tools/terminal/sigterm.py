"""Makes SIGTERM, which service managers send, stop a command as Ctrl-C does.

The command then stops what it started and cleans up. Main thread only, since Python handles signals
there.
"""

import asyncio
import contextlib
import signal
from collections.abc import Callable, Coroutine, Generator
from typing import Any, TypeVar

T = TypeVar("T")


@contextlib.contextmanager
def on_sigterm(handle: Callable[[], None]) -> Generator[None]:
    """Make SIGTERM call `handle` within this block. That may happen anywhere, so `handle` must take
    no lock."""
    previous = signal.signal(signal.SIGTERM, lambda signum, frame: handle())
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous)


def sigterm_as_interrupt() -> contextlib.AbstractContextManager[None]:
    """Make SIGTERM raise KeyboardInterrupt within this block. Run coroutines with
    `run_until_sigterm` instead."""

    def interrupt() -> None:
        raise KeyboardInterrupt

    return on_sigterm(interrupt)


def run_until_sigterm(
    work: Coroutine[Any, Any, T], new_loop: Callable[[], asyncio.AbstractEventLoop] | None = None
) -> T:
    """Run a coroutine as `asyncio.run` does, but let SIGTERM cancel it and then raise
    KeyboardInterrupt.

    An exception from the signal handler would break whichever task or callback is running. A second
    SIGTERM changes nothing, since a service manager and a parent process may each send one.
    """
    task: asyncio.Task[Any] | None = None
    is_terminated = False

    def cancel() -> None:
        nonlocal is_terminated
        if not is_terminated and task is not None and not task.done():
            task.get_loop().call_soon_threadsafe(task.cancel)
        is_terminated = True

    async def main() -> T:
        nonlocal task
        task = asyncio.current_task()
        if is_terminated:
            work.close()
            raise asyncio.CancelledError
        return await work

    try:
        with on_sigterm(cancel), asyncio.Runner(loop_factory=new_loop) as runner:
            result = runner.run(main())
        if not is_terminated:
            return result
    except asyncio.CancelledError:
        if not is_terminated:
            raise
    raise KeyboardInterrupt
