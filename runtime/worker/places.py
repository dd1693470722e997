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
    """Empty if there is no such thread."""
    frame = sys._current_frames().get(ident or 0)  # pyright: ignore[reportPrivateUsage]
    return [] if frame is None else [*walk_stack(frame)][::-1]


def stack_of_coroutine(coroutine: Any) -> Stack:
    """The frames of a suspended coroutine, and of those that it awaits."""
    stack: Stack = []
    while frame := getattr(coroutine, "cr_frame", None):
        stack.append((frame, frame.f_lineno))
        coroutine = coroutine.cr_await
    return stack


def busiest_stack(functions: Collection[Any]) -> Stack:
    """Of the threads that are in the files of these functions, the stack of the one that uses the most
    CPU time. It is taken first, since the function may return during the sample.

    Only the sleep gives up the GIL, which may take a second to regain from a hundred busy threads.
    """
    stacks = {thread: stack_of_thread(thread.ident) for thread in threading.enumerate()}
    files = _files_of(functions)
    threads = [thread for thread, stack in stacks.items() if _is_in_files(stack, files)]
    before_ns = {thread: _cpu_time_ns(thread) for thread in threads}
    time.sleep(SAMPLE_S)
    busiest = max(threads, key=lambda each: _cpu_time_ns(each) - before_ns[each], default=None)
    return [] if busiest is None else stacks[busiest]


def _cpu_time_ns(thread: threading.Thread) -> int:
    try:
        return thread_cpu_time_ns(thread.native_id or 0)
    except OSError:  # It has just ended.
        return 0


def is_in(stack: Stack, functions: Iterable[Any]) -> bool:
    """Whether any frame is in the files of these functions."""
    return _is_in_files(stack, _files_of(functions))


def _is_in_files(stack: Stack, files: Collection[str]) -> bool:
    return any(frame.f_code.co_filename in files for frame, _ in stack)


def _files_of(functions: Iterable[Any]) -> set[str]:
    codes = (getattr(inspect.unwrap(function), "__code__", None) for function in functions)
    return {code.co_filename for code in codes if code is not None}


def place_of(stack: Stack, functions: Iterable[Any]) -> str:
    """The first and the last frame in the files of these functions, and the innermost of all, as in
    `send (mail.py:17) > readinto (socket.py:707)`."""
    files = _files_of(functions)
    own = [(frame, line) for frame, line in stack if frame.f_code.co_filename in files]
    names = (
        f"{frame.f_code.co_name} ({PurePath(frame.f_code.co_filename).name}:{line})"
        for frame, line in dict.fromkeys([*own[:1], *own[-1:], *stack[-1:]])
    )
    return " > ".join(names) or "an unknown place"
