"""Warns of a lookup by a value that its field cannot hold, such as a misspelled enum value.

Such a lookup finds nothing, as `==` would in plain Python. The check runs none of the app's code,
and never changes a result.
"""

from contextlib import suppress
from decimal import Decimal
from enum import Flag
from functools import lru_cache
from typing import Any, NamedTuple, cast

from msgspec import inspect

from .. import _native
from ..codec.field_types import scalar_class
from ..codec.message_codec import CLASSES_MAX
from ..fields.constraints import members
from ..notices.app_warnings import warn
from ..protocol.plain_text import shown
from .sortable import ENCODERS, is_nan

NUMBERS = frozenset({bool, int, float, Decimal})
"""They compare with each other."""


class Domain(NamedTuple):
    """The values that a field can equal."""

    where: str
    classes: frozenset[type | None]
    choices: frozenset[object]
    """The values of its enums and literals."""
    members: dict[int, object]
    """The values of its enums by the `id` of their members, since `value` runs Python."""

    def check(self, value: object) -> None:
        """Warn if the field never equals this scalar."""
        kind = type(value)
        if kind in self.classes or kind not in ENCODERS or (kind is str and value in self.choices):
            return
        with suppress(RecursionError):
            if not is_nan(value) and value not in self.choices:
                problem = f"A lookup compares {self.where} with {shown(value)}"
                remedy = "Pass a value of the field's type"
                warn("W208", f"{problem}, which it cannot hold", remedy, about=self.where)


@lru_cache(CLASSES_MAX)
def domains_of(cls: type) -> dict[str, Domain]:
    """By name, for each field of a plain actor that holds only scalars, enums and literals."""
    if not issubclass(cls, _native.ActorBase):
        return {}
    domains: dict[str, Domain] = {}
    for field in cast(inspect.DataclassType, inspect.type_info(cls)).fields:
        classes, choices = set[type | None](), set[Any]()
        values = dict[int, object]()
        for info, _ in members(field.type):
            if isinstance(info, inspect.EnumType):
                values |= {id(member): member.value for member in info.cls}
            if isinstance(info, inspect.EnumType) and issubclass(info.cls, Flag):
                classes.add(int)  # Its members can be combined.
            elif isinstance(info, inspect.EnumType):
                choices.update(member.value for member in info.cls)
            elif isinstance(info, inspect.LiteralType):
                choices.update(info.values)
            else:
                classes.add(scalar_class(info))
        if classes & NUMBERS:
            classes |= NUMBERS
        if None not in classes:
            where = f"{cls.__qualname__}.{field.name}"
            domains[field.name] = Domain(where, frozenset(classes), frozenset(choices), values)
    return domains
