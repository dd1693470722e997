"""Which types of field an index takes, and the bytes of their values.

A field holds a scalar, a tuple that could be a key, or a collection of either. An index learns of a
change only when the field is assigned, so it refuses any value that could change in place.
frozen_buffers.c first turns a field's bytearray or memoryview into bytes.

The bytes sort as the values do (sortable.py). ABSENT encodes None, PRESENT is above None and at or
below every other encoding, and END is above all. A value's *bounds* are the two byte strings
between which the index has its entries.
"""

from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import partial
from itertools import chain
from math import ceil, floor, inf
from types import NoneType
from typing import Any, cast

import attrs
from msgspec import inspect

from .. import _native
from ..codec.field_types import scalar_class
from ..declared.shapes import converter, hint_of
from ..errors import DefinitionError
from ..fields.constraints import members
from ..fields.text_keys import PARTS
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.failure import WrongValue
from .criteria import CONTAINS, NO_PREFIX, comparable
from .sortable import (
    ABSENT,
    ENCODERS,
    END,
    PRESENT,
    REDUCERS,
    TEXT_END,
    encode_integer,
    is_nan,
    prefix_end,
)

NUMBERS: dict[type, tuple[type, ...]] = {int: (bool, float, Decimal), Decimal: (int,)}
"""The other numeric types that an index on each of these types compares exactly with its own."""
IMMUTABLE = (*ENCODERS, Enum)


@attrs.frozen
class IndexedField:
    """One field of an index. The values of a collection are its items."""

    name: str
    kind: type
    """The type of the field's values. For an enum, it is the type of the members' values."""
    convert: Callable[[Any], Any]
    """Converts a value of another class to the field's declared type."""
    where: str
    """The class and the field, for errors."""
    constants: dict[int, bytes] = attrs.field(factory=dict[int, bytes], eq=False, repr=False)
    """The encodings of None and of an enum's members, by `id`, since a member's hash runs Python."""
    parts: tuple[IndexedField, ...] = ()
    """The parts of the field's values, if they are tuples."""
    collection: type | None = None
    """`tuple` or `frozenset`, if an actor has an entry for each item."""

    @property
    def layout(self) -> object:
        """Fields with equal layouts make the same entries of the same values."""
        return self.kind, self.collection, [part.kind for part in self.parts]

    @property
    def reducer(self) -> Callable[[Any], bytes | int | None]:
        """The function that C calls to encode a value. It returns the bytes, or an integer that
        sorts as the value does, or None to leave the value to `encode`."""
        if self.parts:
            parts = tuple((part.kind, part.constants, ENCODERS[part.kind]) for part in self.parts)
            return partial(_native.encode_parts, parts)
        return REDUCERS[self.kind]

    def serves(self, field: str, operator: str) -> bool:
        """Return whether this field's entries can answer a condition with this field and
        operator. The entries of a collection answer only `__contains`, and no others do."""
        return field == self.name and (operator == CONTAINS) == (self.collection is not None)

    def items(self, value: Any) -> tuple[Any, ...]:
        """The items of a collection. item_rows.c repeats this for a tuple and a frozenset."""
        assert self.collection is not None
        if value is None:
            return ()
        if not isinstance(value, tuple | frozenset):
            raise self._needs(self.collection, value)
        return tuple(cast(Any, value))

    def encode(self, value: Any, *, is_stored: bool = True) -> bytes:
        """Encode a value, which must be immutable if it is stored. No encoding is a prefix of
        another."""
        if value is None:
            return ABSENT
        if self.parts:
            return PRESENT + b"".join(map(IndexedField.encode, self.parts, self._parts_of(value)))
        if type(value) is not self.kind:
            if encoded := self.constants.get(id(value)):
                return encoded
            can_change = is_stored and not isinstance(value, IMMUTABLE)
            # Logs from before the rule `indexed_buffers_frozen` may store a mutable value, and
            # must replay. None of them has an index on a collection, so that always refuses one.
            if can_change and (self.collection or RUNNING_ENTRY.rules.indexed_buffers_frozen):
                raise self._needs(self.kind, value)
            value = self.convert(value)
        try:
            return ENCODERS[self.kind](value.value if isinstance(value, Enum) else value)
        except ValueError as error:
            raise WrongValue(f"{self.where} has an index, and {error}") from None

    def bounds(self, value: Any) -> tuple[bytes, bytes]:
        """Return where the entries with this value start and end. The value may lie between two
        integers, or be a shorter tuple, which comes before all tuples that begin with it."""
        if self.kind is int and isinstance(value, float | Decimal):
            if abs(value) == inf:
                return (END, END) if value > 0 else (PRESENT, PRESENT)
            return encode_integer(ceil(value)), encode_integer(floor(value) + 1)
        if self.parts and value is not None:
            start, end = self._bounds_of_parts(value)
            if len(value) < len(self.parts):
                return start, start  # No entry equals a shorter tuple.
            return start, end
        encoded = self.encode(value, is_stored=False)
        return encoded, prefix_end(encoded)

    def prefix_bounds(self, prefix: Any) -> tuple[bytes, bytes]:
        """Where the entries start and end whose values begin with this text, or with these
        parts."""
        if self.parts:
            return self._bounds_of_parts(prefix)
        if self.kind not in (str, bytes):
            raise TypeError(NO_PREFIX)
        prefix = comparable(prefix)
        if not isinstance(prefix, self.kind):
            raise TypeError(NO_PREFIX)
        start = ENCODERS[self.kind](prefix).removesuffix(TEXT_END)
        return start, prefix_end(start)

    def compares_exactly(self, value: Any) -> bool:
        """Return whether the index compares this value exactly. The index converts a value to its
        own type, which may make unequal values equal."""
        if self.parts and issubclass(value.__class__, tuple):
            pairs = zip(self.parts, value, strict=False)
            return all(type(comparable(given)) is part.kind for part, given in pairs)
        return type(comparable(value)) in (self.kind, NoneType, *NUMBERS.get(self.kind, ()))

    def _bounds_of_parts(self, value: Any) -> tuple[bytes, bytes]:
        """Return the bounds of the entries whose tuples begin with these parts."""
        low, high = PRESENT, prefix_end(PRESENT)
        for part, given in zip(self.parts, self._parts_of(value), strict=False):
            if is_nan(given):
                raise TypeError("NaN has no order")
            start, end = part.bounds(int(given) if type(given) is bool else given)
            low, high = low + start, low + end
            if start == end:  # The part lies between two integers.
                break
        return low, high

    def _parts_of(self, value: Any) -> tuple[Any, ...]:
        if not isinstance(value, tuple):
            raise self._needs(tuple, value)
        given = cast(tuple[Any, ...], value)
        if len(given) > len(self.parts):
            raise WrongValue(f"the tuples in {self.where} have a length of {len(self.parts)}")
        return given

    def _needs(self, cls: type, value: object) -> WrongValue:
        return WrongValue(
            f"{self.where} has an index, so it needs the type {cls.__name__}, and does not "
            f"convert a value of type {value.__class__.__name__}"
        )


def indexed_field(cls: type, name: str, info: inspect.Type) -> IndexedField:
    """Describe a field for an index. Raises DefinitionError for a type that no index takes."""
    where = f"{cls.__qualname__}.{name}"
    match _without_none(info):
        case [inspect.VarTupleType(item_type=item)] if not _allows_none(item):
            return attrs.evolve(_of_values(name, where, item), collection=tuple)
        case [inspect.FrozenSetType(item_type=item)] if not _allows_none(item):
            return attrs.evolve(_of_values(name, where, item), collection=frozenset)
        case _:
            return _of_values(name, where, info)


def _of_values(name: str, where: str, info: inspect.Type) -> IndexedField:
    """Describe a field whose values, or whose collection's items, are scalars or fixed tuples."""
    match _without_none(info):
        case [inspect.TupleType(item_types=types)]:
            parts = tuple(_of_scalars(name, where, part) for part in types)
            if not parts or any(map(_allows_none, types)):
                raise _unsuitable(where)
            if any(part.kind not in PARTS for part in parts):
                raise _unsuitable(where)
            return IndexedField(name, tuple, tuple, where, {id(None): ABSENT}, parts)
        case _:
            return _of_scalars(name, where, info)


def _of_scalars(name: str, where: str, info: inspect.Type) -> IndexedField:
    """Describe a field, or a part of a tuple, whose values are None or of one scalar class."""
    kinds = {kind for member in members(info) for kind in _kinds(member.info)} - {NoneType}
    if len(kinds) != 1 or not kinds <= ENCODERS.keys():
        raise _unsuitable(where)
    convert = converter(hint_of(info), is_state=False)
    field = IndexedField(name, kinds.pop(), convert, where, {id(None): ABSENT})
    enums = [each.info.cls for each in members(info) if isinstance(each.info, inspect.EnumType)]
    for member in chain.from_iterable(enums):
        with suppress(TypeError):  # The command that stores it will fail.
            field.constants[id(member)] = field.encode(member)
    return field


def _unsuitable(where: str) -> DefinitionError:
    return DefinitionError(
        f"{where}: an index needs a single type that has an order, such as int, str, datetime, an "
        "enum or a tuple that could be a key, with or without `| None`. To find actors by the items "
        "of a collection, declare it as tuple[X, ...] or frozenset[X], where X is such a type "
        "without None"
    )


def _without_none(info: inspect.Type) -> list[inspect.Type]:
    return [each.info for each in members(info) if not isinstance(each.info, inspect.NoneType)]


def _allows_none(info: inspect.Type) -> bool:
    return any(NoneType in _kinds(member.info) for member in members(info))


def _kinds(info: inspect.Type) -> set[type]:
    if isinstance(info, inspect.EnumType):
        return {member.value.__class__ for member in info.cls}
    if isinstance(info, inspect.LiteralType):
        return set(map(type, info.values))
    return {scalar_class(info) or object}
