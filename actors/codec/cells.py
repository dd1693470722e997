"""Shows the *cells* of one column of a table, whose values may lead to each other.

Unfolded one by one, each cell of a linked list would hold all of it. So the value of another cell is only
a `$ref`, and so is an object that an earlier cell has shown, once this one has repeated enough. The column
then grows with the graph, and not with its square. Paths begin at the actor, as in `leftfold state`.
"""

from collections.abc import Callable, Sequence
from typing import Any

from attrs import Factory, define

from .. import _native
from .unfolding import MUTABLE, Info, Members, Spot, Unfolding, may_be_in_graph, unfolded

PlaceOf = Callable[[int], str]
"""Given the position of a cell, it returns the path of its value."""
REPEATED_MAX = 64
"""In objects and items. It is enough for the customer of each order."""


def unfolded_cells(values: Sequence[Any], info: Info, place_of: PlaceOf) -> list[Any]:
    """Like `unfolded` for each value. None stays None."""
    if not _native.count_owned():
        return [unfolded(value, info) for value in values]
    column = _Column(place_of)
    for position, value in enumerate(values):
        if _native.has_owner(value):
            column.positions.setdefault(id(value), position)
    return [column.cell(position, value, info) for position, value in enumerate(values)]


def within(place_of: PlaceOf, name: str) -> PlaceOf:
    """The places of one field of these values."""
    return lambda position: f"{place_of(position)}.{name}".removeprefix(".")


@define
class _Column:
    place_of: PlaceOf
    positions: dict[int, int] = Factory(dict[int, int])
    """By `id`, the first cell of each value."""
    _shown: dict[int, Spot] = Factory(dict[int, Spot])
    _members: Members = Factory(Members)
    _room: int = 0

    def cell(self, position: int, value: Any, info: Info) -> Any:
        if not may_be_in_graph(value):
            return unfolded(value, info)
        self._room = REPEATED_MAX
        return unfolded(
            value, info, Unfolding(self.place_of(position), self._elsewhere, self._members)
        )

    def _elsewhere(self, value: Any, spot: Spot) -> str | None:
        if spot.depth and id(value) in self.positions:
            return self.place_of(self.positions[id(value)])
        first = self._shown.setdefault(id(value), spot)
        if first is spot:
            return None
        size = 1 + len(value) if isinstance(value, MUTABLE) else 1  # pyright: ignore
        if size > self._room:
            return first.path()
        self._room -= size
        return None
