"""Defines the msgpack extensions for values that must be recognizable without any declared type.

Tools and upcasters, which convert values from an older version of the app, decode messages without
their classes, and may encode them again. They get *plain values*: dicts, lists and scalars, and the
objects of this file, which are written back unchanged. So a secret stays masked even there, and
never passes for a `str`.
"""

import sys
from collections.abc import Callable
from typing import Any, ClassVar, Final, cast

import msgspec

from .field_types import BY_NAME

MASK: Final = "**********"
"""What JSON has in the place of a secret."""
MASK_REFUSED: Final = "Expected a secret, got its mask"
COLLECTIONS: Final = ("tuple", "set", "frozenset")
TEXTS: Final = ("date", "datetime", "time", "timedelta", "UUID", "Decimal")
KINDS: Final = {cast(type, BY_NAME[name].cls): name for name in (*COLLECTIONS, *TEXTS)}
"""The classes that a `Typed` stands for, with their names."""


class Extension:
    """The base of these values. It is not a record, so msgspec passes it to the encoder's
    `enc_hook`. Its `repr` shows no content."""

    __slots__ = ("content",)
    code: ClassVar[int]

    def __init__(self, content: Any) -> None:
        self.content = content

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and cast(Extension, other).content == self.content

    def __hash__(self) -> int:
        return self.code

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"


class Secret(Extension):
    """The text of a `SecretStr`."""

    code = 32


class Given(Extension):
    """The names of those optional fields of a model that were given a value (fields/models.py)."""

    code = 33


class Typed(Extension):
    """A value under `Any` that msgpack would not bring back: the name of its class, and then its text or
    its items (fields/untyped_values.py)."""

    code = 34

    def __hash__(self) -> int:
        return hash(repr(self.content))


BY_CODE: Final = {cls.code: cls for cls in (Secret, Given, Typed)}
_MAPPED: Final = frozenset[type]((Typed, list, tuple, dict))
"""The classes that are, or may hold, a `Typed`."""


def is_secret(value: object) -> bool:
    """Return whether a value is a `SecretStr`, or stands for one."""
    return isinstance(value, (Secret, getattr(sys.modules.get("pydantic.types"), "SecretStr", ())))


def is_url(cls: type) -> bool:
    """Return whether a class is one of pydantic's classes for URLs."""
    return any(base.__name__ in ("_BaseUrl", "_BaseMultiHostUrl") for base in cls.__mro__)


def encodable(value: Any, encode: Callable[[object], bytes]) -> object:
    """Return what msgspec is to write for an `Extension`, a `SecretStr` or a URL, or None for any
    other value."""
    if isinstance(value, Extension):
        return msgspec.msgpack.Ext(value.code, encode(value.content))
    if is_secret(value):
        return msgspec.msgpack.Ext(Secret.code, encode(value.get_secret_value()))
    return str(value) if is_url(value.__class__) else None


def restored(plain: Any) -> Any:
    """Return plain values with each `Typed` replaced by the value that it stands for."""
    return _mapped(plain, _value_of)


def _value_of(typed: Typed) -> object:
    name, content = typed.content
    if name in COLLECTIONS:
        return cast(Any, BY_NAME[name].cls)(map(restored, content))
    if name in TEXTS:
        return msgspec.convert(content, BY_NAME[name].cls)
    raise msgspec.ValidationError("Expected a value of a known type")


def ordinary(plain: Any) -> Any:
    """Return plain values as web pages and JSON need them: with each `Typed` replaced by its text
    or its array, and without any `Given`."""
    return _mapped(plain, _content_of)


def _content_of(typed: Typed) -> object:
    name, content = typed.content
    return tuple(map(ordinary, content)) if name in COLLECTIONS else content


def _mapped(plain: Any, replace: Callable[[Typed], object]) -> Any:
    cls = plain.__class__
    if cls is Typed:
        return replace(plain)
    if cls in (list, tuple):
        items: list[Any] = [_mapped(item, replace) for item in plain]
        return items if cls is list else tuple(items)
    if cls is dict:
        return _mapped_dict(plain, replace)
    return plain


def _mapped_dict(plain: dict[Any, Any], replace: Callable[[Typed], object]) -> dict[Any, Any]:
    """Map a dict's keys and values. Most are scalars, and get no call of their own."""
    result: dict[Any, Any] = {}
    for key, item in plain.items():
        if item.__class__ is Given and replace is _content_of:
            continue
        new_key = _mapped(key, replace) if key.__class__ in _MAPPED else key
        result[new_key] = _mapped(item, replace) if item.__class__ in _MAPPED else item
    return result
