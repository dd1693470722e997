"""Says where a call is waiting, for the reports about calls that hang."""

import inspect
import sys
import threading
import time
from collections.abc import Collection, Iterable
from pathlib import PurePath
from traceback import walk_stack
from types import FrameType
from typing import Any

from ..replica.cpu_time import thread_cpu_time_ns

Stack = list[tuple[FrameType, int]]
"""Each frame with its line, the innermost last."""
SAMPLE_S = 0.1


def stack_of_thread(ident: int | None) -> Stack:
    """Return a thread's stack, which is empty if there is no such thread."""
    frame = sys._current_frames().get(ident or 0)  # pyright: ignore[reportPrivateUsage]
    return [] if frame is None else [*walk_stack(frame)][::-1]


def stacks_of_threads() -> dict[threading.Thread, Stack]:
    """The stacks of all threads, from one snapshot."""
    frames = sys._current_frames()  # pyright: ignore[reportPrivateUsage]
    return {
        thread: [*walk_stack(frames[thread.ident])][::-1]
        for thread in threading.enumerate()
        if thread.ident in frames
    }


def stack_of_coroutine(coroutine: Any) -> Stack:
    """Return the frames of a suspended coroutine, and of the coroutines that it awaits."""
    stack: Stack = []
    while frame := getattr(coroutine, "cr_frame", None):
        stack.append((frame, frame.f_lineno))
        coroutine = coroutine.cr_await
    return stack


def busiest_stack(functions: Collection[Any]) -> Stack:
    """The stack of the thread that uses the most CPU time in the files of these functions. If its
    function returns during the sample, this is its stack from before.

    Regaining the GIL from many busy threads can take a second, so this does no I/O, and sleeps once.
    """
    if not (earlier := _stacks_in(functions)):
        return []
    before_ns = {thread: _cpu_time_ns(thread) or 0 for thread in earlier}
    time.sleep(SAMPLE_S)

    def used_ns(thread: threading.Thread) -> int:
        if (after_ns := _cpu_time_ns(thread)) is None:
            return 1  # A thread that has ended must have run, so it ranks above the idle ones.
        return after_ns - before_ns[thread]

    busiest = max(earlier, key=used_ns)
    return _stacks_in(functions).get(busiest, earlier[busiest])


def _cpu_time_ns(thread: threading.Thread) -> int | None:
    """Return a thread's CPU time, or None if the thread has ended."""
    try:
        return thread_cpu_time_ns(thread.native_id or 0)
    except OSError:
        return None


def _stacks_in(functions: Iterable[Any]) -> dict[threading.Thread, Stack]:
    """Return the stacks of the threads that have a frame in the files of these functions."""
    files = _files_of(functions)
    return {
        thread: stack for thread, stack in stacks_of_threads().items() if _is_in_files(stack, files)
    }


def is_in(stack: Stack, functions: Iterable[Any]) -> bool:
    """Whether any frame is in the files of these functions."""
    return _is_in_files(stack, _files_of(functions))


def _is_in_files(stack: Stack, files: Collection[str]) -> bool:
    return any(frame.f_code.co_filename in files for frame, _ in stack)


def _files_of(functions: Iterable[Any]) -> set[str]:
    codes = (getattr(inspect.unwrap(function), "__code__", None) for function in functions)
    return {code.co_filename for code in codes if code is not None}


def place_of(stack: Stack, functions: Iterable[Any]) -> str:
    """Describe where a call is, as in `send (mail.py:17) > readinto (socket.py:707)`. It names the
    first and the last frame in the files of these functions, and the innermost frame of all."""
    files = _files_of(functions)
    own = [(frame, line) for frame, line in stack if frame.f_code.co_filename in files]
    names = (
        f"{frame.f_code.co_name} ({PurePath(frame.f_code.co_filename).name}:{line})"
        for frame, line in dict.fromkeys([*own[:1], *own[-1:], *stack[-1:]])
    )
    return " > ".join(names) or "an unknown place"
