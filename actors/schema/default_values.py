"""Gives each object a default value of its own, for fields such as `things: dict[str, int] = {}`.

Python and attrs make one dict for such a field, when the class is made, and all objects would share
it. `@actor`, `@state` and `@message` copy it for each object instead, as if the field had a factory.

In a field for floats, a default such as `0` becomes `0.0`, which it would be after a snapshot.

Logs of older rules (rules.py) were folded with the defaults as they were written, and their answers follow from that.
So a machine says which rules are in force, before it makes or reads any object.
"""

from copy import deepcopy
from typing import Any, cast

import attrs

from ..codec.records import is_record
from ..protocol.rules import NEWEST, Rules
from ..table import Table


class DefaultValue:
    """The factory of one field."""

    rules = Rules(NEWEST)
    """One thread runs all handlers of a process, one after the other."""

    def __init__(self, value: object) -> None:
        self._shared = value
        # By older rules handlers change the shared one.
        self.original = float(value) if isinstance(value, int) else deepcopy(value)

    def __call__(self) -> object:
        if not DefaultValue.rules.defaults_copied:
            return self._shared
        return deepcopy(self.original)


def with_own_defaults(
    _: type, fields: "list[attrs.Attribute[Any]]"
) -> "list[attrs.Attribute[Any]]":
    """The fields of a class that is being made: a default that can change becomes a factory."""
    return [
        field.evolve(default=attrs.Factory(DefaultValue(field.default)))
        if can_change(field.default) or _is_int_for_float(field)
        else field
        for field in fields
    ]


def _is_int_for_float(field: "attrs.Attribute[Any]") -> bool:
    return field.type in (float, "float") and type(field.default) is int


def can_change(value: object) -> bool:
    """Whether a handler could change this value, or a part of it."""
    if isinstance(value, tuple):
        return any(map(can_change, cast(tuple[object, ...], value)))
    return isinstance(value, list | dict | set | Table) or is_record(type(value))
