"""Undoes the widening of an `int` to a `Decimal` or a `float`, for a rollback.

If a release changes `cents: int` to `Decimal`, each stored 5 becomes `Decimal(5)`. The previous
build's decoder refuses a Decimal or a float there. So the whole numbers become integers again
before it reads them. Any other number refuses the rollback.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from collections import deque
from decimal import Decimal
from itertools import repeat
from typing import Any

from msgspec import inspect

from ...codec.containers import TypedDictType
from ...codec.json_input import alternatives
from ...codec.unfolding import Info, declared_types, member_for
from ...declared.shapes import Shapes
from ...table import Table
from ...undeclared.converting.object_graph import Anatomy, ObjectGraph

WIDENED = ("Decimal", "float")
DIGITS_MAX = 4_000
"""The most digits of a restored integer. A number with a huge exponent is short to store, but its
integer is not."""


def as_integer(stored: str | float) -> int | None:
    """Return the integer that equals a plain `Decimal` (a string) or `float`, or None if there is
    none."""
    number = Decimal(stored) if isinstance(stored, str) else Decimal.from_float(stored)
    if not number.is_finite() or number.adjusted() >= DIGITS_MAX:
        return None
    integer = int(number)
    return integer if integer == number else None


def is_no_integer(stored: str | float) -> bool:
    """Return whether no integer equals this plain number."""
    return as_integer(stored) is None


def restore_integers(actor: object, shapes: Shapes) -> None:
    """Turn the whole numbers back into integers in an actor that was just read from a serialized
    graph. Containers change in place, so they stay shared."""
    for record in ObjectGraph(actor, Anatomy(shapes)).values.values():
        types = declared_types(type(record)) if type(record) in shapes.classes else None
        for name, info in (types or {}).items():
            object.__setattr__(record, name, _with_integers(getattr(record, name), info))


def _with_integers(value: Any, info: Info) -> Any:
    """Return a value with its whole numbers restored. `info` is its type in the older build, or
    None if it has no declared type."""
    if info is None:
        return value
    if type(value) in (Decimal, float):
        return _number_for(value, info)
    member = member_for(value, info)
    if isinstance(value, dict | Table):
        _restore_entries(value, member)
    elif isinstance(value, list | deque | set | tuple | frozenset):
        infos = getattr(member, "item_types", None) or repeat(getattr(member, "item_type", None))
        items = [*map(_with_integers, value, infos)]
        if len(items) == len(value) and any(a is not b for a, b in zip(items, value, strict=True)):
            return _refilled(value, items)
    return value


def _number_for(number: Decimal | float, info: inspect.Type) -> object:
    """Return the equal integer, if the type takes an int but not this number's class."""
    allowed = {type(each) for each in alternatives(info)}
    own = inspect.DecimalType if type(number) is Decimal else inspect.FloatType
    if inspect.IntType not in allowed or own in allowed:
        return number
    integer = as_integer(str(number) if type(number) is Decimal else float(number))
    return number if integer is None else integer


def _restore_entries(mapping: Any, member: Info) -> None:
    fields = member.fields if isinstance(member, TypedDictType) else ()
    infos = {field.name: field.type for field in fields}
    key_info, value_info = getattr(member, "key_type", None), getattr(member, "value_type", None)
    entries = [*mapping.items()]
    mapping.clear()
    for key, item in entries:
        mapping[_with_integers(key, key_info)] = _with_integers(item, infos.get(key, value_info))


def _refilled(container: Any, items: list[Any]) -> Any:
    if isinstance(container, tuple):
        return tuple.__new__(type(container), items)
    if isinstance(container, frozenset):
        return frozenset(items)
    container.clear()
    if isinstance(container, set):
        container.update(items)
    else:
        container.extend(items)
    return container
