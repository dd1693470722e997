"""Finds instances of subclasses in a message, which its receiver would decode as the declared class."""

from collections import deque
from collections.abc import Iterator
from typing import Any, cast

from .integers import encode
from .records import field_names, is_record
from .unions import UNTOUCHED


def may_hold_subclasses(cls: type) -> bool:
    """Whether a class that this message's fields declare has a subclass."""
    return any(map(type.__subclasses__, vars(cls).get("__record_types__", ())))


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


def encode_request(message: object) -> bytes:
    """Encode a client's command or query. Raises TypeError if fields would be lost on the way."""
    body = encode(message)
    if "__record_types__" in vars(type(message)):
        for sent, base in subclasses_in(message):
            if lost := [name for name in field_names(sent) if name not in field_names(base)]:
                raise TypeError(
                    f"{type(message).__qualname__}: a {sent.__name__} would arrive as a "
                    f"{base.__name__}, without {', '.join(lost)}; declare `{base.__name__} | "
                    f"{sent.__name__}`, or send a {base.__name__}"
                )
    return body
