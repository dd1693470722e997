"""Says where a call is waiting, for the reports about calls that hang."""

import inspect
import sys
from collections.abc import Iterable
from pathlib import PurePath
from traceback import walk_stack
from types import FrameType
from typing import Any

Stack = list[tuple[FrameType, int]]
"""Each frame with its line, the innermost last."""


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


def place_of(stack: Stack, functions: Iterable[Any]) -> str:
    """The first and the last frame in the files of these functions, and the innermost of all, as in
    `send (mail.py:17) > readinto (socket.py:707)`."""
    codes = (getattr(inspect.unwrap(function), "__code__", None) for function in functions)
    files = {code.co_filename for code in codes if code is not None}
    own = [(frame, line) for frame, line in stack if frame.f_code.co_filename in files]
    names = (
        f"{frame.f_code.co_name} ({PurePath(frame.f_code.co_filename).name}:{line})"
        for frame, line in dict.fromkeys([*own[:1], *own[-1:], *stack[-1:]])
    )
    return " > ".join(names) or "an unknown place"
