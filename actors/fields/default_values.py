"""Gives each object its own copy of a mutable default, as in `things: dict[str, int] = {}`.

Python and attrs create one dict for such a field when the class is defined, so all objects share
it. `@actor`, `@state` and `@message` copy it for each object instead, as if the field had a factory.

In a float field, a default such as `0` becomes `0.0`, as it would after a snapshot.

Logs of older cluster versions (rules.py) were applied with the shared defaults, and their replies
depend on that. A machine therefore sets the active rules before it creates or decodes any object.
"""

import dataclasses
from collections import Counter, OrderedDict, deque
from copy import deepcopy
from typing import Any, cast

import attrs

from ..codec.records import is_record
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.rules import Definitions
from ..table import Table


class DefaultValue:
    """The factory of one field."""

    _is_empty = False
    """A new empty container is much faster to make than a copy."""

    def __init__(self, value: object) -> None:
        self._shared = value
        # Under older rules, handlers mutate the shared value.
        self.original = float(value) if isinstance(value, int) else deepcopy(value)
        self._is_empty = type(value) in (list, dict, set) and not value

    def __call__(self) -> object:
        if not RUNNING_ENTRY.rules.defaults_copied:
            return self._shared
        return self.original.__class__() if self._is_empty else deepcopy(self.original)


def with_own_defaults(
    _: type, fields: "list[attrs.Attribute[Any]]"
) -> "list[attrs.Attribute[Any]]":
    """Transform the fields of a new class: a mutable default becomes a factory."""
    fields = [_with_own_name(_from_dataclass_field(field)) for field in fields]
    return [
        field.evolve(default=attrs.Factory(DefaultValue(field.default)))
        if can_change(field.default) or _is_int_for_float(field)
        else field
        for field in fields
    ]


def _from_dataclass_field(field: "attrs.Attribute[Any]") -> "attrs.Attribute[Any]":
    given: Any = field.default
    if given.__class__ is not dataclasses.Field or not Definitions.rules.dataclass_defaults_read:
        return field
    default = attrs.NOTHING if given.default is dataclasses.MISSING else given.default
    if given.default_factory is not dataclasses.MISSING:
        default = attrs.Factory(given.default_factory)
    return field.evolve(
        default=default, repr=given.repr, eq=given.compare, kw_only=given.kw_only is True
    )


def _with_own_name(field: "attrs.Attribute[Any]") -> "attrs.Attribute[Any]":
    """attrs would call the argument for `_count` `count`, where a dataclass keeps the name."""
    return field.evolve(alias=field.name) if field.name.startswith("_") else field


def _is_int_for_float(field: "attrs.Attribute[Any]") -> bool:
    return field.type in (float, "float") and type(field.default) is int


def can_change(value: object) -> bool:
    """Whether this value, or anything inside it, is mutable."""
    if value is attrs.NOTHING or type(value) in (int, str, bool):  # Most defaults are one of these.
        return False
    if isinstance(value, tuple):
        return any(map(can_change, cast(tuple[object, ...], value)))
    return isinstance(value, list | dict | set | deque | Table) or is_record(type(value))


def defaults_of(cls: Any) -> dict[str, object]:
    """By field of a record class, the defaults that are known without running the app's code."""
    written: dict[str, Any]
    if attrs.has(cls):
        written = {f.name: getattr(f.default, "factory", f.default) for f in attrs.fields(cls)}
    else:
        written = {f.name: f.default_factory for f in dataclasses.fields(cls)}
    known = {n: made.original for n, made in written.items() if isinstance(made, DefaultValue)}
    containers: tuple[Any, ...] = (Counter, OrderedDict)
    return known | {n: made() for n, made in written.items() if made in containers}
