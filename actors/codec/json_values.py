"""Messages as JSON, and back, for HTTP, streams and the tools.

A set is a sorted array, a datetime is an RFC 3339 string, and a member of a union of classes is an
object whose `$type` names its class.
"""

from typing import Any, TypeVar

import msgspec

from .. import _native
from .set_order import convert_sorted
from .unions import decode_member, tagged

T = TypeVar("T")


def to_builtins(value: object) -> Any:
    """As dicts, lists, strings and numbers."""
    return convert_sorted(msgspec.to_builtins, _native.with_sorted_sets(_with_tags, value))


def encode_json(value: object) -> bytes:
    """The JSON of a message, or of plain values that hold messages."""
    return _native.with_sorted_sets(_encode_json, value)


def decode_json(text: bytes | msgspec.Raw, cls: type[T]) -> T:
    """Raises msgspec's errors."""
    return msgspec.json.decode(text, type=cls, dec_hook=decode_union)


def decode_union(union: Any, value: object) -> object:
    """The `dec_hook` for decoding JSON."""
    return decode_member(union, value, _convert)


def _convert(value: object, hint: Any) -> object:
    return msgspec.convert(value, hint, str_keys=True, dec_hook=decode_union)


def _encode_json(value: object) -> bytes:
    return msgspec.json.encode(_with_tags(value))


def _with_tags(value: object) -> object:
    """What a plain method returns may itself be the member of a union."""
    return tagged(value) if hasattr(value, "__message_id__") else tagged([value])[0]
