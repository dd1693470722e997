"""Adds pydantic's computed fields to the replies and the events that pages and HTTP clients get.

They are never logged. A Python client computes them from the fields that it has decoded, and the web
server does the same for its clients. So only those of the declared class are shown.
"""

from collections import deque
from functools import lru_cache
from typing import Any

from ....actors.codec.former_names import former_names_of
from ....actors.codec.records import CLASSES_MAX, computed_fields, field_names, is_record
from ....actors.codec.set_order import in_order
from ....actors.fields.constructors import pydantic_classes

_computed_fields = lru_cache(CLASSES_MAX)(computed_fields)


@lru_cache(CLASSES_MAX)
def computing_classes(message: type) -> frozenset[Any]:
    """Find the classes in a message that have a computed field."""
    return frozenset(filter(computed_fields, pydantic_classes(message)))


def add_computed(value: Any, plain: Any, *, by_alias: bool) -> None:
    """Write the computed fields of a value, at any depth, into the plain values made from it."""
    cls = value.__class__
    for part, its_plain in _parts(value, plain):
        if its_plain.__class__ in (dict, list, tuple):
            add_computed(part, its_plain, by_alias=by_alias)
    if names := {*_computed_fields(cls)}:
        serializer = cls.__pydantic_serializer__
        plain |= serializer.to_python(value, mode="json", include=names, by_alias=by_alias)


def _parts(value: Any, plain: Any) -> list[tuple[Any, Any]]:
    """Pair each field or item of a value with its plain values."""
    cls = value.__class__
    if is_record(cls):
        former = former_names_of(cls)
        return [
            (getattr(value, name), plain.get(written))
            for name in field_names(cls)
            for written in (name, *former.get(name, ()))
        ]
    if issubclass(cls, dict):
        items = plain.values() if plain.__class__ is dict else (item for _, item in plain)
        return [*zip(value.values(), items, strict=True)]
    if issubclass(cls, set | frozenset):
        return [*zip(in_order([*value]), plain, strict=True)]
    return [*zip(value, plain, strict=True)] if issubclass(cls, list | tuple | deque) else []
