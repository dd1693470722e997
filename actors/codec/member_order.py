"""Sorts the members of a set in an app that stores undeclared values, where they may be any objects.

A value is *undeclared* if no annotation gives its exact type. Python's own order of a set depends
on addresses, so it would differ between replicas. An object's *serial* is a number that stands in
for its address. A *plain* value is a scalar, or a tuple or a frozen record of plain values.

For the members that a declared set can hold, the order is that of set_order.py. A stored object
that is hashed by its address is sorted by its serial number (undeclared/tracking/serials.c), and
comes before the others. Any other object is sorted by those of its own attributes that are plain
values, and then by its serial. If two members are alike in all that, nothing but their addresses
could decide, so that is an error.

`in_total_order` first splits off the objects that have serials, which C sorts. For the other
members, it tries the fast `_sorted_by_columns`, and falls back on `_sorted_by_keys`. The latter
defines the order, by the sort key that `key_of` computes for each member.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from itertools import pairwise, repeat
from operator import itemgetter
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, NoneType
from typing import Any
from uuid import UUID

from .. import _native
from ..protocol.entry_rules import RUNNING_ENTRY
from .datetimes import rank_in_set
from .records import CLASSES_MAX, field_names, is_frozen, is_record

SELF_ORDERED = frozenset((int, str, bytes, date, timedelta, UUID))
"""The classes whose values Python's own `sorted` puts in the same order as their sort keys."""
COMPARABLE = (str, bytes, float, Decimal, date, timedelta, UUID)
"""The classes whose sort key is just the name of the class and the value."""
PLAIN = (NoneType, int, Enum, time, tuple, *COMPARABLE)
"""The classes whose values may be plain, besides frozen records."""
CODE = (type, FunctionType, BuiltinFunctionType)
WRITTEN_AS_TEXT = ("builtins", "datetime", "fractions", "ipaddress", "pathlib", "zoneinfo")
"""The modules whose other values are told apart by their `str`."""
Key = tuple[Any, ...]


def ordered(members: set[Any] | frozenset[Any]) -> list[Any]:
    """Return the members of any set in order, without calling a method of its class."""
    # A set that a handler has copied or popped may have an order of its own (local_sets.py).
    order = _native.LOCAL_ORDERS.get(id(members))
    listed = _native.unsorted_members(members)
    return in_total_order(listed) if order is None else order.arranged(listed)


def in_total_order(members: list[Any]) -> list[Any]:
    """Sort the members. Raises TypeError if two cannot be told apart."""
    with_serials, without_serials = _native.split_by_serials(members)
    if with_serials is None:  # Objects of two actors have one serial.
        return _sorted_by_keys(members)
    if len(without_serials) > 1:
        without_serials = _sorted_by_columns(without_serials) or _sorted_by_keys(without_serials)
    if not without_serials:
        return with_serials
    # None comes first, then the objects with serials, and then all others.
    if without_serials[0] is None:
        return [None, *with_serials, *without_serials[1:]]
    return [*with_serials, *without_serials]


def _sorted_by_keys(members: list[Any]) -> list[Any]:
    keyed = sorted(((key_of(member), member) for member in members), key=itemgetter(0))
    for (key, member), (following, _) in pairwise(keyed):
        if key == following:
            raise TypeError(
                f"a set has two {member.__class__.__qualname__} objects whose plain attributes are "
                "alike, so its order would differ between replicas: use a list or the keys of a "
                "dict, or give them an id"
            )
    return [member for _, member in keyed]


def _sorted_by_columns(members: list[Any]) -> list[Any] | None:
    """Give the result of `_sorted_by_keys` without a Python call for each member, or None.

    A *column* is one attribute or tuple position of all members. This works for members of one
    class whose first columns can be compared directly, and tell the members apart.
    """
    (cls, *other_classes) = set(map(type, members))
    if other_classes:
        return None
    if cls in SELF_ORDERED:
        return sorted(members)
    columns: list[list[Any]] = []
    for column in _columns(members, cls):
        kinds = set(map(type, column))
        if len(kinds) == 1 and (kinds <= SELF_ORDERED or kinds == {bool}):
            columns.append(column)
            keys = column if len(columns) == 1 else [*zip(*columns, strict=True)]
            if len(set(keys)) == len(members):
                # The columns so far tell all members apart, so later ones cannot change the order.
                sorted_positions = sorted(range(len(keys)), key=keys.__getitem__)
                return [*map(members.__getitem__, sorted_positions)]
        # This column cannot be compared directly. Give up if it may be a part of the sort key.
        # Otherwise it is an attribute that is not plain, which the sort key skips too.
        elif cls is tuple or _is_frozen_record(cls) or any(map(_may_be_plain, kinds)):
            break
    return None


def _columns(members: list[Any], cls: type) -> Iterator[list[Any]]:
    """Yield the members' columns, in the order in which their sort keys list them, for as long as
    all members have the same attributes."""
    if cls is tuple:
        yield from map(list, zip(*members, strict=False))
        return
    has_own_key = issubclass(cls, (*PLAIN, frozenset, *CODE, _native.ActorBase))
    # These values are not sorted by their attributes, or claim another class than their own.
    if has_own_key or members[0].__class__ is not cls or _is_written_as_text(cls):
        return
    # Each column is read with `map`, which runs no Python code for each member.
    if _has_fields(cls) or not cls.__dictoffset__:  # A record, or an object without a `__dict__`.
        names = field_names(cls) if _has_fields(cls) else sorted(_slot_names(cls))
        for name in names:
            yield [*map(getattr, members, repeat(name), repeat(None))]
        return
    if _slot_names(cls):  # Objects with both slots and a `__dict__` are left to `_sorted_by_keys`.
        return
    columns = _native.attribute_columns(members)
    for name in sorted(columns):
        yield columns[name]


def key_of(value: Any) -> Key:
    """Compute a member's sort key. Where other keys begin with the name of a type, that of an
    object which is sorted by its serial begins with "", so that the object comes before them."""
    serial = _native.sorting_serial(value)
    return ("", serial, _key(value)) if serial else _key(value)


def _key(value: Any) -> Key:
    """Compute a sort key that begins with the name of the value's type, so that values of different
    types are never compared. A "~" marks a variant that cannot be compared with the usual values,
    such as NaN."""
    cls = value.__class__
    if value is None:
        return ("",)
    if isinstance(value, int):
        return "int", int(value)
    if isinstance(value, Enum):
        is_plain = type(value._value_) in (int, str)
        return cls.__name__, _key(value._value_) if is_plain else ("~", value._name_)
    if isinstance(value, datetime | time):
        return _clock_key(value)
    if isinstance(value, COMPARABLE):
        is_nan = value != value  # noqa: PLR0124
        return (f"{cls.__name__}~",) if is_nan else (cls.__name__, _bare(value))
    if (
        cls.__module__ == "numpy"
        and RUNNING_ENTRY.rules.more_kinds_stored
        and hasattr(value, "item")
    ):
        # A NumPy scalar is sorted as the Python value that it equals, if there is one.
        return _key(value.item()) if type(value.item()) is not cls else (cls.__name__,)
    if isinstance(value, CODE):
        return "~code", str(value.__module__), value.__qualname__
    if isinstance(value, _native.ActorBase):
        return cls.__name__, _key(getattr(value, "key", None))
    return _key_of_parts(value)


def _bare(value: Any) -> Any:
    """Return a str or a float as its base class, since a subclass may compare in another way."""
    if isinstance(value, str):
        return str.__str__(value)
    return float.__float__(value) if isinstance(value, float) else value


def _clock_key(value: datetime | time) -> Key:
    if isinstance(value, datetime):
        return rank_in_set(value)
    return "time" if value.utcoffset() is None else "time~", value


def _key_of_parts(value: Any) -> Key:
    """Compute the sort key of a tuple, a frozenset or an object."""
    cls = value.__class__
    if isinstance(value, tuple):
        return "tuple", *map(key_of, value)  # pyright: ignore
    if isinstance(value, frozenset):
        return "frozenset", *sorted(map(key_of, frozenset.__iter__(value)))  # pyright: ignore
    if _is_frozen_record(cls):
        return cls.__name__, *(key_of(part) for _, part in _attributes(value))
    if _is_written_as_text(cls):
        # The text of a callable, or of an object that is hashed by its address, may show that
        # address, and so must not be used. A ZoneInfo is hashed so, but its text is its name.
        has_stable_text = cls.__hash__ not in (None, object.__hash__) and not callable(value)
        if has_stable_text or cls.__name__ == "ZoneInfo":
            return cls.__name__, str(value)
        return (cls.__name__,)
    plain_attributes = [(name, part) for name, part in _attributes(value) if _is_plain(part)]
    serial = _native.serial_of(value)
    # The serial is added as a last attribute with an empty name. That sorts before any real
    # attribute, just as the end of a shorter key does.
    serial_attribute = [("", ("", serial))] if serial else []
    return cls.__name__, *((name, _key(part)) for name, part in plain_attributes), *serial_attribute


def _is_written_as_text(cls: type) -> bool:
    return cls.__module__.partition(".")[0] in WRITTEN_AS_TEXT


def _attributes(value: Any) -> list[tuple[str, Any]]:
    """Return a value's attributes: a record's in the order of its fields, and otherwise by name."""
    cls = type(value)
    if _has_fields(cls):
        return [(name, getattr(value, name, None)) for name in field_names(cls)]
    slots = {name: getattr(value, name, None) for name in _slot_names(cls)}
    return sorted((slots | getattr(value, "__dict__", {})).items(), key=itemgetter(0))


@lru_cache(CLASSES_MAX)
def _slot_names(cls: type) -> set[str]:
    members = (item for base in cls.__mro__ for item in vars(base).items())
    return {name for name, member in members if type(member) is MemberDescriptorType}


def _may_be_plain(cls: type) -> bool:
    return issubclass(cls, PLAIN) or _is_frozen_record(cls)


def cannot_change(key: object, is_whole: bool) -> bool:
    """Tell whether a key is frozen, and with `is_whole`, whether all its parts are too."""
    return _is_plain(key) if is_whole else _is_frozen_record(key.__class__)


def _is_plain(value: object) -> bool:
    """Return whether a value is a scalar, or a tuple or a frozen record of plain values. It then
    cannot be a part of a cycle."""
    cls = value.__class__
    if value is None or isinstance(value, (int, Enum, time, *COMPARABLE)):
        return True
    if isinstance(value, tuple):
        return all(map(_is_plain, value))  # pyright: ignore
    return _is_frozen_record(cls) and all(_is_plain(part) for _, part in _attributes(value))


def _has_fields(cls: type) -> bool:
    """Return whether a class is a record other than a pydantic model."""
    return is_record(cls) and not hasattr(cls, "model_fields")


def _is_frozen_record(cls: type) -> bool:
    return _has_fields(cls) and is_frozen(cls)
