"""Converts integers and Decimals to Arrow arrays that SQL compares and adds as numbers.

Integers are always exact. Decimals are exact if they fit in one DECIMAL, which has 38 digits and
one scale for the whole column.
"""

import importlib
from collections.abc import Sequence
from decimal import Context, Decimal
from typing import Any

pa: Any = importlib.import_module("pyarrow")  # pyarrow has no type annotations.
Array = Any

DIGITS_MAX = 38
ROUNDED_PLACES = 18
ROUNDED_MAX = Decimal(10) ** (DIGITS_MAX - ROUNDED_PLACES - 1)
BIGNUM = pa.opaque(pa.large_binary(), "bignum", "DuckDB")
INVERTED = bytes(range(255, -1, -1))


def integers(values: Sequence[int | None]) -> Array:
    """Convert integers to the first of BIGINT, DECIMAL(38,0) and BIGNUM that holds all of them."""
    try:
        return pa.array(values, pa.int64())
    except OverflowError, pa.ArrowTypeError:  # The latter for a bool, which is an int in Python.
        numbers = [None if value is None else int(value) for value in values]
    present = [number for number in numbers if number is not None]
    if -(2**63) <= min(present) and max(present) < 2**63:
        return pa.array(numbers, pa.int64())
    if max(map(abs, present)) < 10**DIGITS_MAX:
        return exact_decimals([None if number is None else Decimal(number) for number in numbers])
    encoded = [None if number is None else _bignum(number) for number in numbers]
    return pa.ExtensionArray.from_storage(BIGNUM, pa.array(encoded, pa.large_binary()))


def _bignum(number: int) -> bytes:
    """Encode an integer as DuckDB stores it: a set bit, 23 bits of length, and the magnitude, all
    inverted if it is negative."""
    length = max(1, (abs(number).bit_length() + 7) // 8)
    encoded = (1 << 23 | length).to_bytes(3) + abs(number).to_bytes(length)
    return encoded.translate(INVERTED) if number < 0 else encoded


def floats(values: Sequence[float | Decimal | None]) -> Array:
    """A DOUBLE column."""
    return pa.array([None if value is None else float(value) for value in values], pa.float64())


def exact_decimals(values: Sequence[Decimal | None]) -> Array | None:
    """Return a DECIMAL column with as many places as the values have, or None if no DECIMAL holds
    them all.
    """
    present = [value for value in values if value is not None]
    if not all(value.is_finite() for value in present):
        return None
    places = max([0, *(-int(value.as_tuple().exponent) for value in present)])
    integer_digits = max([0, *(value.adjusted() + 1 for value in present)])
    if places + integer_digits > DIGITS_MAX:
        return None
    return pa.array(values, pa.decimal128(DIGITS_MAX, places))


def rounded_decimals(values: Sequence[Decimal | None]) -> tuple[Array, str]:
    """Return a column of the nearest numbers that one SQL type can hold, and the name of
    that type."""
    present = [value for value in values if value is not None]
    if all(value.is_finite() and value.copy_abs() < ROUNDED_MAX for value in present):
        step, context = Decimal(1).scaleb(-ROUNDED_PLACES), Context(prec=DIGITS_MAX)
        rounded = [None if value is None else context.quantize(value, step) for value in values]
        kind = pa.decimal128(DIGITS_MAX, ROUNDED_PLACES)
        return pa.array(rounded, kind), f"DECIMAL({DIGITS_MAX},{ROUNDED_PLACES})"
    # float() refuses a signaling NaN.
    quiet = [Decimal("NaN") if value is not None and value.is_snan() else value for value in values]
    return floats(quiet), "DOUBLE"
