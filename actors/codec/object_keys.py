"""Decodes msgpack without types where a map's key is itself a map, as a frozen attrs class is.

Untyped data is needed if a value holds an integer beyond 64 bits (integers.py). msgspec would make
such a key a dict, which cannot be hashed.
"""

from collections.abc import Callable
from struct import pack
from typing import Any

import msgspec

ARRAY_STARTS = frozenset((*range(0x90, 0xA0), 0xDC, 0xDD))
MAP_STARTS = frozenset((*range(0x80, 0x90), 0xDE, 0xDF))
LONG_HEAD_BYTES = {0xDC: 3, 0xDD: 5, 0xDE: 3, 0xDF: 5}

split_array = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def head_of(body: bytes) -> bytes:
    """Return the header of an encoded map or array."""
    return body[: LONG_HEAD_BYTES.get(body[0], 1)]


def split_map(body: bytes) -> list[msgspec.Raw]:
    """Return the keys and values of an encoded map, in turn."""
    start = LONG_HEAD_BYTES.get(body[0], 1)
    count = int.from_bytes(body[1:start]) if start > 1 else body[0] & 0x0F
    return split_array(pack(">BI", 0xDD, 2 * count) + body[start:])


class _Key(dict[Any, Any]):
    """A dict that can be a key. No two keys of one map are equal, so it may be hashed by
    identity."""

    def __hash__(self) -> int:  # type: ignore[override]
        return id(self)


def decode_with_object_keys(
    body: bytes, decode: Callable[[bytes], Any], is_key: bool = False
) -> Any:
    """Decode msgpack whose keys may be maps. `decode` reads the values that are not maps or
    arrays."""
    if body[0] in ARRAY_STARTS:
        items = split_array(body)
        return tuple(decode_with_object_keys(bytes(item), decode, is_key) for item in items)
    if body[0] not in MAP_STARTS:
        return decode(body)
    parts = map(bytes, split_map(body))
    return (_Key if is_key else dict[Any, Any])(
        (decode_with_object_keys(key, decode, True), decode_with_object_keys(item, decode, is_key))
        for key, item in zip(parts, parts, strict=True)
    )
