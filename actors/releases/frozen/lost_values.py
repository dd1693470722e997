"""Finds the fields that a class loses between two builds, at any depth, and the objects that hold
something in them. This gives the verdicts of cluster version 8.

Which fields are lost follows from the two schemas. Only then is any object looked at, each on its own,
so the counts of several batches add up. A value that equals the old build's default is no loss.
"""

import dataclasses
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping, Sized
from contextlib import suppress
from decimal import Decimal
from typing import Any, NamedTuple, cast

import attrs
from attrs import Factory, define

from ...codec.records import is_record
from ...schema.field_compatibility import FieldComparison, Schema, heirs_of
from ...schema.routes import encode_body
from ...schema.schema import Type, split_type
from ...table import Table

NO_DEFAULT = object()
SCALARS = (int, str, bytes, bool, type(None))
ARRAYS = ("list", "sequence", "set", "frozenset")


class Lost(NamedTuple):
    """A field that the new build lacks."""

    owner: str
    """The class that had it: the one that is compared, or one inside it."""
    name: str


@define(eq=False)
class _Record:
    """A class of the old build, and what becomes of its objects."""

    name: str
    lost: list[str] = Factory(list[str])
    inner: dict[str, list[_Part]] = Factory(dict[str, "list[_Part]"])
    """By field, the places at which its value may hold other objects."""


class _Part(NamedTuple):
    """Objects within a value."""

    path: tuple[str | int, ...]
    """The steps to them: "items", "keys", "values", or a position in a tuple."""
    record: _Record


class Losses:
    """The fields that one actor or message class loses."""

    def __init__(self, old: Schema, new: Schema, was: Schema, now: Schema) -> None:
        """`was` and `now` describe the class in the schemas `old` and `new`."""
        self._comparison = FieldComparison(old, new)
        self._records: dict[tuple[str, str], _Record] = {}
        self._defaults: dict[tuple[type, str], object] = {}
        self._root = self._compare(_Record(was["name"]), was, now)
        records = [self._root, *self._records.values()]
        self.fields = sorted({Lost(each.name, name) for each in records for name in each.lost})
        losing = {record for record in records if _leads_to_loss(record, set())} if self else ()
        for record in records:
            kept = {
                n: [p for p in parts if p.record in losing] for n, parts in record.inner.items()
            }
            record.inner = {name: parts for name, parts in kept.items() if parts}

    def __bool__(self) -> bool:
        return bool(self.fields)

    def affects(self, field: str) -> bool:
        """Whether this field of the class is lost, or something within it is."""
        return field in self._root.lost or field in self._root.inner

    def count(self, objects: Iterable[object]) -> Counter[Lost]:
        """By field, how many of these objects of the old build hold a value in it."""
        counts = Counter[Lost]()
        for each in objects:
            counts.update(self._held(each))
        return counts

    def _compare(self, record: _Record, was: Schema, now: Schema) -> _Record:
        types = {name: heir["type"] for name, heir in heirs_of(was, now).items()}
        for field in was["fields"]:
            if (name := field["name"]) in types:
                record.inner[name] = list(self._parts(field["type"], types[name], ()))
            else:
                record.lost.append(name)
        return record

    def _parts(self, old: Type, new: Type, path: tuple[str | int, ...]) -> Iterator[_Part]:
        for written, reader in self._comparison.pairs(old, new):
            kind, inner, _ = split_type(written)
            other, others, _ = split_type(reader)
            if kind == other == "class":
                yield _Part(path, self._record(inner, others))
            elif kind == other == "dict":
                yield from self._parts(inner[0], others[0], (*path, "keys"))
                yield from self._parts(inner[1], others[1], (*path, "values"))
            elif kind in ARRAYS and other in ARRAYS:
                yield from self._parts(inner, others, (*path, "items"))
            elif kind == "tuple" and other in ("tuple", "sequence"):
                readers = others if other == "tuple" else [others] * len(inner)
                for at, pair in enumerate(zip(inner, readers, strict=False)):
                    yield from self._parts(*pair, (*path, at))

    def _record(self, old: str, new: str) -> _Record:
        if (old, new) not in self._records:
            # It is noted first, since a class may contain itself.
            record = self._records[old, new] = _Record(old.partition("~")[0])
            schemas = self._comparison
            self._compare(record, schemas.old["classes"][old], schemas.new["classes"][new])
        return self._records[old, new]

    def _held(self, root: object) -> set[Lost]:
        held = set[Lost]()
        waiting = [(self._root, root)]
        while waiting:
            record, value = waiting.pop()
            for name in record.lost:
                if not _is_same(_field(value, name), self._default(value.__class__, name)):
                    held.add(Lost(record.name, name))
            for name, parts in record.inner.items():
                for path, inner in parts:
                    found = _reached(_field(value, name), path)
                    waiting += ((inner, each) for each in found if _is_of(each, inner.name))
        return held

    def _default(self, cls: type, name: str) -> object:
        if (cls, name) not in self._defaults:
            self._defaults[cls, name] = default_of(cls, name)
        return self._defaults[cls, name]


def _leads_to_loss(record: _Record, seen: set[_Record]) -> bool:
    seen.add(record)
    inner = (part.record for parts in record.inner.values() for part in parts)
    return bool(record.lost) or any(
        _leads_to_loss(each, seen) for each in inner if each not in seen
    )


def _field(value: Any, name: str) -> object:
    """A TypedDict may lack a key, and under older rules an object may lack a field."""
    if isinstance(value, dict):
        return cast(dict[str, object], value).get(name, NO_DEFAULT)
    return getattr(value, name, NO_DEFAULT)


def _reached(value: object, path: tuple[str | int, ...]) -> Iterable[object]:
    """The values at the end of a path. Another alternative of a union has none."""
    if not path:
        return (value,)
    step = path[0]
    given = cast(Any, value)
    inner = cast(Iterable[object], ())
    if step in ("keys", "values"):
        if isinstance(value, Mapping | Table):
            inner = given.keys() if step == "keys" else given.values()
    elif isinstance(value, list | tuple | set | frozenset | deque):
        inner = given if isinstance(step, str) else list(given)[step : step + 1]
    return (found for each in inner for found in _reached(each, path[1:]))


def _is_of(value: object, name: str) -> bool:
    """The classes of a union differ in their names. A dict among them is a TypedDict."""
    is_named = is_record(type(value)) and type(value).__name__ == name.partition("[")[0]
    return is_named or isinstance(value, dict)


def default_of(cls: Any, name: str) -> object:
    """The default of a field; NO_DEFAULT if it has none, or if that cannot be computed here."""
    factory: Any = None
    if attrs.has(cls):
        default: Any = attrs.fields_dict(cls)[name].default
        factory = getattr(default, "factory", None)
    elif is_record(cls):
        field = cls.__dataclass_fields__[name]
        default = field.default
        factory = field.default_factory
    else:
        return NO_DEFAULT
    if callable(factory):
        with suppress(Exception):  # It needs the object, or a handler's context.
            return factory()
        return NO_DEFAULT
    return NO_DEFAULT if default is attrs.NOTHING or default is dataclasses.MISSING else default


def _is_same(value: object, default: object) -> bool:
    """It compares what a snapshot would hold, since `==` of an app's class may ignore fields."""
    if value is default or value is NO_DEFAULT:
        return True
    if default is NO_DEFAULT or (type(value) in SCALARS and type(default) in SCALARS):
        return value == default
    if isinstance(value, Sized) and isinstance(default, Sized) and len(value) != len(default):
        return False
    if isinstance(value, set | frozenset | float | Decimal) and value == default:
        return True
    with suppress(TypeError, ValueError, OverflowError, RecursionError):
        return encode_body(cast(object, value)) == encode_body(default)
    return False
