"""Compares what a decoder was given with what it has loaded, both as plain values.

load_check.py uses this to find the values that a new build's hooks or decoders would silently
change. A *plain* value is one as msgpack decodes it without a type. The new class's types say what
counts as the same value: a set has no order, a field has several names, and a number may become a
Decimal. A field that only one side has is no change: it is new, or class_change.py has found it
gone.

A type is split into its `kind`, such as "list", and `inner`. That is the key of a class, the item
type of a list or a set, or the list of types in a dict or a tuple.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from decimal import Decimal, InvalidOperation
from typing import Any, NamedTuple

import msgspec
from attrs import frozen

from ...codec.field_types import BY_NAME
from ...codec.integers import encode
from ...codec.unions import TAG
from ...protocol.plain_text import shown
from ...schema.field_compatibility import Schema, alternatives, names_of
from ...schema.schema import Type, split_type
from ...versions import Fields
from .stored_classes import StoredClass
from .type_changes import ARRAYS, SETS

ABSENT: Any = object()
PARSED = ("bytes", "date", "datetime", "time", "timedelta", "UUID", "Decimal")
"""The kinds whose decoder takes several spellings of one value."""


@frozen(eq=False)
class ValueChange:
    """A value that loading has changed, with the innermost field that holds it."""

    owner: StoredClass
    field: Schema
    record: Fields
    """The object with that field, as the decoder got it."""
    example: str


class _Difference(NamedTuple):
    """A change whose field is not known yet."""

    example: str


@frozen(eq=False)
class ValueComparison:
    """The comparison of the objects of one class, and of the classes inside it."""

    root: StoredClass
    is_upcast: bool
    """Whether the values come from an upcaster. An upcaster may spell a value in any way that its
    type reads, while a stored text has to stay as it is."""

    def changes(self, owner: StoredClass, given: Fields, loaded: Fields) -> Iterator[ValueChange]:
        """Yield the changes in one object of the class `owner`."""
        for field in owner.body["fields"]:
            before = value_in(given, field)
            if before is ABSENT:
                continue
            after = value_in(loaded, field)
            for found in self._compare(field["type"], before, None if after is ABSENT else after):
                if isinstance(found, _Difference):
                    yield ValueChange(owner, field, given, found.example)
                else:
                    yield found

    def _compare(self, type_: Type, before: Any, after: Any) -> Iterator[ValueChange | _Difference]:
        """Yield the differences between two values of one type.

        The four branches are for scalars or containers of different kinds, for records, for
        collections of different lengths, and for containers that are compared item by item. A
        difference inside a record comes back as a `ValueChange`. Any other is a `_Difference`, to
        which `changes` adds the field.
        """
        if before == after:
            return
        kind, inner = self._container_of(type_, after)
        if not kind or (kind, inner) != self._container_of(type_, before):
            if kind or not self._is_same_scalar(type_, before, after):
                yield _Difference(f"{self._shown(type_, before)} to {self._shown(type_, after)}")
        elif kind == "class":
            yield from self.changes(self.root.nested(inner), before, after)
        elif kind != "tuple" and len(before) != len(after):
            before, after = self._in_order(kind, inner, before, after)
            yield _Difference(f"{_with_length(before)} to {_with_length(after)}")
        else:
            for item_type, item_before, item_after in self._parts(kind, inner, before, after):
                yield from self._compare(item_type, item_before, item_after)

    def _parts(self, kind: str, inner: Any, before: Any, after: Any) -> Iterator[tuple[Any, ...]]:
        """Yield the type and the two values of each item in a container."""
        if kind == "tuple":  # A NamedTuple may have gained items.
            yield from zip(inner, before, after, strict=False)
        elif kind != "dict":
            for pair in zip(*self._in_order(kind, inner, before, after), strict=True):
                yield inner, *pair
        elif before.keys() == after.keys():
            yield from ((inner[1], value, after[key]) for key, value in before.items())
        else:  # The keys have another type, and a decoder keeps their order.
            for pair in zip(before.items(), after.items(), strict=True):
                yield from zip(inner, *pair, strict=True)

    def _in_order(self, kind: str, inner: Any, before: Any, after: Any) -> tuple[Any, Any]:
        """Return the items of two collections. The members of sets are sorted, so that
        corresponding members line up."""
        if kind not in SETS:
            return before, after
        names = set(_keys_in(before))

        def rank(member: object) -> list[bytes]:
            return [*self._leaves(inner, member, names)]

        return sorted(before, key=rank), sorted(after, key=rank)

    def _leaves(self, type_: Type, value: Any, names: set[object]) -> Iterator[bytes]:
        """Yield the scalars in a member of a set, as its sort key. Only the fields in `names`
        count, since a new field exists on one side only."""
        kind, inner = self._container_of(type_, value)
        if kind == "class":
            for field in self.root.nested(inner).body["fields"]:
                item = value_in(value, field)
                if item is not ABSENT and not names.isdisjoint(names_of(field)):
                    yield from self._leaves(field["type"], item, names)
        elif kind in ARRAYS:
            types = inner if kind == "tuple" else [inner] * len(value)
            for item_type, item in zip(types, value, strict=False):
                yield from self._leaves(item_type, item, names)
        else:
            yield encode(self._parsed(type_, value))

    def _container_of(self, type_: Type, value: Any) -> tuple[str, Any]:
        """Return the kind and the arguments of the alternative of a type that holds this value. For
        a scalar, the kind is ""."""
        members = [split_type(each)[:2] for each in alternatives(self.root.schema, type_)]
        is_tagged = sum(kind == "class" for kind, _ in members) > 1
        is_map = issubclass(value.__class__, dict)
        is_array = value.__class__ in (list, tuple)
        for kind, inner in members:
            if kind == "class" and is_map:
                if not is_tagged or value.get(TAG) == inner.partition("~")[0]:
                    return kind, inner
            elif (kind == "dict" and is_map) or (kind in ARRAYS and is_array):
                return kind, inner
        return "", None

    def _is_same_scalar(self, type_: Type, before: object, after: object) -> bool:
        """Return whether two unequal scalars are spellings of the same value. A stored text is held
        to a stricter test than an upcaster's: it may only become a datetime that is written as that
        very text, or an equal number."""
        if encode(before) == encode(after):  # NaN does not equal itself.
            return True
        if isinstance(before, str) and not self.is_upcast:
            if isinstance(after, datetime):
                return before == msgspec.to_builtins(after)
            if not isinstance(after, int | float):  # A hook may leave a number in a Decimal.
                return False
        with suppress(InvalidOperation):  # A signaling NaN cannot be compared.
            return self._parsed(type_, before) == self._parsed(type_, after)
        return False

    def _parsed(self, type_: Type, value: object) -> object:
        """Return what the decoder of a type makes of a scalar, if that type has several spellings
        of one value. Any other scalar is returned as it is."""
        for kind, _, _ in map(split_type, alternatives(self.root.schema, type_)):
            if kind == "Decimal" and type(value) is int:
                return Decimal(value)
            if kind in PARSED:
                with suppress(msgspec.DecodeError):
                    return msgspec.msgpack.decode(encode(value), type=BY_NAME[kind].cls)
        return value

    def _shown(self, type_: Type, value: object) -> str:
        for kind, inner, _ in map(split_type, alternatives(self.root.schema, type_)):
            members: Schema = self.root.schema["enums"][inner] if kind == "enum" else {}
            for name, constant in members.items():
                if constant == value:
                    return f"{inner.partition('~')[0]}.{name}"
        return shown(value)


def value_in(record: Fields, field: Schema) -> Any:
    """Return the value of a field under any of its names, or ABSENT if the record has none."""
    return next((record[name] for name in names_of(field) if name in record), ABSENT)


def _with_length(items: Any) -> str:
    return f"{shown(items)} (length {len(items):,})"


def _keys_in(value: Any) -> Iterator[object]:
    """Yield the keys of all dicts in a plain value."""
    if issubclass(value.__class__, dict):
        yield from value
        value = [*value.values()]
    if value.__class__ in (list, tuple):
        for item in value:
            yield from _keys_in(item)
