"""Refuses an actor's annotated constants, such as `MAX: int = 5` and `FEE: Final[int] = 5`.

Each is a field. So `Account.MAX` is not its value, and a new value never reaches existing actors.
"""

from collections.abc import Sized
from typing import Any

import attrs

from ...fields.default_values import DefaultValue, can_change
from ...fields.field_rules import is_final
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode, declaring_class, place_of_field
from ..reading.defined_app import DefinedApp


def refuse_stored_constants(app: DefinedApp, code: AppCode) -> None:
    """A field that the app assigns is no constant, whatever its name."""
    for cls in (actor.cls for actor in app.actor_types.values()):
        for field in attrs.fields(cls):
            if not _looks_constant(field) or code.assigns(field.name):
                continue
            name, owner = field.name, declaring_class(cls, field.name)
            refuse_new_code(
                f"{owner.__qualname__}.{name} is a field, so each actor would keep the value that "
                "it was created with",
                f"Write `{name}: ClassVar[...]`. If actors are stored already, also give their class "
                f'`removed="{name}"`',
                at=place_of_field(cls, name),
            )


def _looks_constant(field: attrs.Attribute[Any]) -> bool:
    default: Any = field.default
    if isinstance(factory := getattr(default, "factory", None), DefaultValue):
        default = factory.original
    elif default is attrs.NOTHING or factory is not None:
        return False
    is_in_capitals = field.name.isupper() and sum(map(str.isalpha, field.name)) > 1  # Unlike `X`.
    if not can_change(default):
        return is_in_capitals or is_final(field.type)
    is_to_be_filled = isinstance(default, Sized) and not default
    return is_in_capitals and not is_to_be_filled
