"""Powers, exponentials and logarithms of floats that are the same on every machine.

Python's own come from the C library, which picks an implementation for each CPU: the last bit
differs between machines, and then so does the state. These are computed with 40 decimal digits, in
integers, and rounded to the nearest float. They take a few microseconds. Within handlers `**` and
`math` are deterministic too (portable_math.py); these are for other places, such as a
module's constants.
"""

import math
from collections.abc import Callable
from decimal import MAX_EMAX, MIN_EMIN, ROUND_HALF_EVEN, Context, Decimal, InvalidOperation

_DIGITS = 40


def _context() -> Context:
    """Create the `decimal` context for these functions, so that the caller's own has no effect. It
    traps only operations that have no result."""
    return Context(
        prec=_DIGITS,
        rounding=ROUND_HALF_EVEN,
        Emin=MIN_EMIN,
        Emax=MAX_EMAX,
        traps=[InvalidOperation],
    )


def power(base: float, exponent: float) -> float:
    """`base ** exponent`. Raises ValueError if the result is not a real number, and
    OverflowError if it is too large."""
    if exponent == 0 or base == 1:
        return 1.0
    if base == 0 and exponent < 0:
        raise ZeroDivisionError("0 cannot be raised to a negative power")
    return _rounded(lambda context: context.power(Decimal(base), Decimal(exponent)), base, exponent)


def exp(exponent: float) -> float:
    """e to this power. Raises OverflowError if the result is too large."""
    return _rounded(lambda context: context.exp(Decimal(exponent)), exponent)


def log(number: float) -> float:
    """The natural logarithm. Raises ValueError if the number is not above 0."""
    if number <= 0:
        raise ValueError(f"{number} has no logarithm")
    return _rounded(lambda context: context.ln(Decimal(number)), number)


def _rounded(compute: Callable[[Context], Decimal], *arguments: float) -> float:
    try:
        result = float(compute(_context()))
    except InvalidOperation as error:
        raise ValueError(f"there is no real result for {arguments}") from error
    if math.isinf(result) and all(map(math.isfinite, arguments)):
        raise OverflowError(f"the result for {arguments} is too large for a float")
    return result
