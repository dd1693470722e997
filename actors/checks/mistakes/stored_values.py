"""Refuses a default of an actor's field that would become another value when it is stored."""

from typing import get_type_hints

import attrs

from ...codec.json_input import type_info
from ...declared.conversion import check_unchanged, converter, has_own_behavior
from ...fields.default_values import defaults_of
from ...fields.field_places import place_of_field
from ...fields.untyped_values import declares_any
from ..notices.refusals import refuse_new_code
from ..reading.defined_app import DefinedApp


def refuse_changing_defaults(app: DefinedApp) -> None:
    """Check the defaults of the actors' fields."""
    for actor in app.actor_types.values():
        _check_defaults(actor.cls)


def _check_defaults(cls: type) -> None:
    """Refuse a default that would be stored as another value, such as `status: Status = "open"`."""
    for field in attrs.fields(cls):
        default = defaults_of(cls).get(field.name, field.default)
        is_made_later = default is attrs.NOTHING or hasattr(type(default), "factory")
        is_plain = default is None or (type(default) is field.type and type(default) in (int, str))
        if is_made_later or is_plain or has_own_behavior(default):
            continue
        hint = get_type_hints(cls, include_extras=True)[field.name]
        if declares_any(type_info(hint)):
            # An undeclared value is stored unchanged, and the converter knows only declared types.
            continue
        try:
            stored = converter(hint, is_state=False)(default)
        except TypeError:
            continue  # `Shapes.check_defaults` reports it.
        try:
            check_unchanged(default, stored, is_field=True)
        except TypeError as error:
            refuse_new_code(
                f"The default of {cls.__qualname__}.{field.name} would change: {error}",
                "Write a default of the declared type",
                at=place_of_field(cls, field.name),
            )
