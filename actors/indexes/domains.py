"""Fails a lookup by a value that its field cannot hold, such as a `str` for a UUID.

Such a lookup would find nothing, although its author means a value that is there. None and NaN are let
through, since they stand for a value that is missing. The check runs none of the app's code.
"""

from datetime import date
from decimal import Decimal
from enum import Enum, Flag
from functools import lru_cache
from typing import Any, NamedTuple, cast, get_origin

from msgspec import inspect

from .. import _native
from ..codec.field_types import class_of_values, scalar_class
from ..codec.json_input import alternatives
from ..codec.message_codec import CLASSES_MAX, MOMENT
from ..errors import ContextMisuse
from ..fields.required_fields import Unset
from ..protocol.plain_text import shown
from .sortable import ENCODERS, is_nan

NUMBERS = frozenset({bool, int, float, Decimal})
"""They compare with each other, but a fraction seldom equals one of the other kind."""


class Domain(NamedTuple):
    """The values that a field, or a part of one, can equal."""

    where: str
    classes: frozenset[type]
    """Any instance of these may be equal."""
    choices: frozenset[object]
    """The values of its enums and literals."""
    members: dict[int, object]
    """The values of its enums by the `id` of their members, since `value` runs Python."""
    others: tuple[inspect.Type, ...]
    """The alternatives of its type that are not scalars."""
    items: Domain | None
    """What `__contains` looks for, if it is a collection."""

    def check(self, value: object) -> None:
        """Raise if the field never equals this value."""
        kind = type(value)
        if self.items is not None and not issubclass(kind, list | tuple | set | frozenset | dict):
            return  # criteria.py names `__contains`.
        if self.admits(value):
            return
        if issubclass(kind, _native.ActorBase):
            given, remedy = f"a {kind.__name__}", "pass its key"
        else:
            given = f"{shown(value)}, of type {kind.__name__}"
            remedy = "pass a value of the field's type"
        raise ContextMisuse(f"find: {self.where} never equals {given}: {remedy}")

    def admits(self, value: Any) -> bool:
        """An enum compares as its value does."""
        value = value.value if isinstance(value, Enum) else value
        if value is None or type(value) is Unset or is_nan(value):
            return True
        if type(value) in ENCODERS and value in self.choices:
            return True
        if isinstance(value, date):
            cls: type = MOMENT if isinstance(value, MOMENT) else date
            return cls in self.classes and getattr(value, "tzinfo", True) is not None
        if isinstance(value, tuple(self.classes)):
            return True
        if isinstance(value, float | Decimal) and self.classes & NUMBERS:
            return float(value) == value == Decimal(str(value))
        if isinstance(value, bytearray):
            return bytes in self.classes
        return any(self._may_be(value, info) for info in self.others)

    def sure_classes(self) -> frozenset[object]:
        """For reader_ranges.c: the classes whose instances are all admitted, and for a tuple those of
        its parts. A datetime may lack a zone."""
        fixed = (info for info in self.others if type(info) is inspect.TupleType)
        tuples = (tuple(map(scalar_class, info.item_types)) for info in fixed)
        return self.classes - {MOMENT} | {parts for parts in tuples if MOMENT not in parts}

    def _may_be(self, value: Any, info: inspect.Type) -> bool:
        if isinstance(info, inspect.TupleType) and isinstance(value, tuple):
            parts = cast(tuple[Any, ...], value)
            domains = [_domain(self.where, [each], has_items=False) for each in info.item_types]
            return len(parts) == len(domains) and all(map(Domain.admits, domains, parts))
        cls = class_of_values(info)
        cls = get_origin(cls) or cls
        if cls in (set, frozenset):
            return isinstance(value, set | frozenset)
        return isinstance(value, dict if isinstance(info, inspect.DictType) else cls)


@lru_cache(CLASSES_MAX)
def domains_of(cls: type) -> dict[str, Domain]:
    """By name, for each field of a plain actor."""
    if not issubclass(cls, _native.ActorBase):
        return {}
    fields = cast(inspect.DataclassType, inspect.type_info(cls)).fields
    return {each.name: _domain(f"{cls.__qualname__}.{each.name}", [each.type]) for each in fields}


def _domain(where: str, types: list[inspect.Type], *, has_items: bool = True) -> Domain:
    classes, choices = set[type](), set[Any]()
    values, others = dict[int, object](), list[inspect.Type]()
    for info in (member for each in types for member in alternatives(each)):
        if isinstance(info, inspect.EnumType):
            values |= {id(member): member.value for member in info.cls}
        if isinstance(info, inspect.EnumType) and issubclass(info.cls, Flag):
            classes.add(int)  # Its members can be combined.
        elif isinstance(info, inspect.EnumType):
            choices.update(member.value for member in info.cls)
        elif isinstance(info, inspect.LiteralType):
            choices.update(info.values)
        elif cls := scalar_class(info):
            classes.add(cls)
        else:
            others.append(info)
    if classes & {float, Decimal}:
        classes |= {bool, int}
    elif classes & NUMBERS:
        classes |= NUMBERS
    inner = [item for info in others for item in _item_types(info)] if has_items else []
    items = _domain(f"an item of {where}", inner, has_items=False) if inner else None
    return Domain(where, frozenset(classes), frozenset(choices), values, tuple(others), items)


def _item_types(info: inspect.Type) -> tuple[inspect.Type, ...]:
    match info:
        case inspect.DictType():
            return (info.key_type,)
        case inspect.TupleType():
            return info.item_types
        case inspect.CollectionType():
            return (info.item_type,)
        case _:
            return ()
