"""The model's values. They are Python's own, except for instances of an app's classes, which the
model cannot import: those are a `Record` or a `Member`."""

import dataclasses
import math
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


@frozen
class Entry:
    """What the model knows of an entry in a diary (undeclared.py)."""

    field_number: int
    value: object
    fee: int | None
    step: int
    """It stands for the entry's readings and draws, which are in no source."""


@frozen(repr=False)
class Url:
    text: str

    def __repr__(self):
        return f"HttpUrl({self.text!r})"


def source(value, wrappers=None):
    """An expression that makes the value in the app's module.

    It takes the app's own objects too, and two values are the same if their sources are. Unlike
    `==`, that tells 1 from 1.0 and 0.0 from -0.0, sees the order of a dict, and accepts NaN.
    It writes a deque as a list, and any mapping as a dict. `wrappers` has, by `id`, the calls to put
    around some of those.
    """
    text = _source(value, partial(source, wrappers=wrappers))
    return wrappers.get(id(value), "%s") % text if wrappers else text


def _source(value, inner):
    if isinstance(value, Member):
        return f"{value.cls}.{value.name}"
    if isinstance(value, Enum):
        return f"{type(value).__name__}.{value.name}"
    if isinstance(value, Record):
        return _call(value.cls, value.fields, inner)
    if isinstance(value, Url):
        return repr(value)
    if hasattr(value, "field_number"):
        return f"Entry({value.field_number}, {inner(value.value)}, {getattr(value, 'fee', None)})"
    if hasattr(value, "model_fields_set"):
        return _call(type(value).__name__, vars(value).items(), inner)
    if attrs.has(type(value)) or dataclasses.is_dataclass(value):
        list_fields = attrs.fields if attrs.has(type(value)) else dataclasses.fields
        names = [field.name for field in list_fields(type(value))]
        return _call(type(value).__name__, [(name, getattr(value, name)) for name in names], inner)
    if hasattr(value, "_fields"):
        return _call(type(value).__name__, value._asdict().items(), inner)
    if hasattr(value, "items"):
        return "{" + ", ".join(f"{inner(k)}: {inner(v)}" for k, v in value.items()) + "}"
    if isinstance(value, list | deque):
        return f"[{', '.join(map(inner, value))}]"
    if isinstance(value, tuple):
        return f"({', '.join(map(inner, value))}{',' * (len(value) == 1)})"
    if isinstance(value, set | frozenset):
        kind = "set" if isinstance(value, set) else "frozenset"
        return f"{kind}([{', '.join(sorted(map(inner, value)))}])"
    return repr(value)


def is_json(value):
    """Whether it arrives as it is from JSON, where no type says how to read it."""
    if type(value) is dict:
        return all(type(key) is str and is_json(item) for key, item in value.items())
    if type(value) is list:
        return all(map(is_json, value))
    if type(value) is float:
        return math.isfinite(value)
    return value is None or type(value) in (bool, int, str)


def _call(name, fields, inner):
    return f"{name}({', '.join(f'{field}={inner(value)}' for field, value in fields)})"
