"""Tells the base classes that are a part of an app from those that belong to a library.

    class Joined(BaseModel): ...        # pydantic is a library
    class Account(acme.Audited): ...    # acme is a part of the app, if Audited has a field or a handler

The build keeps the sources of the app's packages, and the checks read their code.
"""

from annotationlib import Format, get_annotations
from collections.abc import Iterable
from types import FunctionType

from ..codec.records import field_names, is_record
from .methods import function_of

CLASS_MARKS = ("__actor__", "__message_id__")
METHOD_MARKS = ("__leftfold__", "__upcasts__", "__audience__")


def defining_packages(classes: Iterable[type]) -> set[str]:
    """Find the packages that define these actors and messages, or any of their fields or handlers."""
    found: set[str] = set()
    for cls in classes:
        fields = set(field_names(cls) if is_record(cls) else ())
        for base in cls.__mro__:
            package = base.__module__.partition(".")[0]
            if package in found or package == "pydantic":
                continue
            if base is cls or _has_handlers(base) or _has_fields(base, fields):
                found.add(package)
    return found


def _has_fields(base: type, fields: set[str]) -> bool:
    if any(not field.inherited for field in vars(base).get("__attrs_attrs__", ())):
        return True
    return not fields.isdisjoint(get_annotations(base, format=Format.FORWARDREF))


def _has_handlers(base: type) -> bool:
    """Tell whether a class declares or overrides anything that leftfold calls."""
    if any(mark in vars(base) for mark in CLASS_MARKS):
        return True
    namesakes = (vars(owner).get(name) for owner in base.__mro__ for name in vars(base))
    return any(map(_is_marked, namesakes))


def _is_marked(member: object) -> bool:
    """Return whether a member is a function with one of leftfold's marks. The attributes of other
    kinds of member are not read, since that may run a library's code."""
    function = function_of(member.__func__ if type(member) is staticmethod else member)
    return type(function) is FunctionType and any(mark in vars(function) for mark in METHOD_MARKS)
