"""Sorts the members of a set in an app that stores undeclared values, where they may be any objects.

For the members that a declared set can hold, it is the order of set_order.py. Any other object counts by
those of its own attributes that are plain values. If those are alike in two members, nothing but their
addresses could decide, so that is an error.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from itertools import pairwise
from operator import itemgetter
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType
from typing import Any
from uuid import UUID

from .. import _native
from .datetimes import rank_in_set
from .records import field_names, is_frozen, is_record

SELF_ORDERED = frozenset((int, str, bytes, date, timedelta, UUID))
COMPARABLE = (str, bytes, float, Decimal, date, timedelta, UUID)
WRITTEN_AS_TEXT = ("builtins", "datetime", "fractions", "ipaddress", "pathlib", "zoneinfo")
"""The modules whose other values are told apart by their `str`."""
Key = tuple[Any, ...]


def ordered(members: set[Any] | frozenset[Any]) -> list[Any]:
    """The members of any set, without a method of its class."""
    base: Any = set if isinstance(members, set) else frozenset
    return in_total_order([*base.__iter__(members)])


def in_total_order(members: list[Any]) -> list[Any]:
    """Sorted. Raises TypeError if two members cannot be told apart."""
    kinds = set(map(type, members))
    if len(members) < 2 or (len(kinds) == 1 and kinds <= SELF_ORDERED):
        return sorted(members)
    keyed = sorted(((_key(member), member) for member in members), key=itemgetter(0))
    for (key, member), (following, _) in pairwise(keyed):
        if key == following:
            raise TypeError(
                f"a set has two {member.__class__.__qualname__} objects whose plain attributes are "
                "alike, so its order would differ between replicas: use a list or the keys of a "
                "dict, or give them an id"
            )
    return [member for _, member in keyed]


def _key(value: Any) -> Key:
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
    if isinstance(value, type | FunctionType | BuiltinFunctionType):
        return "~code", str(value.__module__), value.__qualname__
    if isinstance(value, _native.ActorBase):
        return cls.__name__, _key(getattr(value, "key", None))
    return _key_of_parts(value)


def _bare(value: Any) -> Any:
    """A subclass may compare in another way."""
    if isinstance(value, str):
        return str.__str__(value)
    return float.__float__(value) if isinstance(value, float) else value


def _clock_key(value: datetime | time) -> Key:
    if isinstance(value, datetime):
        return rank_in_set(value)
    return "time" if value.utcoffset() is None else "time~", value


def _key_of_parts(value: Any) -> Key:
    cls = value.__class__
    if isinstance(value, tuple):
        return "tuple", *map(_key, value)  # pyright: ignore
    if isinstance(value, frozenset):
        return "frozenset", *sorted(map(_key, frozenset.__iter__(value)))  # pyright: ignore
    if _is_frozen_record(cls):
        return cls.__name__, *(_key(part) for _, part in _attributes(value))
    if cls.__module__.partition(".")[0] in WRITTEN_AS_TEXT:
        has_text = cls.__hash__ not in (None, object.__hash__) and not callable(value)
        return (
            (cls.__name__, str(value))
            if has_text or cls.__name__ == "ZoneInfo"
            else (cls.__name__,)
        )
    plain = [(name, part) for name, part in _attributes(value) if _is_plain(part)]
    return cls.__name__, *((name, _key(part)) for name, part in plain)


def _attributes(value: Any) -> list[tuple[str, Any]]:
    """In the order of the fields of a record, and otherwise by name."""
    cls = type(value)
    if is_record(cls) and not hasattr(cls, "model_fields"):
        return [(name, getattr(value, name, None)) for name in field_names(cls)]
    members = (item for base in cls.__mro__ for item in vars(base).items())
    slots = {
        name: getattr(value, name, None) for name, m in members if type(m) is MemberDescriptorType
    }
    return sorted((slots | getattr(value, "__dict__", {})).items(), key=itemgetter(0))


def _is_plain(value: object) -> bool:
    """Whether it leads to no object that could lead back."""
    cls = value.__class__
    if value is None or isinstance(value, (int, Enum, time, *COMPARABLE)):
        return True
    if isinstance(value, tuple):
        return all(map(_is_plain, value))  # pyright: ignore
    return _is_frozen_record(cls) and all(_is_plain(part) for _, part in _attributes(value))


def _is_frozen_record(cls: type) -> bool:
    return is_record(cls) and not hasattr(cls, "model_fields") and is_frozen(cls)
