"""Finds the fields in a message that its classes lack, at any depth.

msgspec drops them silently, but the sender meant something by them. What to do about one is left to
the caller.
"""

from collections.abc import Iterable, Iterator
from itertools import count, repeat
from typing import Any, NamedTuple

from msgspec import inspect

from .json_input import (
    alternatives,
    item_types,
    record_type,
    type_info,
    validating_classes,
    with_current_names,
)
from .records import GIVEN
from .unions import TAG, tag_of

CONTAINERS = (dict, list, tuple)
Part = tuple[object, Any, inspect.Type]
"""The label, the value and the type of something in a container."""


class Step(NamedTuple):
    """One step from a value to a part of it."""

    label: str
    is_field: bool = False


class UnknownField(NamedTuple):
    """A field that the class of its object lacks."""

    path: tuple[Step, ...]
    """The steps from the message to the object that has the field."""
    name: str
    known: list[str]
    """The names of the fields that the object's class, `owner`, does have."""
    owner: type

    @property
    def dotted_name(self) -> str:
        """The field's name after those of the fields around it, without any index or key."""
        return ".".join([*(step.label for step in self.path if step.is_field), str(self.name)])


def unknown_field(data: object, cls: type, *, skips_pydantic: bool = False) -> UnknownField | None:
    """Return the first field in a message's plain values that its class does not declare."""
    return next(unknown_fields(data, cls, skips_pydantic=skips_pydantic), None)


def unknown_fields(
    data: object, cls: type, *, skips_pydantic: bool = False
) -> Iterator[UnknownField]:
    """Yield the undeclared fields in plain values from JSON or msgpack. `skips_pydantic` is for a
    request that fields/arguments.py builds, where pydantic itself finds the unknown fields of its
    classes."""
    named = with_current_names(data, cls)
    for path, fields, record in _containers(named, type_info(cls), (), skips_pydantic):
        if record is None:
            continue
        known = [field.name for field in record.fields]
        for name, item in fields.items():
            # A pydantic model has a hidden field, which lists the fields that were given.
            if name == GIVEN and hasattr(record.cls, GIVEN):
                continue
            if name in known:
                continue
            # A member of a union of classes has its class's name as one more field (unions.py).
            is_own_tag = name == TAG and item and item == tag_of(record.cls)
            if not is_own_tag:
                yield UnknownField(path, name, known, record.cls)


def _containers(
    data: Any, info: inspect.Type, path: tuple[Step, ...], skips_pydantic: bool
) -> Iterator[tuple[tuple[Step, ...], Any, inspect.DataclassType | None]]:
    """Yield this object or array and all those inside it, each with its path and any class it
    stands for."""
    members, is_object = alternatives(info), issubclass(data.__class__, dict)
    if skips_pydantic and validating_classes(data, members):
        return
    record = record_type(data, members) if is_object else None
    yield path, data, record
    parts: Iterable[Part] = ()
    if record:
        parts = ((field.name, data.get(field.name), field.type) for field in record.fields)
    elif not is_object and (types := item_types(members)):
        parts = zip(count(), data, types, strict=False)
    elif mapping := next(
        (member for member in members if isinstance(member, inspect.DictType)), None
    ):
        parts = _entries(data, mapping) if is_object else _pairs(data, mapping)
    for label, item, item_type in parts:
        if isinstance(item, CONTAINERS):
            step = Step(str(label), record is not None)
            yield from _containers(item, item_type, (*path, step), skips_pydantic)


def _entries(data: dict[Any, Any], mapping: inspect.DictType) -> Iterator[Part]:
    """Yield a dict's keys and values. In msgpack, the keys may hold records too."""
    for key, item in data.items():
        yield key, key, mapping.key_type
        yield key, item, mapping.value_type


def _pairs(data: list[Any], mapping: inspect.DictType) -> Iterator[Part]:
    """Yield the pairs of a dict that JSON has as an array."""
    return zip(count(), data, repeat(inspect.TupleType((mapping.key_type, mapping.value_type))))
