"""Supports pydantic's `SecretStr` and URLs, which a model in a message may hold.

To msgspec each is a custom type, a subclass of `ModelText`, which fields/models.py puts in the
place of the annotation. All other code that reads types sees a kind of `str`. fields/tuple_enums.py
reads its enums in the same way.
"""

from functools import cache, partial
from typing import Any, ClassVar, cast

from msgspec import inspect


class _AcceptsTexts(type):
    def __instancecheck__(cls, instance: object) -> bool:
        return True  # msgspec checks this on the result of `build`.


class SecretType(inspect.StrType):
    """A `SecretStr`."""


class UrlType(inspect.StrType):
    """A URL."""


class ModelText(metaclass=_AcceptsTexts):
    """Stands for `SecretStr`, a URL class or an enum of tuples. It has no instances."""

    cls: ClassVar[type]
    info: ClassVar[inspect.Type]
    build: ClassVar[Any]
    """Makes an instance from what was decoded without types. Raises ValueError."""


def is_model_text(hint: object) -> bool:
    """Return whether a type hint is a `ModelText`."""
    return type(hint) is _AcceptsTexts


@cache
def model_text(cls: type, kind: type[inspect.Type], build: Any) -> type[ModelText]:
    """Return the stand-in for a class. `build` takes that class and a decoded value."""
    body: dict[str, object] = {
        "cls": cls,
        "info": kind(),
        "build": staticmethod(partial(build, cls)),
    }
    return cast(Any, _AcceptsTexts)(cls.__name__, (ModelText,), body)
