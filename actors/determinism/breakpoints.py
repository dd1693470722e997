"""What `breakpoint()` does in a handler: nothing, unless somebody is debugging that handler.

A replica has no terminal. A debugger would fail there, in a way that depends on what the process
has done before, and so replicas could give different replies. So the call is skipped and its line
is recorded, and the replica tells the operator how to debug that command. handler_calls.c diverts
the call, from cluster version 11 on. None of this is replicated.
"""

import sys
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import Any

from attrs import define, field

from .. import _native
from ..checks.notices.app_warnings import Place

Debugger = Callable[[FrameType], bool]
"""A function that gets the frame that has called `breakpoint()`, and returns whether Python's own
hook is to run."""


def always_stop(_: FrameType) -> bool:
    """Stop at every breakpoint. This is the `Debugger` in tests."""
    return True


@define
class Breakpoints:
    """The debugger of this process, and the breakpoints that it has skipped. One thread runs all
    handlers of a process, so there is one instance."""

    debugger: Debugger | None = None
    skipped: dict[Place, tuple[int, int] | None] = field(factory=dict[Place, Any])
    """The position of the last command that has reached each skipped line; None for a query."""

    def reach(self) -> bool:
        """Handle a call of `breakpoint()`, and return whether it goes on to Python's own hook."""
        frame = sys._getframe(1)  # pyright: ignore[reportPrivateUsage]
        if self.debugger is not None:
            return self.debugger(frame)
        with suppress(RuntimeError):  # No transaction is open.
            context: Any = _native.active_context()
            place = Place(frame.f_code.co_filename, frame.f_lineno)
            self.skipped[place] = context._logged_position()
        return False


BREAKPOINTS = Breakpoints()
