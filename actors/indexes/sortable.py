"""Encodes values as bytes that sort as the values do. No encoding is a prefix of another."""

from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from math import isnan
from struct import pack
from typing import Any
from uuid import UUID

from .. import _native
from ..codec.datetimes import at_fixed_offset
from ..protocol.entry_rules import RUNNING_ENTRY

ABSENT, PRESENT, END = b"\0", b"\1", b"\xff"
"""The first byte of None, that of most other values, and a bound above all entries."""
TEXT_END = b"\0\0"
MICROSECOND = timedelta(microseconds=1)
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
INVERTED = bytes(range(255, -1, -1))
"""A table for `bytes.translate` that inverts each byte, and so reverses the order of negative
numbers."""


def is_nan(value: object) -> bool:
    """Return whether a value is a float or a Decimal that has no order, and does not equal
    itself."""
    return (
        value.is_nan() if isinstance(value, Decimal) else isinstance(value, float) and isnan(value)
    )


def prefix_end(prefix: bytes) -> bytes:
    """The smallest byte string that is greater than every string with this prefix."""
    kept = prefix.rstrip(END)
    return kept[:-1] + bytes([kept[-1] + 1])


def encode_integer(number: int) -> bytes:
    """Encode an integer as 0x80 plus its length (minus, for a negative number), and then its two's
    complement."""
    # A negative number is as long as `~number`. The `| 1` gives -1 one byte: with none, it would
    # have the encoding of 0.
    magnitude = (~number | 1) if number < 0 else number
    length = (magnitude.bit_length() + 7) // 8
    digits = (number % (1 << 8 * length)).to_bytes(length)
    if length <= 8:
        return bytes([0x80 - length if number < 0 else 0x80 + length]) + digits
    # A longer number begins with 0x89, above the first byte of any shorter one, and then its
    # length.
    head = b"\x89" + pack(">I", length)
    return (head.translate(INVERTED) if number < 0 else head) + digits


def _bytes(data: bytes) -> bytes:
    """Encode bytes. Each zero is escaped, so that TEXT_END sorts before any continuation."""
    return PRESENT + data.replace(b"\0", b"\0\xff") + TEXT_END


def _float(number: float) -> bytes:
    """Encode a float as its sign and then its magnitude, whose big-endian bits sort as it does."""
    if isnan(number):
        raise ValueError("NaN has no order")
    bits = pack(">d", abs(number))
    return b"\1" + bits.translate(INVERTED) if number < 0 else b"\2" + bits


def _decimal(number: Decimal) -> bytes:
    """Encode a Decimal as its sign, its exponent and its digits without trailing zeros, so that
    equal numbers get equal bytes."""
    if number.is_nan():
        raise ValueError("NaN has no order")
    if not number:
        return b"\2"
    # The magnitude of infinity is END, which sorts above all others.
    magnitude = END
    if number.is_finite():
        digits = "".join(map(str, number.as_tuple().digits)).rstrip("0")
        magnitude = encode_integer(number.adjusted()) + digits.encode() + b"\0"
    return b"\1" + magnitude.translate(INVERTED) if number.is_signed() else b"\3" + magnitude


def _datetime(moment: datetime) -> int:
    if moment.tzinfo is None and RUNNING_ENTRY.keeps_zones:
        moment = at_fixed_offset(moment)
    if moment.tzinfo is None:
        raise ValueError("a datetime needs a time zone")
    return (moment - EPOCH) // MICROSECOND


def _time(moment: time) -> int:
    if moment.tzinfo is not None:
        raise ValueError("a time cannot have a time zone")
    return _datetime(datetime.combine(EPOCH, moment, UTC))


NUMBERED: dict[type, Callable[[Any], int]] = {
    date: date.toordinal,
    datetime: _datetime,
    time: _time,
    timedelta: lambda span: span // MICROSECOND,
}
"""The types that are encoded as an integer which sorts as they do."""


def _by_number(number_of: Callable[[Any], int]) -> Callable[[Any], bytes]:
    return lambda value: encode_integer(number_of(value))


ENCODERS: dict[type, Callable[[Any], bytes]] = {
    **{kind: _by_number(number_of) for kind, number_of in NUMBERED.items()},
    bool: encode_integer,
    int: encode_integer,
    float: _float,
    str: lambda text: _bytes(text.encode()),
    bytes: _bytes,
    Decimal: _decimal,
    UUID: lambda id: PRESENT + id.bytes,
}
REDUCERS: dict[type, Callable[[Any], bytes | int | None]] = {
    **ENCODERS,
    **NUMBERED,
    Decimal: _native.encode_decimal,
    datetime: partial(_native.microseconds_since, EPOCH),
    timedelta: _native.microseconds_in,
}
"""The functions that give index_entries.c a value's bytes, or an integer with the same encoding. A
result of None leaves the value to `IndexedField.encode` (indexed_fields.py)."""
