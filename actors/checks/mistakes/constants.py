"""Refuses code that assigns an actor's annotated constant from outside the actor's class.

Only the class's own methods can make such an attribute a field (plain/annotated_constants.py).
"""

from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode, place_of_field
from ..reading.defined_app import DefinedApp


def refuse_assigned_constants(app: DefinedApp, code: AppCode) -> None:
    """An assignment may also be meant for a field of that name in another class."""
    bases = (base for actor in app.actor_types.values() for base in actor.cls.__mro__)
    for owner in dict.fromkeys(bases):
        for name in vars(owner).get("__constants__", ()):
            if name not in code.field_names and code.assigns(name):
                refuse_new_code(
                    f"{owner.__qualname__}.{name} is a constant, but the app assigns it",
                    f"To make it a field, give it its default as `{name}: ... = field(default=...)`",
                    at=place_of_field(owner, name),
                )
