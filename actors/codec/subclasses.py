"""Finds instances of subclasses in a message, which its receiver would decode as the declared class."""

from collections import deque
from collections.abc import Iterator
from typing import Any, cast

from ..notices.app_warnings import warn_in_client
from .integers import encode
from .records import field_names, is_record
from .unions import UNTOUCHED


def may_hold_subclasses(cls: type) -> bool:
    """Whether a class that this message's fields declare has a subclass."""
    for record in cls.__dict__.get("__record_types__", ()):  # `any` would take twice as long.
        if type.__subclasses__(record):
            return True
    return False


def subclasses_in(message: object) -> Iterator[tuple[type, type]]:
    """Each undeclared subclass in a message that can be encoded, with its declared base."""
    if not may_hold_subclasses(type(message)):
        return
    declared: frozenset[type] = vars(type(message))["__record_types__"]
    waiting: list[Any] = [message]
    while waiting:
        value = waiting.pop()
        cls = cast(type[Any], type(value))
        if cls in UNTOUCHED:
            continue
        if isinstance(value, dict):
            waiting += cast(dict[Any, Any], value).items()
        elif isinstance(value, list | tuple | set | frozenset | deque):
            waiting += cast(list[Any], value)
        elif is_record(cls):
            base = next((base for base in cls.__mro__ if base in declared), cls)
            if base is not cls:
                yield cls, base
            waiting += (getattr(value, name, None) for name in field_names(base))


def describe_subclass(message: object, sent: type, base: type) -> tuple[str, str]:
    """The problem and the remedy for W103."""
    lost = ", ".join(name for name in field_names(sent) if name not in field_names(base))
    union = f"`{base.__name__} | {sent.__name__}`"
    remedy = (
        f"Send a {base.__name__}, built from its own fields. Only if every receiver may see {lost}, "
        f"declare {union}, which reveals {lost}"
        if lost
        else f"Send a {base.__name__}, or declare {union}"
    )
    return (
        f"A {sent.__name__} in {type(message).__qualname__} arrives as a {base.__name__}"
        + (lost and f", without {lost}"),
        remedy,
    )


def encode_request(message: object) -> bytes:
    """Encode a client's command or query, with a warning if fields will be lost on the way."""
    body = encode(message)
    if "__record_types__" in vars(type(message)):
        for sent, base in subclasses_in(message):
            if not {*field_names(sent)} <= {*field_names(base)}:
                warn_in_client("W103", *describe_subclass(message, sent, base))
    return body
