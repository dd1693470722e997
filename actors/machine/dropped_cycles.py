"""Frees the cycles that graphs have dropped after the garbage collector had stopped watching them.

That takes a pass over the whole state. So it waits until graphs have gained as many objects as the
process had after the last one. Objects without cycles are freed at once, and never count.
"""

import gc

from attrs import define

from .. import _native
from .machine import Machine

GROWTH_MIN = 200_000


@define
class DroppedCycles:
    """Of one process."""

    due_at: int = GROWTH_MIN

    def note_start(self) -> None:
        """The process has loaded its state, which is no growth."""
        self.due_at = max(self.due_at, 2 * _native.count_owned())

    def collect_if_due(self, machine: Machine, *, holds_copy: bool = False) -> None:
        """Call it between commands. A release's copy of the state is no growth either."""
        if _native.count_owned() < (2 * self.due_at if holds_copy else self.due_at):
            return
        gc.unfreeze()
        machine.collect_garbage()
        gc.freeze()
        self.due_at = _native.count_owned() + max(GROWTH_MIN, gc.get_freeze_count())
