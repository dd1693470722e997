"""Defines one shape, which describes a type to C (shape.h). shapes.py uses this for declared types,
and undeclared_shapes.py for undeclared ones."""

from collections import Counter, defaultdict, deque
from enum import IntEnum, IntFlag
from sys import maxsize

from .._native import Shape
from ..table import Table
from ..transaction import tracked

Kind = IntEnum(
    "Kind",
    "ANYTHING LOCATION LEAF LIST DICT SET FROZENSET TABLE TUPLE SEQUENCE OBJECT DEQUE METHOD",
    start=0,
)
Trait = IntFlag(
    "Trait",
    "IS_UNDECLARED HAS_ATTRIBUTES HAS_ENTRIES IS_CHANGELESS STAYS_BARE IS_GUARDED HAS_NO_PARTS "
    "HAS_FACTORY IS_TOTAL HAS_SERIALS",
)

# The flags of a shape. Like the kinds and traits above, they repeat shape.h, which explains them.
IS_MUTABLE = 1
HAS_CONTAINERS = 2
IS_RECURSIVE = 4
HAS_RECORDS = 8
HAS_ENCODED_DICT = 16
IS_FROZEN = 32
HAS_UNDECLARED = 64
NEEDS_OWNER = 128
HAS_DATETIMES = 256
OTHER_VALUE, OTHER_RECORD, OTHER_ATTRIBUTE, LOCAL_TIME = 1, 2, 4, 8
"""The bits of `Shape.deviations`."""
UNDECLARED_FLAGS = (
    IS_MUTABLE | HAS_CONTAINERS | IS_RECURSIVE | HAS_RECORDS | HAS_UNDECLARED | NEEDS_OWNER
)
"""The flags of an undeclared location, which may hold anything."""
CONTAINERS: dict[type, Kind] = {
    list: Kind.LIST,
    dict: Kind.DICT,
    set: Kind.SET,
    Table: Kind.TABLE,
    deque: Kind.DEQUE,
    defaultdict: Kind.DICT,
    Counter: Kind.DICT,
}
"""The mutable containers, which become tracked in the state."""

Part = tuple[Shape, str, type | None]
"""A shape inside of another. A field also has its name, and the class that has its slot."""


def define(
    shape: Shape,
    kind: Kind,
    cls: type | None,
    parts: tuple[Part, ...] = (),
    holds: int = 0,
    function: object = None,
    lengths: tuple[int, int | None] = (0, None),
) -> type | None:
    """Define a shape. For a container, return the tracked class that it has in the state.

    The arguments are the members of `struct shape` (shape.h). `lengths` are the least and the
    greatest length of a container, where None is no limit.
    """
    least, most = lengths
    defined = shape.define(
        kind, holds, cls, function, least, maxsize if most is None else most, parts
    )
    if defined is not None and cls is not None:
        tracked.complete(defined, cls)
    return defined
