"""Spares a large actor the walks at a release, where they could find nothing.

A heap is *plain* if it has only undeclared objects, standard containers and values, and the build can
store any instance of their classes. Inside of such objects every place is open, so whatever the former
build has stored there fits. That leaves the *border* to be checked: the places that the actor declares.
"""

import enum
from collections.abc import Iterable

from ..graphs import kinds
from ..graphs.kinds import Kind
from ..graphs.leaves import has_own_row
from ..transaction.shapes import Shapes
from .loading import Reading

LARGE_BYTES_MIN = 256 * 1024
"""A smaller heap is walked in about the time that it takes to ask."""
PLAIN_CONTAINERS = Kind.TUPLE, Kind.LIST, Kind.DEQUE, Kind.ORDERED_SET, Kind.DICT


def is_plain(readings: Iterable[Reading], shapes: Shapes, actor: type) -> bool:
    """Whether a heap with these readings is, given that none has had to adapt anything."""
    return shapes.has_open_places and all(
        cls is actor or _is_plain_class(Kind(kind), cls, shapes) for kind, cls, *_ in readings
    )


def _is_plain_class(kind: Kind, cls: type, shapes: Shapes) -> bool:
    if kind is Kind.LEAF:
        return has_own_row(cls) or (issubclass(cls, enum.Enum) and _are_storable(cls, shapes))
    if kind is Kind.OBJECT:
        has_fixed_hash = cls.__hash__ in (None, object.__hash__)
        return has_fixed_hash and cls not in shapes.classes and shapes.open[cls] is not None
    return kind in PLAIN_CONTAINERS and cls in kinds.CONTAINERS


def _are_storable(members: Iterable[enum.Enum], shapes: Shapes) -> bool:
    try:
        for member in members:
            shapes.open.check(member)
    except TypeError:
        return False
    return True
