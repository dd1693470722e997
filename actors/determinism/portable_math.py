"""Integer implementations of the `math` functions whose last bit depends on the CPU and the C
library. Handlers get these instead (handler_calls.py).

Numbers are fixed-point: the integer `n` stands for `n / 2 ** bits`. Arguments and results of the
type `int` have that form. There are enough bits that the result is the nearest float unless it lies
almost exactly between two. Even then it is deterministic. The results are replicated state:
changing any step here requires a new rule (rules.py).

Most calls never get here, because nearest_float.c proves that the C library's result is the same.

Errors, and results for zeros, infinities and NaN, are left to `math`: the C standard defines them.

In reading the formulas, note that a shift binds less tightly than `+` and `-`: `1 << bits + 16` is
`1 << (bits + 16)`. A product of two fixed-point numbers is `a * b >> bits`, and a quotient is `(a
<< bits) // b`. An argument is clamped, as to 50 or 7, where the result no longer changes.
"""

import math
import struct
from collections.abc import Callable
from functools import cache, lru_cache
from typing import Any

BITS = 104
"""The usual precision, which is about twice that of a float."""
TABLE_BITS = 7
"""How many leading bits of a number select its entry in the table of logarithms."""
EXACT_POWER_MAX = 64
"""A power with a whole exponent up to this size is computed exactly, as a fraction."""
EXP_STEPS, QUARTER_STEPS = 256, 128
"""The steps of nearest_float.c's tables: of `exp` from 0 to log(2), and of `sin` to pi / 2."""
STIRLING_MIN = 100
"""The least argument for which Stirling's series is used. A smaller one is first raised by the
recurrence of the gamma function."""
STIRLING = (
    (1, 12), (-1, 360), (1, 1260), (-1, 1680), (1, 1188), (-691, 360360), (1, 156),
    (-3617, 122400), (43867, 244188), (-174611, 125400), (77683, 5796),
)  # fmt: skip
"""The coefficients of Stirling's series."""


def call(original: Callable[..., float], arguments: tuple[Any, ...]) -> float:
    """Return the portable result of this `math` function for the arguments."""
    name = original.__name__
    result = original(*arguments)  # This raises the usual errors for wrong arguments.
    if name == "log" and len(arguments) == 2:
        return call(original, arguments[:1]) / call(original, arguments[1:])
    if not math.isfinite(result) or (not result and name != "lgamma"):
        return result
    # An integer may be too large for a float, so it is not converted.
    if name in ("log", "log2", "log10") and isinstance(arguments[0], int):
        return FUNCTIONS[name](*arguments)
    numbers = [*map(float, arguments)]
    if any(number == 0 or not math.isfinite(number) for number in numbers):
        return result
    return FUNCTIONS[name](*numbers)


def tables() -> bytes:
    """Compute the constants of nearest_float.c, as an array of doubles."""
    bits = 160
    exp_step, angle_step = _log_of_2(bits) // EXP_STEPS, _pi(bits) // (2 * QUARTER_STEPS)
    floats: list[float] = []

    def split(number: int, count: int) -> None:
        """Append `count` floats whose sum approximates a fixed-point number."""
        for _ in range(count):
            floats.append(_float(number, bits))
            number -= _fixed(floats[-1], bits)

    for step in (exp_step, angle_step):
        # The first of the three floats has only the leading 26 bits (`struct step` in C).
        rest = step % (1 << step.bit_length() - 26)
        split(step - rest, 1)
        split(rest, 2)
    for number in (
        *(_log_of_2(bits), _log_of(10, bits)),
        *(_exp_fixed(count * exp_step, bits) for count in range(EXP_STEPS)),
        *(_sin(count * angle_step, bits) for count in range(QUARTER_STEPS + 1)),
    ):
        split(number, 2)
    return struct.pack(f"{len(floats)}d", *floats)


# Fixed-point arithmetic


def _bits(x: float) -> int:
    """Return the precision that is needed when the result is as small as the argument."""
    return BITS + max(0, -math.frexp(x)[1])


def _fixed(x: float, bits: int) -> int:
    """Convert a float to fixed point."""
    numerator, denominator = x.as_integer_ratio()
    return (numerator << bits) // denominator


def _float(number: int, bits: int) -> float:
    """Convert a fixed-point number to the nearest float."""
    return number / (1 << bits) if bits >= 0 else float(number << -bits)


def _odd_series(x: int, bits: int, sign: int) -> int:
    """Sum the series of atanh for a small x >= 0. With `sign` -1, sum that of atan."""
    # The series is x + sign * x ** 3 / 3 + x ** 5 / 5 + sign * x ** 7 / 7 + ...
    square = x * x >> bits
    total = 0
    power, exponent, term_sign = x, 1, 1
    while power:
        total += term_sign * (power // exponent)
        power = power * square >> bits
        exponent += 2
        term_sign *= sign
    return total


@cache
def _pi(bits: int) -> int:
    """Compute pi by Machin's formula."""
    wide_bits = bits + 16  # The extra bits absorb the rounding errors of the series.
    one = 1 << wide_bits
    atan_of_fifth = _odd_series(one // 5, wide_bits, -1)
    atan_of_239th = _odd_series(one // 239, wide_bits, -1)
    return (16 * atan_of_fifth - 4 * atan_of_239th) >> 16


@lru_cache(maxsize=4096)
def _table_log(top: int, bits: int) -> int:
    """Return log(top / 2 ** TABLE_BITS)."""
    # This uses log(a / b) = 2 * atanh((a - b) / (a + b)), as does `_log`.
    one, wide_bits = 1 << TABLE_BITS, bits + 16
    return 2 * _odd_series((top - one << wide_bits) // (top + one), wide_bits, 1) >> 16


def _log_of_2(bits: int) -> int:
    return _table_log(2 << TABLE_BITS, bits)


def _log(number: int, scale: int, bits: int) -> int:
    """Return log(number / 2 ** scale), as the sum of a power of two, a table entry and a short
    series."""
    exponent = number.bit_length() - 1
    mantissa = number << bits >> exponent  # It is at least 1, and less than 2.
    top = mantissa >> (bits - TABLE_BITS)  # Its leading bits, which select the table entry.
    near = top << (bits - TABLE_BITS)  # The number for which that entry stands.
    rest = 2 * _odd_series((mantissa - near << bits) // (mantissa + near), bits, 1)
    return (exponent - scale) * _log_of_2(bits) + _table_log(top, bits) + rest


def _log_of(x: float, bits: int = BITS + 53) -> int:
    """Return the natural logarithm in fixed point. The default precision is enough for the floats
    next to 1."""
    numerator, denominator = x.as_integer_ratio()
    return _log(numerator, denominator.bit_length() - 1, bits)


def _exp(x: int, bits: int) -> tuple[int, int]:
    """Return e ** x, and the number of fractional bits that the result has."""
    # e ** x = 2 ** twos * e ** rest, and the power of two only moves the result's point.
    twos, rest = divmod(x, _log_of_2(bits))
    # Adding bits divides `rest` by 2 ** TABLE_BITS, so that the series converges sooner. The
    # squaring below makes up for that.
    bits += TABLE_BITS
    total, term, count = 1 << bits, rest, 1
    while term:
        total, count = total + term, count + 1
        term = (term * rest >> bits) // count
    for _ in range(TABLE_BITS):
        total = total * total >> bits
    return total, bits - twos


def _exp_fixed(x: int, bits: int) -> int:
    """Return e ** x with `bits` fractional bits."""
    number, scale = _exp(x, bits)
    return number >> scale - bits if scale > bits else number << bits - scale


def _sin(x: int, bits: int) -> int:
    """Return sin(x) by its Taylor series, after reducing x to at most pi / 2."""
    pi = _pi(bits)
    half_turns, x = divmod(x, pi)
    x = min(x, pi - x)
    square = x * x >> bits
    sign = -1 if half_turns & 1 else 1
    total = 0
    term, exponent = x, 1  # The term is x ** exponent / factorial(exponent).
    while term:
        total += sign * term
        term = (term * square >> bits) // ((exponent + 1) * (exponent + 2))
        exponent += 2
        sign = -sign
    return total


def _sin_of(x: float, quarters: int) -> tuple[int, int]:
    """Return sin(x + quarters * pi / 2), and its number of fractional bits. A float may lie within
    2 ** -61 of a zero of the sine, so 61 more bits are used."""
    bits = BITS + 61 + abs(math.frexp(x)[1])
    return _sin(_fixed(x, bits) + quarters * _pi(bits) // 2, bits), bits


def _angle(y: int, x: int, bits: int) -> float:
    """Return atan2(y, x) as a float."""
    small, large = sorted((abs(y), abs(x)))
    one, tangent = 1 << bits, (small << bits) // large
    for _ in range(3):  # Each round halves the angle, so that the series converges sooner.
        tangent = (tangent << bits) // (one + math.isqrt(one * one + tangent * tangent))
    angle = 8 * _odd_series(tangent, bits, -1)
    if abs(y) > abs(x):
        angle = _pi(bits) // 2 - angle
    if x < 0:
        angle = _pi(bits) - angle
    return _float(-angle if y < 0 else angle, bits)


def _erf(x: float, bits: int) -> int:
    """Return erf(x) in fixed point: 2 / sqrt(pi) * e ** -(x * x), times a series whose terms are
    all positive."""
    term = _fixed(abs(x), bits)
    total, square, count = 0, term * term >> bits, 1
    while term:
        total, count = total + term, count + 2
        term = (2 * term * square >> bits) // count
    factor, scale = _exp(-square, bits)
    result = (2 * total * factor << bits >> scale) // math.isqrt(_pi(bits) << bits)
    return -result if x < 0 else result


def _log_gamma(x: int, bits: int) -> int:
    """Return log(abs(gamma(x))), by Stirling's series, and by the reflection formula for x < 0."""
    one, pi = 1 << bits, _pi(bits)
    if x < 0:
        sine = _sin(x % one * pi >> bits, bits)
        return _log(pi, 0, bits) - _log(sine, 0, bits) - _log_gamma(one - x, bits)
    # gamma(x + 1) = x * gamma(x), so raise x, and divide by the product of the steps at the end.
    product = one
    while x < STIRLING_MIN * one:
        product, x = product * x >> bits, x + one
    total = ((x - one // 2) * _log(x, bits, bits) >> bits) - x + _log(2 * pi, bits, bits) // 2
    term = (one << bits) // x
    square = term * term >> bits
    for numerator, denominator in STIRLING:
        total, term = total + term * numerator // denominator, term * square >> bits
    return total - _log(product, bits, bits)


# Functions of finite, nonzero floats with a finite result


def _pow(x: float, y: float) -> float:
    if y.is_integer() and abs(y) <= EXACT_POWER_MAX:
        if y > 0:
            numerator, denominator = x.as_integer_ratio()
        else:
            denominator, numerator = x.as_integer_ratio()
        return numerator ** int(abs(y)) / denominator ** int(abs(y))
    bits = BITS + max(0, math.frexp(y)[1])
    numerator, denominator = y.as_integer_ratio()
    result = _float(*_exp(_log_of(abs(x), bits) * numerator // denominator, bits))
    return -result if x < 0 and y % 2 else result


def _expm1(x: float) -> float:
    bits = _bits(x)
    return _float(_exp_fixed(_fixed(max(x, -50), bits), bits) - (1 << bits), bits)


def _log1p(x: float) -> float:
    bits = _bits(x)
    return _float(_log((1 << bits) + _fixed(x, bits), bits, bits), bits)


def _atan2(y: float, x: float) -> float:
    bits = BITS + max(0, math.frexp(x)[1] - math.frexp(y)[1])
    scale = max(_bits(x), _bits(y))
    return _angle(_fixed(y, scale), _fixed(x, scale), bits)


def _asin_or_acos(x: float, *, of_sine: bool) -> float:
    """Return asin(x), or acos(x) if `of_sine` is false."""
    bits = _bits(x) + 27  # For an x next to 1, acos is as small as 2 ** -27.
    # These are the two legs of a right triangle whose hypotenuse is 1.
    leg = _fixed(x, bits)
    other_leg = math.isqrt((1 << 2 * bits) - leg * leg)
    return _angle(leg, other_leg, bits) if of_sine else _angle(other_leg, leg, bits)


def _hyperbolic(x: float, sign: int) -> tuple[int, int]:
    """Return cosh(x) in fixed point, and its number of bits. With `sign` -1, return sinh(x)
    instead."""
    bits = _bits(x)
    number = _fixed(x, bits)
    # Reporting one more fractional bit halves the sum.
    return _exp_fixed(number, bits) + sign * _exp_fixed(-number, bits), bits + 1


def _tanh(x: float) -> float:
    x = min(max(x, -50), 50)
    return _hyperbolic(x, -1)[0] / _hyperbolic(x, 1)[0]


def _inverse_hyperbolic(x: float, sign: int) -> float:
    """Return asinh(x). With `sign` -1, return acosh(x)."""
    bits = _bits(x) + 27
    number = _fixed(abs(x), bits)
    root = math.isqrt(number * number + (sign << 2 * bits))
    return math.copysign(_float(_log(number + root, bits, bits), bits), x)


def _atanh(x: float) -> float:
    bits = _bits(x)
    one, number = 1 << bits, _fixed(x, bits)
    return _float(_log(one + number, bits, bits) - _log(one - number, bits, bits), bits + 1)


def _erfc(x: float) -> float:
    x = max(x, -7)
    bits = BITS + 8 + int(1.5 * x * x)  # The result is as small as e ** -(x * x).
    return _float((1 << bits) - _erf(x, bits), bits)


def _gamma(x: float) -> float:
    bits = _bits(x) + 61
    result = _float(*_exp(_log_gamma(_fixed(x, bits), bits), bits))
    return -result if x < 0 and math.floor(x) % 2 else result


def _lgamma(x: float) -> float:
    bits = _bits(x) + 61
    return 0.0 if x in (1, 2) else _float(_log_gamma(_fixed(x, bits), bits), bits)


_OF_ONE: dict[str, Callable[[float], float]] = {
    "exp": lambda x: _float(*_exp(_fixed(x, BITS), BITS)),
    "exp2": lambda x: _pow(2.0, x),
    "expm1": _expm1,
    "log": lambda x: _float(_log_of(x), BITS + 53),
    "log2": lambda x: _log_of(x) / _log_of(2),
    "log10": lambda x: _log_of(x) / _log_of(10),
    "log1p": _log1p,
    "cbrt": lambda x: math.copysign(_float(*_exp(_log_of(abs(x), BITS) // 3, BITS)), x),
    "sin": lambda x: _float(*_sin_of(x, 0)),
    "cos": lambda x: _float(*_sin_of(x, 1)),
    "tan": lambda x: _sin_of(x, 0)[0] / _sin_of(x, 1)[0],
    "asin": lambda x: _asin_or_acos(x, of_sine=True),
    "acos": lambda x: _asin_or_acos(x, of_sine=False),
    "atan": lambda x: _atan2(x, 1.0),
    "sinh": lambda x: _float(*_hyperbolic(x, -1)),
    "cosh": lambda x: _float(*_hyperbolic(x, 1)),
    "tanh": _tanh,
    "asinh": lambda x: _inverse_hyperbolic(x, 1),
    "acosh": lambda x: _inverse_hyperbolic(x, -1),
    "atanh": _atanh,
    "erf": lambda x: _float(_erf(min(max(x, -7), 7), _bits(x)), _bits(x)),
    "erfc": _erfc,
    "gamma": _gamma,
    "lgamma": _lgamma,
}
FUNCTIONS: dict[str, Callable[..., float]] = {"pow": _pow, "atan2": _atan2, **_OF_ONE}
