"""Frees the cycles that graphs have dropped after the garbage collector had stopped watching them.

CPython's collector does not watch the older objects of the state. An object that a command drops is
still freed at once by its reference count, unless it is part of a cycle. This file finds those
cycles, by a search that marks all objects that actors lead to, and then sweeps up the others
(undeclared/ownership/unreachable.c). The search runs in short *slices* between entries.

Only a *graph* can hold a cycle. That is an actor with objects that have no declared type, or that
are shared, and it *owns* those objects. A search visits all graphs, which is expensive. So it waits
until the number of owned objects has doubled, or until a replica's memory calls for it
(runtime/logic/cycle_pacing.py).
"""

import sys
from collections.abc import Callable, Iterator

from attrs import define

from .. import _native
from ..table import Table
from .machine import Machine

GROWTH_MIN = 200_000
"""The fewest new objects that make a search due."""
SLICE_STEPS = 50_000
"""The steps of one slice, which take a millisecond or two."""
STEPS_PER_NEW_OBJECT = 64
"""A slice grows with the commands before it, so that the search frees faster than they drop."""
OBJECT_BYTES = 128
"""The amount of new memory that counts as one new object, when a slice is sized."""
SLICE_STEPS_MAX = 20 * SLICE_STEPS


@define
class DroppedCycles:
    """The search for dropped cycles in one process. Call its methods between commands."""

    current_machine: Callable[[], Machine]
    due_at: int = GROWTH_MIN
    """A search is due when the graphs own this many objects."""
    is_searching: bool = False
    _is_requested: bool = False
    """Whether a search has to begin, which may be after the running one."""
    _slices: Iterator[None] | None = None
    """The running search. Each `next` does one slice."""
    _steps: int = 0
    """The size of the current slice."""
    _owned_after_slice: int = 0
    """How many objects the graphs owned after the last slice."""

    def note_start(self) -> None:
        """Note that the process has loaded its state, which does not count as growth."""
        self.due_at = max(self.due_at, 2 * _native.count_owned())

    def search_if_due(self, *, holds_copy: bool = False) -> None:
        """Search for dropped cycles if the state has grown enough. `holds_copy` says that a release
        is preparing a copy of the state, which does not count as growth."""
        due_at = 2 * self.due_at if holds_copy else self.due_at
        if not self.is_searching and _native.count_owned() >= due_at:
            self.search()

    def search(self) -> None:
        """Have `work` free all that has been dropped so far, if need be by a second search."""
        self.is_searching = self._is_requested = True
        self._owned_after_slice = _native.count_owned()

    def work(self, grown_bytes: int = 0) -> None:
        """Do a slice, while `is_searching`. The process has grown by `grown_bytes` since the last."""
        growth = max(grown_bytes // OBJECT_BYTES, _native.count_owned() - self._owned_after_slice)
        self._steps = min(SLICE_STEPS + STEPS_PER_NEW_OBJECT * growth, SLICE_STEPS_MAX)
        self._slices = self._slices or self._searches()
        next(self._slices, None)
        self._owned_after_slice = _native.count_owned()

    def _searches(self) -> Iterator[None]:
        while self._is_requested:
            self._is_requested = False
            yield from self._marking()
            yield from self._sweeping()
        owned = _native.count_owned()
        self.due_at = owned + max(GROWTH_MIN, owned, self.current_machine().state.actors_count)
        self.is_searching, self._slices = False, None

    def _marking(self) -> Iterator[None]:
        """Mark every object that an actor leads to, and yield after each slice."""
        _native.begin_search()
        for id in list(self.current_machine().state.actors):
            # `mark_actors` goes backward through the type's Table, and returns where it has
            # stopped.
            end = sys.maxsize
            while end:
                end = _native.mark_actors(self._actors_of(id), end, self._steps)
                yield
                while _native.follow_reached(self._steps):
                    yield

    def _actors_of(self, id: int) -> Table[bytes, object]:
        """Look up the current actors of a type. A release or a restore may have replaced them since
        the last slice."""
        return self.current_machine().state.actors.get(id) or Table()

    def _sweeping(self) -> Iterator[None]:
        """Hand the unmarked objects to the garbage collector, and yield after each slice."""
        _native.begin_sweep()
        has_more = True
        while has_more:
            has_more = _native.sweep_unreached(self._steps)
            self.current_machine().collect_garbage(1)
            yield
