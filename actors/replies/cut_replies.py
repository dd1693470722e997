"""Refuses to cut a reply or an event down to its declared class, where the result would mislead.

An instance of a subclass arrives as the declared class, as in FastAPI, and apps hide fields in that
way. This file catches two cases in which that is a mistake:

- The declared class has no fields, so the client would get empty objects. Nobody means that, so the
  command fails (`refuse_emptied`).
- The subclass overrides a method, and the client would get the base's method. That matters only if
  a Python client calls the method. A replica cannot know that, so only a test in strict mode fails
  (`refuse_lost_methods`).

`cut_classes` gives the pairs to check: the class that is sent, and the base that would arrive.
"""

from functools import lru_cache
from inspect import getattr_static, isroutine
from typing import Any, cast

from .. import _native
from ..codec.records import CLASSES_MAX, field_names, is_model, is_pydantic
from ..codec.subclasses import cut_classes, may_hold_subclasses
from ..errors import StrictViolation
from ..protocol.entry_rules import RUNNING_ENTRY


@lru_cache(CLASSES_MAX)
def declares_empty_class(message: type) -> bool:
    """Tell whether a message class declares a record without fields, at any depth."""
    return not all(map(field_names, vars(message).get("__record_types__", ())))


def refuse_emptied(message: object, error: type[Exception]) -> None:
    """Raise if an object in a message would lose all its fields."""
    if not RUNNING_ENTRY.rules.emptied_values_refused or not declares_empty_class(type(message)):
        return
    for sent, base in cut_classes(message):
        fields = cast(Any, sent).model_fields if is_model(sent) else field_names(sent)
        if fields and not field_names(base):
            raise error(
                f"a {sent.__name__} would arrive as an empty {base.__name__}: {_remedies(sent, base)}"
            )


def refuse_lost_methods(request: type, reply: object) -> None:
    """In strict mode, raise StrictViolation if a reply would arrive with other behavior. The reply to
    a request for the web is exempt, since pages and HTTP clients get no methods."""
    context: Any = _native.active_context()
    is_strict = getattr(context, "_is_watched", False)
    if not is_strict or not may_hold_subclasses(type(reply)) or request in context._app.web:
        return
    for sent, base in cut_classes(reply):
        if name := _overridden_method(sent, base):
            raise StrictViolation(
                f"{request.__qualname__} returns a {sent.__name__}, which would arrive as a "
                f"{base.__name__}, and lose its own `{name}`: {_remedies(sent, base)}"
            )


def _remedies(sent: type, base: type) -> str:
    return (
        f"declare a union such as `{base.__name__} | {sent.__name__}`, which sends every field, or "
        f"send an instance of {base.__name__}"
    )


@lru_cache(CLASSES_MAX)
def _overridden_method(sent: type, base: Any) -> str | None:
    """Name the first public method or property that a subclass replaces."""
    for name in dir(base):
        declared: object = getattr_static(base, name, None)
        is_method = isroutine(declared) or isinstance(declared, property)
        is_public = not name.startswith("_") and name not in _fields_and_validators(base)
        if is_method and is_public and getattr_static(sent, name) is not declared:
            return name
    return None


def _fields_and_validators(cls: Any) -> set[str]:
    """List the names that a client does not call as methods: fields, and pydantic's validators,
    which have run before an object is sent."""
    if not is_pydantic(cls):
        return {*field_names(cls)}
    decorators = cls.__pydantic_decorators__
    validators = *decorators.field_validators, *decorators.model_validators
    return {*field_names(cls), *validators, "model_post_init"}
