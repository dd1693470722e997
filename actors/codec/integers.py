"""Integers of any size in msgpack, whose own have 64 bits.

A larger one is an extension of type 1: the number in two's complement, little-endian, in as few bytes
as it needs. msgspec writes and reads everything else, and also this module tries it first, so who has
no such numbers pays for nothing.

Logs of older rules know no such integers (rules.py): `encode_64_bits` raises OverflowError there, and
a message with one is refused.

A Table is written as the dict with the same items, and made from one.
"""

from collections.abc import Callable
from struct import pack
from typing import Any, TypeVar, cast

import msgspec

from ..table import Table, dict_hint

T = TypeVar("T")
EXTENSION = 1
LEAST, MOST = -(1 << 63), (1 << 64) - 1


def _from_table(value: Any) -> object:
    if type(value) is Table:
        return dict(cast(Table[Any, Any], value).items())
    return msgspec.msgpack.encode(value)  # It raises, with the text that replies have always had.


def _to_table(hint: Any, items: object) -> object:
    return Table(_convert(items, dict_hint(hint)))


def _convert(value: object, cls: Any) -> Any:
    return msgspec.convert(value, cls, builtin_types=(bytes,), dec_hook=_to_table)


encode_64_bits: Callable[[object], bytes] = msgspec.msgpack.Encoder(enc_hook=_from_table).encode


def encode(value: object) -> bytes:
    """The msgpack of a value."""
    try:
        return encode_64_bits(value)
    except OverflowError:
        out = bytearray()
        _write(msgspec.to_builtins(value, builtin_types=(bytes,), enc_hook=_from_table), out)
        return bytes(out)


def decoder(cls: type[T]) -> Callable[[bytes], T]:
    """Reads values of this class from msgpack."""
    decode_64_bits = msgspec.msgpack.Decoder(
        cls, dec_hook=_to_table, ext_hook=read_extension
    ).decode

    def decode(body: bytes) -> T:
        try:
            return decode_64_bits(body)
        except msgspec.ValidationError as error:
            if "`ext`" not in str(error):
                raise
            return _convert(decode_untyped(body), cls)

    return decode


def read_extension(code: int, data: memoryview) -> object:
    """The integer that an extension holds, for decoders of values of any type."""
    if code != EXTENSION:
        return msgspec.msgpack.Ext(code, bytes(data))
    return int.from_bytes(data, "little", signed=True)


decode_untyped = msgspec.msgpack.Decoder(ext_hook=read_extension).decode
"""The value as dicts, lists and so on."""


def _write(value: Any, out: bytearray) -> None:
    """Write what consists of plain values, dicts, lists and tuples."""
    if type(value) is int and not LEAST <= value <= MOST:
        data = value.to_bytes(value.bit_length() // 8 + 1, "little", signed=True)
        out += encode_64_bits(msgspec.msgpack.Ext(EXTENSION, data))
    elif isinstance(value, dict):
        mapping = cast(dict[Any, Any], value)
        out += _head(len(mapping), 0x80, 0xDE)
        for key, item in mapping.items():
            _write(key, out)
            _write(item, out)
    elif isinstance(value, list | tuple):
        items = cast(list[Any], value)
        out += _head(len(items), 0x90, 0xDC)
        for item in items:
            _write(item, out)
    else:
        out += encode_64_bits(value)


def _head(length: int, short: int, long: int) -> bytes:
    """The first bytes of a map or an array."""
    if length < 16:
        return bytes((short | length,))
    return pack(">BH", long, length) if length < 1 << 16 else pack(">BI", long + 1, length)
