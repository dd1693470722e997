"""Reads one scalar leniently, as a query string needs: "7" for an int, or 1 for a bool.

msgspec can do that for a whole message, but then makes a number of every string that looks like one,
even if the field also takes a Decimal and cannot hold that number. So each scalar is coerced alone,
and the message is then converted strictly, which checks its constraints.
"""

from enum import Enum
from typing import Annotated, Any, Literal, Union, cast

import msgspec
from msgspec import inspect

from .field_types import constants, scalar_class

_REFUSED = object()


def coerced(value: object, members: list[inspect.Type], *, prefers_text: bool = True) -> object:
    """Return the value that a scalar stands for, given the types that it may have (`members`). A
    string that is valid both as text and as a number stays text if `prefers_text`. A value that
    fits no type is returned unchanged, for msgspec to refuse."""
    hints = tuple(hint for member in members if (hint := _scalar_hint(member)) is not None)
    if not hints or type(value) in hints:
        return value
    union = cast(Any, Union)[hints]
    # `exact` is the value as JSON's own rules read it, such as a date from its text. `lenient` is
    # the value if strings may also stand for numbers and bools.
    exact = _converted(value, union, strict=True)
    if exact is not _REFUSED and prefers_text:
        return value
    lenient = _converted(value, union, strict=False)
    if lenient is _REFUSED and exact is _REFUSED and _is_wrong_constant(value, members):
        lenient = _converted(value, int, strict=False)  # The error then names the wrong constant.
    if lenient is _REFUSED and exact is _REFUSED and bool in map(type, constants(members)):
        # msgspec does not coerce to a bool for a Literal.
        lenient = _converted(value, bool, strict=False)
    # If coercion has failed, or has found no other type, leave the value to the strict conversion.
    if lenient is _REFUSED or type(lenient) is type(exact):
        return value
    return lenient.value if isinstance(lenient, Enum) else lenient


def _scalar_hint(info: inspect.Type) -> Any:
    """Return a scalar type as a type hint, or None for any other type. Only bytes keep their length
    limits, which help to tell them from short numbers and "true": those are valid base64 too."""
    if isinstance(info, inspect.BytesType):
        lengths = msgspec.Meta(min_length=info.min_length, max_length=info.max_length)
        return Annotated[bytes, lengths]
    if isinstance(info, inspect.LiteralType):
        return cast(Any, Literal)[info.values]
    return info.cls if isinstance(info, inspect.EnumType) else scalar_class(info)


def _is_wrong_constant(value: object, members: list[inspect.Type]) -> bool:
    """Return whether a value that fits no type is the text of an integer, where a Literal or an
    enum of integers is declared."""
    is_integer = type(value) is str and value.removeprefix("-").isdigit()
    return is_integer and int in map(type, constants(members))


def _converted(value: object, hint: Any, strict: bool) -> object:
    try:
        return msgspec.convert(value, hint, strict=strict)
    except msgspec.ValidationError:
        return _REFUSED
