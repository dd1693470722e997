"""Refuses code that assigns an actor's annotated constant.

An annotated attribute of an actor class may be taken for a constant instead of a field
(plain/annotated_constants.py). That is decided when the class is defined, before the rest of the
app exists. So this later check looks for assignments in all of the app's code.
"""

import ast

from ...access.function_source import nodes_in
from ...fields.field_places import place_of_field
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode
from ..reading.defined_app import DefinedApp
from ..reading.references import References


def refuse_assigned_constants(app: DefinedApp, code: AppCode) -> None:
    """Check the actors' classes and their bases."""
    bases = (base for actor in app.actor_types.values() for base in actor.cls.__mro__)
    for owner in dict.fromkeys(bases):
        for name in vars(owner).get("__constants__", ()):
            if _is_assigned(owner, name, code):
                refuse_new_code(
                    f"{owner.__qualname__}.{name} is a constant, but the app assigns it",
                    f"To make it a field, give it its default as `{name}: ... = field(default=...)`",
                    at=place_of_field(owner, name),
                )


def _is_assigned(owner: type, name: str, code: AppCode) -> bool:
    """Tell whether the app assigns a constant. An assignment to an object of an unknown class may
    mean another attribute of that name, so it counts only if the name is in capitals and is no
    field's."""
    is_distinctive = name.isupper() and name not in code.field_names
    for function, definition in code.functions_naming(name):
        types = References(function, definition, code).types
        for node in nodes_in(definition):
            match node:
                case ast.Attribute(holder, attribute, ast.Store()) if attribute == name:
                    cls = types.class_of(holder)
                    # If the object's class is known, it decides. Otherwise the name does.
                    if owner in cls.__mro__ if cls else is_distinctive:
                        return True
                case _:
                    pass
    return False
