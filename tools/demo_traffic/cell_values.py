"""Parses the cells of an order table: prices, times, sides and actions in their usual spellings.

Each function takes a string and returns the value, or raises CellError with the reason. For an
ambiguous string, the reason names both readings and how to resolve them. Nothing is guessed.

`sign` is the file's decimal separator, and `order` says whether its dates begin with the day or the
month. Each is None if the file has not shown it.
"""

import hashlib
import re
from datetime import date
from decimal import Decimal

from ..input_files import notation
from ..input_files.notation import (
    NUMBER,
    SECOND_NS,
    Ambiguous,
    CellError,
    DateOrder,
    DecimalSign,
    clean,
    quoted,
)
from .action import ACTIONS, SIDES, Kind, Side

CURRENCIES = "$€£¥ \u00a0"
INTEGER_MAX = 2**63 - 1
DAY_NS = 86_400 * SECOND_NS
UNIX_DAY = date(1970, 1, 1).toordinal()

TIME_UNITS_NS = {"ns": 1, "us": 1_000, "ms": 1_000_000, "s": SECOND_NS, "excel": DAY_NS}
EXCEL_1970 = 25_569
"""The spreadsheet serial number of January 1, 1970."""
PRICE_UNITS = {"e4": 1, "cents": 100, "usd": 10_000, "eur": 10_000, "gbp": 10_000, "chf": 10_000}
"""Each unit of price, in 1/10,000 of the currency."""


def side(text: str) -> Side:
    """Parse a side, which is buy or sell."""
    value = SIDES.get(clean(text).casefold())
    if value is None:
        raise CellError(f"buy or sell, not {quoted(text)}")
    return value


def action(text: str) -> Kind:
    """Parse an action, which is add, cancel, reduce or market."""
    kind = ACTIONS.get(re.sub(r"[ _-]+", " ", clean(text)).casefold())
    if kind is None:
        raise CellError(f"add, cancel, reduce or market, not {quoted(text)}")
    return kind


def number(text: str, sign: DecimalSign | None) -> Decimal:
    """Parse a number, which may have a currency symbol."""
    try:
        value = Decimal(notation.plain_number(text.strip(CURRENCIES), sign))
    except Ambiguous as error:
        raise CellError(f"{error}: write it in one of these ways") from None
    # 2.88E+13 has lost its last digits, unless the spreadsheet wrote all of them.
    if int(value.as_tuple().exponent) > 0:
        raise CellError(
            f"a spreadsheet has rounded it to {quoted(text)}: format the column as whole numbers, "
            "and save it again"
        )
    return value


def whole_number(value: Decimal, text: str, minimum: int) -> int:
    """Convert a value that must be whole, and at least `minimum`. Errors quote `text`."""
    if value != value.to_integral_value():
        raise CellError(f"a whole number, not {quoted(text)}")
    if not minimum <= value <= INTEGER_MAX:
        limit = f"at least {minimum}" if value < minimum else f"at most {INTEGER_MAX}"
        raise CellError(f"{limit}, not {quoted(text)}")
    return int(value)


def price(text: str, sign: DecimalSign | None, unit: int) -> int:
    """Parse a price above zero, and return it in 1/10,000. `unit` is a value of PRICE_UNITS."""
    value = number(text, sign) * unit
    if value != value.to_integral_value():
        finest = "a whole number" if unit == 1 else "a price with at most 4 decimals"
        raise CellError(f"{finest}, not {quoted(text)}")
    if value <= 0:
        raise CellError(f"a price above 0, not {quoted(text)}")
    return whole_number(value, text, 1)


def order_id(text: str, sign: DecimalSign | None) -> int:
    """Parse the id of an order as a number. An id with letters is hashed to 63 bits."""
    cleaned = clean(text)
    if not cleaned or not cleaned.isprintable():
        raise CellError(f"an id, not {quoted(text) if text else 'nothing'}")
    if NUMBER.fullmatch(cleaned):
        return whole_number(number(cleaned, sign), text, 0)
    digest = hashlib.blake2b(cleaned.encode(), digest_size=8).digest()
    return int.from_bytes(digest, "big") >> 1


def time_ns(
    text: str, sign: DecimalSign | None, unit: int | None, order: DateOrder | None, column: str
) -> int:
    """Parse a time as nanoseconds since midnight, or since 1970 if it has a date.

    `unit` is the file's unit in nanoseconds. Without it, the unit can be inferred only for times
    since 1970, from their magnitude.
    """
    cleaned = clean(text)
    if NUMBER.fullmatch(cleaned):
        value = number(cleaned, sign)
        if unit == DAY_NS:
            # A spreadsheet counts days, and a value below 1 is a time without a date. Digits beyond
            # milliseconds are rounding noise.
            since_ms = (value if value < 1 else value - EXCEL_1970) * (DAY_NS // 1_000_000)
            return whole_number(since_ms.to_integral_value() * 1_000_000, text, 0)
        return whole_number(value * (unit or _unit_by_size(value, text, column)), text, 0)
    day, clock = notation.split_date(cleaned)
    clock, offset_s = notation.split_zone(clock)
    since_midnight_ns = notation.clock_ns(clock, text) if clock else 0
    day_ns = days(day, order, column) * DAY_NS if day else 0
    return whole_number(Decimal(day_ns + since_midnight_ns - (offset_s or 0) * SECOND_NS), text, 0)


def _unit_by_size(value: Decimal, text: str, column: str) -> int:
    for unit in TIME_UNITS_NS.values():
        # These times lie between the years 2001 and 2128.
        if unit != DAY_NS and 10**18 <= value * unit < 5 * 10**18:
            return unit
    raise CellError(
        f"{quoted(text)} has an ambiguous unit: name the column {column}_s, {column}_ms, "
        f"{column}_us or {column}_ns; or {column}_excel for the days of a spreadsheet"
    )


def days(text: str, order: DateOrder | None, column: str) -> int:
    """Parse a date, and return the days since 1970."""
    try:
        return notation.date_of(clean(text), order, century=2000).toordinal() - UNIX_DAY
    except Ambiguous as error:
        raise CellError(f"{error}: name the column {column}_dmy or {column}_mdy") from None
