"""Converts a container to its declared class, such as a list to a deque, and keeps its items.

    self.queue = [job]  # In a field that is declared as `deque[Job]`.
    self.current = job

conversion.py would encode and decode the list, and so copy the job. `current` would still lead
to the original, and a change through one field would no longer show in the other.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec import inspect

from ..codec.containers import DequeType, MappingType, NamedTupleType
from ..codec.field_types import class_of_values
from ..table import Table
from ..undeclared.storable.stand_ins import FieldDefaults

SEQUENCES, SETS, MAPPINGS = (list, tuple), (set, frozenset), (dict, Table, FieldDefaults)
"""The plain containers that may stand for each other. Sequences do so only as a whole field."""


class Target(NamedTuple):
    """One kind of container that a declared type accepts."""

    sources: tuple[type, ...]
    """The classes that may be converted to it."""
    build: Callable[[Any], Any]
    """Makes the container from one of the sources."""
    lengths: range
    """The lengths that a source may have."""
    holds_objects: Callable[[], bool]
    """Whether its items may have an identity, or a class of their own."""


def target_for(
    info: inspect.Type, is_field: bool, holds_objects: Callable[[], bool]
) -> Target | None:
    """Describe the conversion to a container type, or return None if there is none."""
    cls: Any = class_of_values(info)
    build = info.collection.build if isinstance(info, DequeType | MappingType) else cls
    lengths = range(1 << 62)  # Any length.
    if isinstance(info, inspect.TupleType):
        lengths = range(len(info.item_types), len(info.item_types) + 1)
        build = partial(tuple.__new__, info.cls) if isinstance(info, NamedTupleType) else tuple
    elif isinstance(info, DequeType) and info.collection.maxlen is not None:
        lengths = range(info.collection.maxlen + 1)
    if not isinstance(cls, type):
        return None
    if issubclass(cls, dict | Table):
        return Target(MAPPINGS, build, lengths, holds_objects)
    if issubclass(cls, SETS):
        return Target(SETS, build, lengths, holds_objects)
    if issubclass(cls, (*SEQUENCES, deque)) and (is_field or issubclass(cls, tuple)):
        return Target(SEQUENCES if is_field else (tuple,), build, lengths, holds_objects)
    return None


def shallow_first(
    convert: Callable[[Any], Any], targets: Sequence[Target], may_share: Callable[[], bool]
) -> Callable[[Any], Any]:
    """Wrap `convert`, so that a container which fits one of the targets keeps its items.
    `may_share` says whether the running command may store shared objects at all."""

    def convert_shallowly(value: Any) -> Any:
        cls = value.__class__
        for target in targets:
            if cls not in target.sources or len(value) not in target.lengths:
                continue
            # Items without an identity or a class of their own lose nothing by being copied.
            if cls is FieldDefaults or (target.holds_objects() and may_share()):
                return target.build(dict(value.items()) if cls is Table else value)
        return convert(value)

    return convert_shallowly if targets else convert
