"""Gives sets an order that depends only on their members: sorted order.

Python's own order depends on what was added and removed before, so it would differ after a restore.
In an app that declares a set anywhere, every set and frozenset iterates in sorted order while a handler
runs or a value is encoded (determinism/sorted_sets.c). Other apps, and other
code in the process, are not affected.

An *undeclared* value is one whose exact type no annotation gives. In an app that stores such
values, a set may hold any objects, and member_order.py sorts them.
"""

import builtins
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from enum import Enum
from functools import cache
from typing import Any, cast

from .. import _native
from ..protocol.entry_rules import RUNNING_ENTRY
from ..table import Table
from . import local_sets
from .datetimes import MOMENTS, rank_in_set
from .member_order import SELF_ORDERED, in_total_order
from .records import field_names, is_record

SMALL_SET = 4
"""Up to this size, `pop` searches a set that has no order yet."""
_iterate_unsorted = set[Any].__iter__


def holds_sets(classes: Iterable[type], *, in_aliases: bool = True) -> bool:
    """Return whether a set is declared in one of these checked classes, at any depth. `in_aliases`:
    the values of generic aliases count too."""
    mark = "__holds_sets__" if in_aliases else "__shows_sets__"
    return any(vars(cls).get(mark) for cls in classes)


@cache
def install() -> None:
    """Patch the interpreter so that sets iterate in sorted order, whenever the call mode includes
    SORTED_SETS."""
    _native.intercept_set_iteration(in_order)
    # These read a set's table without iterating it.
    mappings: list[Any] = [dict, vars(builtins).get("frozendict", dict)]
    joins = "".join, b"".join, bytearray().join
    for function in (sorted, *joins, *(mapping.fromkeys for mapping in mappings)):
        _native.intercept(function, _native.SORTED_SETS, None)  # C sorts their first argument.
    _native.watch_local_sets(_pop)
    _native.intercept(set[object]().pop, _native.SORTED_SETS, _native.pop_local_set)
    _native.intercept(list[object]().extend, _native.SORTED_SETS, _extend)
    RUNNING_ENTRY.sorts_sets = True


def in_order(members: list[Any]) -> list[Any]:
    """Sort a set's members. Members that no field could hold have no order, and stay as they
    are."""
    if _native.runs_app_with_undeclared():
        return in_total_order(members)
    try:
        return strictly_in_order(members)
    except TypeError:
        return members


def strictly_in_order(members: list[Any]) -> list[Any]:
    """Sort a set's members. Raises TypeError if they have no order."""
    kinds = {*map(type, members)}
    if len(kinds) <= 1 and kinds <= SELF_ORDERED:  # Python's `<` already gives the right order.
        return sorted(members)
    return sorted(members, key=sort_key)


def sort_key(value: Any) -> tuple[Any, ...]:
    """Return the sort key of a set's member. Values of different types are ordered by the names of
    the types, and None comes first."""
    cls = cast("type[Any]", type(value))  # Quoted, as subscripting is slow.
    if value is None:
        return ("",)
    if isinstance(value, int):
        return "int", value
    if isinstance(value, Enum):
        return cls.__name__, sort_key(value.value)
    if isinstance(value, tuple):
        return "tuple", *map(sort_key, cast(tuple[Any, ...], value))
    if is_record(cls):
        return cls.__name__, *(sort_key(getattr(value, name)) for name in field_names(cls))
    if isinstance(value, MOMENTS) and RUNNING_ENTRY.rules.zones_kept:
        return rank_in_set(value)
    type_name = "datetime" if isinstance(value, datetime) else cls.__name__
    return type_name, value


def convert_sorted(convert: Callable[[Any], Any], value: Any) -> Any:
    """Apply `convert`, which is a `msgspec.to_builtins`, and put every set of the result in sorted
    order.

    msgspec calls `list(a_set)`, which from Python 3.13 on reads the set's table without iterating
    it. Only the sets are replaced: the order of fields is replicated state, and must not depend on
    whether this process has seen a set.
    """

    def with_sorted_sets(part: Any, converted: Any) -> Any:
        cls = cast(type[Any], type(part))
        if cls in SELF_ORDERED or issubclass(cls, Enum):
            return converted
        if issubclass(cls, set | frozenset):
            return [with_sorted_sets(member, convert(member)) for member in in_order(list(part))]
        if issubclass(cls, list | tuple | deque):
            items = list(map(with_sorted_sets, part, converted))
            return items if isinstance(converted, list) else tuple(items)
        if issubclass(cls, dict | Table):
            items = map(with_sorted_sets, part.values(), converted.values())
            return dict(zip(converted, items, strict=True))
        if is_record(cls):
            return {
                name: with_sorted_sets(getattr(part, name), item)
                for name, item in converted.items()
            }
        return converted

    return with_sorted_sets(value, convert(value)) if RUNNING_ENTRY.sorts_sets else convert(value)


def iterate(self: set[Any]) -> Iterator[Any]:
    """Implement `__iter__` for the sets in the state, in any mode. An undeclared set keeps its
    order of insertion."""
    order = _native.known_order(self)
    # LOCAL_ORDERS has the orders of the sets that a handler has used outside of the state, by `id`.
    # A stored set is there only if the running command has just stored it.
    if order is None and id(self) in _native.LOCAL_ORDERS:
        order = _native.sorted_members(self)
    elif order is None:
        order = in_order(list(_iterate_unsorted(self)))
        _native.keep_sorted(self, order)
    return iter(order)


def least(members: set[Any]) -> Any:
    """Find the first member of a set that is not empty. The caller must remove it."""
    # A large set keeps a sorted queue between pops (local_sets.py). `__shape__` marks the class of
    # a set in the state.
    may_queue = type(members) is set or "__shape__" in vars(type(members))
    is_large = len(members) > SMALL_SET or id(members) in _native.LOCAL_ORDERS
    if may_queue and is_large and _native.keeps_local_orders():
        try:
            return local_sets.take_first(members)
        except TypeError:
            if _native.runs_app_with_undeclared():  # Any other app leaves such members as they are.
                raise
    listed = [*_iterate_unsorted(members)]
    kinds = set(map(type, listed))
    return min(listed) if len(kinds) == 1 and kinds <= SELF_ORDERED else in_order(listed)[0]


def _pop(original: Any) -> Any:
    """Replace `set.pop`, so that it takes the first member in order. `original` is the bound
    method."""
    if not original.__self__:
        return original()
    first = least(original.__self__)
    original.__self__.discard(first)
    return first


def _extend(original: Any, members: set[Any]) -> None:
    """Replace `list.extend` for an argument that is a set. `original` is the bound method."""
    has_order = id(members) in _native.LOCAL_ORDERS
    original(_native.sorted_members(members) if has_order else in_order(list(members)))
