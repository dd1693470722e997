"""Undoes the widening of an `int` to a `Decimal` or a `float`, for a rollback.

The release has converted each stored integer, and the previous build's decoder takes neither type. So
the whole numbers become integers again before it reads them. Any other number refuses the rollback.
"""

from decimal import Decimal

WIDENED = ("Decimal", "float")
DIGITS_MAX = 4_000
"""An exponent is short to store, however long its integer would be."""


def as_integer(stored: str | float) -> int | None:
    """The integer that equals a plain `Decimal` or `float`; None if there is none."""
    number = Decimal(stored) if isinstance(stored, str) else Decimal.from_float(stored)
    if not number.is_finite() or number.adjusted() >= DIGITS_MAX:
        return None
    integer = int(number)
    return integer if integer == number else None


def is_no_integer(stored: str | float) -> bool:
    """Whether no integer equals it."""
    return as_integer(stored) is None
