"""Fails a lookup by a value that its field cannot hold, such as a `str` for a UUID.

Such a lookup would find nothing, although its author means a value that is there. None and NaN are let
through, since they stand for a value that is missing. The check runs none of the app's code.

Lookups compare enums by their values. So they also fail for a member of another enum, and for a range
or an order if an enum's own comparisons disagree with its values.

`domains_of` describes each field of an actor class once, as a `Domain`, whose `check` methods a
lookup then calls. An *alternative* of a type is a member of its union, or else the type itself.
"""

from datetime import date
from decimal import Decimal
from enum import Enum, Flag
from functools import lru_cache
from itertools import chain, pairwise, permutations
from types import FunctionType
from typing import Any, NamedTuple, cast, get_origin

from msgspec import inspect

from .. import _native
from ..codec.field_types import class_of_values, scalar_class
from ..codec.json_input import alternatives
from ..codec.message_codec import MOMENT
from ..codec.records import CLASSES_MAX
from ..declared.conversion import is_namesake
from ..errors import ContextMisuse
from ..fields.required_fields import Unset
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.plain_text import shown
from .sortable import ENCODERS, is_nan

COMPARISONS = ("__lt__", "__le__", "__gt__", "__ge__")
NUMBERS = frozenset({bool, int, float, Decimal})
"""The numeric types. They compare with each other, but a float with a fraction seldom equals a
Decimal."""


class Domain(NamedTuple):
    """The values that a field, or a part of one, can equal."""

    where: str
    """The name of the field or part, for errors."""
    classes: frozenset[type]
    """The classes of which any instance may equal the field's value."""
    choices: frozenset[object]
    """The values of the field's enums and literals."""
    members: dict[int, object]
    """The values of the field's enums, including enums inside its tuples. They are keyed by the
    `id` of each member, since `value` runs Python."""
    enums: tuple[type[Enum], ...]
    misordered: tuple[type[Enum], ...]
    """The field's enums, including enums inside its tuples, whose own order differs from the order
    of their values."""
    tuples: tuple[tuple[Domain, ...], ...]
    """The parts of each alternative that is a tuple of a fixed length."""
    others: tuple[inspect.Type, ...]
    """The alternatives of the field's type that are not scalars."""
    items: Domain | None
    """The domain of the items that `__contains` looks for, if the field is a collection."""

    def check(self, value: object) -> None:
        """Raise if the field never equals this value."""
        kind = type(value)
        if self.items is not None and not issubclass(kind, list | tuple | set | frozenset | dict):
            return  # criteria.py raises a better error, which suggests `__contains`.
        if self.admits(value):
            return
        if issubclass(kind, _native.ActorBase):
            given, remedy = f"a {kind.__name__}", "pass its key"
        else:
            given = f"{shown(value)}, of type {kind.__name__}"
            remedy = "pass a value of the field's type"
        raise ContextMisuse(f"find: {self.where} never equals {given}: {remedy}")

    def check_members(self, value: object) -> None:
        """Raise for a member of another enum, which would pass for the one with its value."""
        if isinstance(value, tuple):
            if len(self.tuples) == 1:  # With several kinds of tuple, it is unclear which is meant.
                for domain, part in zip(
                    self.tuples[0], cast(tuple[object, ...], value), strict=False
                ):
                    domain.check_members(part)
        elif isinstance(value, Enum) and self.enums and not self._has_member_like(value):
            given = f"{type(value).__name__}.{value.name}"
            raise ContextMisuse(
                f"find: {self.where} holds a {self.enums[0].__name__}, and {given} is none: pass "
                "a value of the field's type"
            )

    def _has_member_like(self, value: Enum) -> bool:
        """Return whether the field's enums have this member, or a namesake with the same value."""
        alike = (member for cls in self.enums for member in cls if member.value == value.value)
        return type(value) in self.enums or any(is_namesake(value, member) for member in alike)

    def check_order(self) -> None:
        """Raise if a range or an order would differ from Python's comparison."""
        if self.misordered:
            cls = self.misordered[0]
            raise ContextMisuse(
                f"find: {cls.__name__} has an order of its own, but lookups would order {self.where} "
                "by its values. Use an IntEnum, or list the members with `__in`"
            )

    def admits(self, value: Any) -> bool:
        """Return whether the field can equal this value. An enum compares as its value does."""
        value = value.value if isinstance(value, Enum) else value
        if value is None or type(value) is Unset or is_nan(value):
            return True
        if type(value) in ENCODERS and value in self.choices:
            return True
        # A datetime is also a `date` to `isinstance`, so the two are told apart here. A naive
        # datetime can be stored only if datetimes keep their zones.
        if isinstance(value, date):
            cls: type = MOMENT if isinstance(value, MOMENT) else date
            is_naive = getattr(value, "tzinfo", True) is None
            return cls in self.classes and (not is_naive or RUNNING_ENTRY.keeps_zones)
        if isinstance(value, tuple(self.classes)):
            return True
        # This is a float for a Decimal field, or the reverse. It can equal the field's value only
        # if both types hold it exactly, as they do 0.5, but not 0.1.
        if isinstance(value, float | Decimal) and self.classes & NUMBERS:
            return float(value) == value == Decimal(str(value))
        if isinstance(value, bytearray):
            return bytes in self.classes
        if isinstance(value, tuple) and any(_admit(parts, value) for parts in self.tuples):
            return True
        return any(_may_be(value, info) for info in self.others)

    def sure_classes(self) -> frozenset[object]:
        """The classes whose instances are all admitted, for reader_ranges.c. A tuple is listed as
        the classes of its parts. `datetime` is left out, since a value may lack a zone."""
        fixed = (info for info in self.others if type(info) is inspect.TupleType)
        tuples = (tuple(map(_class_of_part, info.item_types)) for info in fixed)
        return self.classes - {MOMENT} | {parts for parts in tuples if MOMENT not in parts}


def _class_of_part(info: inspect.Type) -> type | None:
    return info.cls if isinstance(info, inspect.EnumType) else scalar_class(info)


def _admit(domains: tuple[Domain, ...], parts: Any) -> bool:
    """Return whether each part of a tuple is in the domain at its position."""
    return len(parts) == len(domains) and all(map(Domain.admits, domains, parts))


def _may_be(value: Any, info: inspect.Type) -> bool:
    """Return whether a value has the class of a non-scalar alternative. Its items are not
    examined."""
    if isinstance(info, inspect.TupleType):
        return False  # A tuple is judged by its parts.
    cls = class_of_values(info)
    cls = get_origin(cls) or cls
    if cls in (set, frozenset):
        return isinstance(value, set | frozenset)
    return isinstance(value, dict if isinstance(info, inspect.DictType) else cls)


@lru_cache(CLASSES_MAX)
def domains_of(cls: type) -> dict[str, Domain]:
    """Return the domain of each field of a plain actor, by name."""
    if not issubclass(cls, _native.ActorBase):
        return {}
    fields = cast(inspect.DataclassType, inspect.type_info(cls)).fields
    return {each.name: _domain(f"{cls.__qualname__}.{each.name}", [each.type]) for each in fields}


def _domain(where: str, types: list[inspect.Type], *, has_items: bool = True) -> Domain:
    """Build the domain of a value that may have any of these types. `has_items` is false for the
    domain of an item or of a tuple's part, since `__contains` looks only one level deep."""
    classes, choices = set[type](), set[Any]()
    member_values, non_scalars = dict[int, object](), list[inspect.Type]()
    enums = list[type[Enum]]()
    for info in (member for each in types for member in alternatives(each)):
        if isinstance(info, inspect.EnumType):
            enums.append(info.cls)
            member_values |= {id(member): member.value for member in info.cls}
        if isinstance(info, inspect.EnumType) and issubclass(info.cls, Flag):
            classes.add(int)  # A Flag's members can be combined into any integer.
        elif isinstance(info, inspect.EnumType):
            choices.update(member.value for member in info.cls)
        elif isinstance(info, inspect.LiteralType):
            choices.update(info.values)
        elif cls := scalar_class(info):
            classes.add(cls)
        else:
            non_scalars.append(info)
    # Numbers of different classes may be equal. But a float field does not admit every Decimal, nor
    # the reverse: `admits` tests each such value.
    if classes & {float, Decimal}:
        classes |= {bool, int}
    elif classes & NUMBERS:
        classes |= NUMBERS
    item_types = [item for info in non_scalars for item in _item_types(info)] if has_items else []
    items = _domain(f"an item of {where}", item_types, has_items=False) if item_types else None
    tuples = tuple(
        tuple(_domain(where, [part], has_items=False) for part in info.item_types)
        for info in non_scalars
        if isinstance(info, inspect.TupleType)
    )
    misordered = tuple(filter(_has_own_order, enums))
    for part in chain.from_iterable(tuples):
        member_values |= part.members
        misordered += part.misordered
    return Domain(
        where=where,
        classes=frozenset(classes),
        choices=frozenset(choices),
        members=member_values,
        enums=tuple(enums),
        misordered=misordered,
        tuples=tuples,
        others=tuple(non_scalars),
        items=items,
    )


@lru_cache(CLASSES_MAX)
def _has_own_order(cls: type[Enum]) -> bool:
    """Return whether a comparison method that the enum's author has written disagrees with the
    comparison of the values. It is tried on each two members with adjacent values, both ways."""
    own = [name for name in COMPARISONS if isinstance(getattr(cls, name), FunctionType)]
    try:
        neighbors = pairwise(sorted(cls, key=lambda member: member.value)) if own else ()
        return any(
            getattr(first, name)(second) != getattr(first.value, name)(second.value)
            for pair in neighbors
            for first, second in permutations(pair)
            for name in own
        )
    except Exception:  # noqa: BLE001 (then Python has no such order either)
        return True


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
