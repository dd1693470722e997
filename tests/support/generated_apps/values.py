"""The model's values. They are Python's own, except for instances of an app's classes, which the
model cannot import: those are a `Record` or a `Member`."""

import dataclasses
from collections import deque
from enum import Enum
from functools import partial

import attrs
from attrs import frozen


@frozen
class Record:
    """An instance of a class with fields: a message, an actor or a nested object."""

    cls: str
    fields: tuple  # Of (name, value).


@frozen
class Member:
    """A member of an enum."""

    cls: str
    name: str


def source(value, deque_ids=()):
    """An expression that makes the value in the app's module.

    It takes the app's own objects too, and two values are the same if their sources are. Unlike
    `==`, that tells 1 from 1.0 and 0.0 from -0.0, sees the order of a dict, and accepts NaN.
    It writes a deque as a list, apart from the lists with these ids.
    """
    inner = partial(source, deque_ids=deque_ids)
    if isinstance(value, Member):
        return f"{value.cls}.{value.name}"
    if isinstance(value, Enum):
        return f"{type(value).__name__}.{value.name}"
    if isinstance(value, Record):
        return _call(value.cls, value.fields, inner)
    if attrs.has(type(value)) or dataclasses.is_dataclass(value):
        list_fields = attrs.fields if attrs.has(type(value)) else dataclasses.fields
        names = [field.name for field in list_fields(type(value))]
        return _call(type(value).__name__, [(name, getattr(value, name)) for name in names], inner)
    if hasattr(value, "_fields"):
        return _call(type(value).__name__, value._asdict().items(), inner)
    if hasattr(value, "items"):
        return "{" + ", ".join(f"{inner(k)}: {inner(v)}" for k, v in value.items()) + "}"
    if isinstance(value, list | deque):
        items = f"[{', '.join(map(inner, value))}]"
        return f"deque({items})" if id(value) in deque_ids else items
    if isinstance(value, tuple):
        return f"({', '.join(map(inner, value))}{',' * (len(value) == 1)})"
    if isinstance(value, set | frozenset):
        kind = "set" if isinstance(value, set) else "frozenset"
        return f"{kind}([{', '.join(sorted(map(inner, value)))}])"
    return repr(value)


def _call(name, fields, inner):
    return f"{name}({', '.join(f'{field}={inner(value)}' for field, value in fields)})"
