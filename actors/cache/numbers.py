"""The cache's counter commands, for integers and for fractions. Unlike in Redis, fractions are
added as decimals, so 0.1 + 0.2 is exactly 0.3."""

import re
from decimal import ROUND_HALF_EVEN, Context, Decimal

from . import replies as resp
from .keyspace import INT64_MAX, INT64_MIN, Keyspace, Value, parse_integer


def incr(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """INCR key."""
    return _add(space, arguments[1], 1, now_ms)


def decr(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """DECR key."""
    return _add(space, arguments[1], -1, now_ms)


def incrby(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """INCRBY key amount."""
    amount = parse_integer(arguments[2])
    if amount is None:
        return resp.NOT_INTEGER
    return _add(space, arguments[1], amount, now_ms)


def decrby(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """DECRBY key amount."""
    amount = parse_integer(arguments[2])
    if amount is None:
        return resp.NOT_INTEGER
    if amount == INT64_MIN:
        return resp.DECREMENT_OVERFLOW
    return _add(space, arguments[1], -amount, now_ms)


def _add(space: Keyspace, key: bytes, amount: int, now_ms: int) -> bytes:
    value = space.take(key, now_ms) if space.deadlines else space.values.get(key)
    if type(value) is not int:
        number = _number(space, value)
        if isinstance(number, bytes):
            return number
        value = number
    value += amount
    if not INT64_MIN <= value <= INT64_MAX:
        return resp.OVERFLOW
    space.values[key] = value
    if space.watched:
        space.touch(key)
    return b":%d\r\n" % value


def _number(space: Keyspace, value: Value | None) -> int | bytes:
    """Return the number that INCR starts from, or an error reply."""
    if value is None:
        return 0 if space.has_room() else resp.FULL
    if isinstance(value, dict):
        return resp.WRONG_TYPE
    number = parse_integer(value)
    return resp.NOT_INTEGER if number is None else number


FLOAT = re.compile(rb"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d{1,5})?", re.ASCII)
INFINITE = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)
FLOAT_BYTES_MAX = 256
EXPONENT_MAX = 4_932
"""The largest exponent, which is that of the 80-bit floats that Redis uses."""
DIGITS = Context(prec=40, rounding=ROUND_HALF_EVEN, Emax=99_999, Emin=-99_999, traps=[])
SMALLEST = Decimal(1).scaleb(-17)


def parse_float(text: bytes | int) -> Decimal | None:
    """Parse a number; None if it is not one."""
    if type(text) is int:
        return Decimal(text)
    assert isinstance(text, bytes)
    if INFINITE.fullmatch(text):
        return Decimal("-inf" if text[:1] == b"-" else "inf")
    if len(text) > FLOAT_BYTES_MAX or not FLOAT.fullmatch(text):
        return None
    number = DIGITS.create_decimal(text.decode())
    return None if number and abs(number.adjusted()) > EXPONENT_MAX else number


def sum_of(left: Decimal, right: Decimal) -> bytes | None:
    """Return the sum as text, with at most 17 decimals, or None if it is infinite."""
    total = DIGITS.add(left, right)
    if not total.is_finite() or total.adjusted() > EXPONENT_MAX:
        return None
    if total.adjusted() < 20:
        total = DIGITS.quantize(total, SMALLEST)
    text = f"{total:f}"
    text = text.rstrip("0").rstrip(".") if "." in text else text
    return b"0" if text == "-0" else text.encode()


def incrbyfloat(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """INCRBYFLOAT key amount."""
    _, key, argument = arguments
    value = space.take(key, now_ms)
    if isinstance(value, dict):
        return resp.WRONG_TYPE
    if value is None and not space.has_room():
        return resp.FULL
    before, amount = parse_float(0 if value is None else value), parse_float(argument)
    if before is None or amount is None:
        return resp.NOT_FLOAT
    total = sum_of(before, amount)
    if total is None:
        return resp.FLOAT_OVERFLOW
    space.put(key, total)
    return resp.bulk(total)
