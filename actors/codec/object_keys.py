"""Decodes msgpack without types where a map's key is itself a map, as a frozen attrs class is.

Untyped data is needed if a value holds an integer beyond 64 bits (integers.py). msgspec would make
such a key a dict, which cannot be hashed.
"""

from collections.abc import Callable
from struct import pack
from typing import Any

import msgspec

_split = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class _Key(dict[Any, Any]):
    """The fields of a key. No two keys of a map are the same, so identity will do."""

    def __hash__(self) -> int:  # type: ignore[override]
        return id(self)


def decode_with_object_keys(
    body: bytes, decode: Callable[[bytes], Any], is_key: bool = False
) -> Any:
    """`decode` reads the values that are not maps or arrays."""
    first = body[0]
    if 0x90 <= first <= 0x9F or first in (0xDC, 0xDD):
        return tuple(decode_with_object_keys(bytes(part), decode, is_key) for part in _split(body))
    if not (0x80 <= first <= 0x8F or first in (0xDE, 0xDF)):
        return decode(body)
    start = {0xDE: 3, 0xDF: 5}.get(first, 1)
    count = int.from_bytes(body[1:start]) if start > 1 else first & 0x0F
    parts = map(
        bytes, _split(pack(">BI", 0xDD, 2 * count) + body[start:])
    )  # Keys and values in turn.
    return (_Key if is_key else dict[Any, Any])(
        (decode_with_object_keys(key, decode, True), decode_with_object_keys(item, decode, is_key))
        for key, item in zip(parts, parts, strict=True)
    )
