"""Unfolds the *cells* of one column of a table for display, where their values may lead to each
other.

To *unfold* a value is to show a graph of objects as a tree (unfolding.py). A `$ref` in that tree
gives the path at which an object is shown in full.

If each cell of a linked list were unfolded alone, it would show all of the list, and the column
would grow with the square of the graph. So a cell shows the value of another cell only as a `$ref`.
A cell repeats the objects that earlier cells have shown only up to REPEATED_MAX, and then uses a
`$ref` for them too. Paths begin at the actor, as in `leftfold state`.
"""

from collections.abc import Callable, Sequence
from typing import Any

from attrs import Factory, define

from .. import _native
from .unfolding import MUTABLE, Info, Members, Spot, Unfolding, may_be_in_graph, unfolded

PlaceOf = Callable[[int], str]
"""A function that takes the position of a cell, and returns the path of the cell's value."""
REPEATED_MAX = 64
"""How many objects and items one cell may repeat. That is enough for the customer of each order."""


def unfolded_cells(values: Sequence[Any], info: Info, place_of: PlaceOf) -> list[Any]:
    """Unfold each value of a column, as `unfolded` does. None stays None."""
    # Only objects in an actor's graph have an owner. Without any, no cell can lead to another.
    if not _native.count_owned():
        return [unfolded(value, info) for value in values]
    column = _Column(place_of)
    for position, value in enumerate(values):
        if _native.has_owner(value):
            column.positions.setdefault(id(value), position)
    return [column.cell(position, value, info) for position, value in enumerate(values)]


def within(place_of: PlaceOf, name: str) -> PlaceOf:
    """Return the function that gives the paths of one field of the cells' values."""
    return lambda position: f"{place_of(position)}.{name}".removeprefix(".")


@define
class _Column:
    """The unfolding of one column, which remembers what its earlier cells have shown."""

    place_of: PlaceOf
    positions: dict[int, int] = Factory(dict[int, int])
    """The position of the first cell of each value, by the value's `id`."""
    _shown: dict[int, Spot] = Factory(dict[int, Spot])
    """Where each object was first shown, by the object's `id`."""
    _members: Members = Factory(Members)
    _room: int = 0
    """How many more objects and items the current cell may repeat."""

    def cell(self, position: int, value: Any, info: Info) -> Any:
        if not may_be_in_graph(value):
            return unfolded(value, info)
        self._room = REPEATED_MAX
        return unfolded(
            value, info, Unfolding(self.place_of(position), self._elsewhere, self._members)
        )

    def _elsewhere(self, value: Any, spot: Spot) -> str | None:
        """Return the path to refer to instead of showing the value at `spot`, or None to show
        it."""
        # A `Spot` is a position within the cell, and only the cell's own value has a depth of 0.
        # Below that, refer to the value of any cell instead of showing it.
        if spot.depth and id(value) in self.positions:
            return self.place_of(self.positions[id(value)])
        first = self._shown.setdefault(id(value), spot)
        if first is spot:
            return None
        # The object was shown before. Repeat it only while this cell has room.
        size = 1 + len(value) if isinstance(value, MUTABLE) else 1  # pyright: ignore
        if size > self._room:
            return first.path()
        self._room -= size
        return None
