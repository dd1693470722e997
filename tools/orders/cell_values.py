"""Parses the cells of an order table: numbers, times, sides and actions in their usual spellings.

Each function takes a string and returns the value, or raises CellError with the reason. For an
ambiguous string, the reason names both readings and how to resolve them. Nothing is guessed.
"""

import hashlib
import re
import unicodedata
from datetime import date
from decimal import Decimal, InvalidOperation
from typing import Literal

from .action import ACTIONS, SIDES, Kind, Side

SHOWN_CHARACTERS = 40
CURRENCIES = "$€£¥ "
INTEGER_MAX = 2**63 - 1
SECOND_NS = 1_000_000_000
DAY_NS = 86_400 * SECOND_NS
UNIX_DAY = date(1970, 1, 1).toordinal()

DecimalSign = Literal[".", ","]
DateOrder = Literal["day first", "month first"]

TIME_UNITS_NS = {"ns": 1, "us": 1_000, "ms": 1_000_000, "s": SECOND_NS, "excel": DAY_NS}
EXCEL_1970 = 25_569
"""The spreadsheet serial number of January 1, 1970."""
PRICE_UNITS = {"e4": 1, "cents": 100, "usd": 10_000, "eur": 10_000, "gbp": 10_000, "chf": 10_000}
"""In 1/10,000 of the currency."""

NUMBER = re.compile(r"([-+]?)([\d ',.]*\d)([.,]?)(?:[eE]([-+]?\d+))?", re.ASCII)
GROUPED = {
    ".": re.compile(r"\d{1,3}(?:([ ',])\d{3})(?:\1\d{3})*(?:\.\d*)?", re.ASCII),
    ",": re.compile(r"\d{1,3}(?:([ '.])\d{3})(?:\1\d{3})*(?:,\d*)?", re.ASCII),
}
AMBIGUOUS = re.compile(r"[-+]?[1-9]\d{0,2}[.,]\d{3}", re.ASCII)
"""One separator followed by three digits: 1.234 is 1234 in Berlin, and 1234/1000 in Boston."""
CLOCK = re.compile(
    r"(\d{1,2}):(\d{2})(?::(\d{2})(?:[.,:](\d{1,9}))?)?(?: ?([ap])\.?m\.?)?",
    re.ASCII | re.IGNORECASE,
)
MINUTES_ONLY = re.compile(r"\d{1,2}:\d{2}[.,]\d+", re.ASCII)
YEAR_FIRST = re.compile(r"(\d{4})([-/.]?)(\d{1,2})\2(\d{1,2})", re.ASCII)
YEAR_LAST = re.compile(r"(\d{1,2})([-/.])(\d{1,2})\2(\d{4}|\d{2})", re.ASCII)
MONTHS = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]
DAY_MONTH = re.compile(
    r"(\d{1,2})[- ]([a-z]{3})[a-z]*\.?[- ](\d{4}|\d{2})\b", re.ASCII | re.IGNORECASE
)
MONTH_DAY = re.compile(r"([a-z]{3})[a-z]*\.? (\d{1,2}),? (\d{4})\b", re.ASCII | re.IGNORECASE)
ZONE = re.compile(r" ?(?:Z|UTC|GMT|([-+])(\d{2}):?(\d{2}))$", re.ASCII)


class CellError(ValueError):
    """Why a cell cannot be read."""


def quoted(text: str) -> str:
    """A cell for a message, truncated if it is long."""
    return repr(text if len(text) <= SHOWN_CHARACTERS else f"{text[:SHOWN_CHARACTERS]}…")


def label(name: str) -> str:
    """A column's name for a message: as it is, if it is short and plain text."""
    return name if name.isprintable() and len(name) <= SHOWN_CHARACTERS else quoted(name)


def clean(text: str) -> str:
    """Strip the artifacts of typing, pasting and spreadsheets.

    These are no-break spaces, full-width letters and digits, typographic minus signs, and the
    `="..."` or leading apostrophe that marks a number as text in a spreadsheet.
    """
    text = unicodedata.normalize("NFKC", text).replace("\u2212", "-").replace("\u2019", "'")
    text = text.strip().removeprefix("'")
    if text.startswith('="') and text.endswith('"'):
        text = text[2:-1]
    return text.strip()


def side(text: str) -> Side:
    """Buy or sell."""
    value = SIDES.get(clean(text).casefold())
    if value is None:
        raise CellError(f"buy or sell, not {quoted(text)}")
    return value


def action(text: str) -> Kind:
    """Add, cancel, reduce or market."""
    kind = ACTIONS.get(re.sub(r"[ _-]+", " ", clean(text)).casefold())
    if kind is None:
        raise CellError(f"add, cancel, reduce or market, not {quoted(text)}")
    return kind


def decimal_sign(text: str) -> DecimalSign | None:
    """The decimal separator that a number was written with; None if that is ambiguous."""
    bare = clean(text).strip(CURRENCIES)
    signs = [character for character in bare if character in ".,"]
    if not signs or AMBIGUOUS.fullmatch(bare) or not NUMBER.fullmatch(bare):
        return None
    last_is_decimal = len(signs) == 1 or signs[-1] not in signs[:-1]
    return "." if (signs[-1] == ".") == last_is_decimal else ","


def number(text: str, sign: DecimalSign | None) -> Decimal:
    """A number, whose thousands may be grouped."""
    cleaned = clean(text).strip(CURRENCIES)
    match = NUMBER.fullmatch(cleaned)
    if match is None:
        raise CellError(f"a number, not {quoted(text) if text else 'nothing'}")
    if sign is None:
        if AMBIGUOUS.fullmatch(cleaned):
            plain = re.sub("[.,]", "", cleaned)
            raise CellError(
                f"{quoted(text)} is {plain} or {cleaned.replace(',', '.')}0: write it in one of "
                "these ways"
            )
        sign = decimal_sign(cleaned) or "."
    digits = match[2] + match[3]
    if GROUPED[sign].fullmatch(digits):
        digits = re.sub(rf"[ '{'.' if sign == ',' else ','}]", "", digits)
    try:
        value = Decimal(match[1] + digits.replace(sign, "."))
    except InvalidOperation:
        raise CellError(f"a number, not {quoted(text)}") from None
    if match[4] is None:
        return value
    # 2.88E+13 has lost its last digits, unless the spreadsheet wrote all of them.
    if int(match[4]) + int(value.as_tuple().exponent) > 0:
        raise CellError(
            f"a spreadsheet has rounded it to {quoted(text)}: format the column as whole numbers, "
            "and save it again"
        )
    return value.scaleb(int(match[4]))


def whole_number(value: Decimal, text: str, minimum: int) -> int:
    """A whole number of at least `minimum`."""
    if value != value.to_integral_value():
        raise CellError(f"a whole number, not {quoted(text)}")
    if not minimum <= value <= INTEGER_MAX:
        limit = f"at least {minimum}" if value < minimum else f"at most {INTEGER_MAX}"
        raise CellError(f"{limit}, not {quoted(text)}")
    return int(value)


def price(text: str, sign: DecimalSign | None, unit: int) -> int:
    """A price above zero, in 1/10,000; `unit` is what 1 in the file stands for."""
    value = number(text, sign) * unit
    if value != value.to_integral_value():
        finest = "a whole number" if unit == 1 else "a price with at most 4 decimals"
        raise CellError(f"{finest}, not {quoted(text)}")
    if value <= 0:
        raise CellError(f"a price above 0, not {quoted(text)}")
    return whole_number(value, text, 1)


def order_id(text: str, sign: DecimalSign | None) -> int:
    """The number of an order. An id with letters is hashed to 63 bits."""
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
    """A time, in nanoseconds since midnight, or since 1970 if it has a date.

    `unit` is the file's unit in nanoseconds. Without it, the unit can be inferred only for times
    since 1970, from their magnitude.
    """
    cleaned = clean(text)
    if NUMBER.fullmatch(cleaned):
        value = number(cleaned, sign)
        if unit == DAY_NS:
            # Below 1 it has no date. Digits beyond milliseconds are rounding noise.
            since_ms = (value if value < 1 else value - EXCEL_1970) * (DAY_NS // 1_000_000)
            return whole_number(since_ms.to_integral_value() * 1_000_000, text, 0)
        return whole_number(value * (unit or _unit_by_size(value, text, column)), text, 0)
    day, _, clock = with_numeric_month(cleaned).replace("T", " ").partition(" ")
    if ":" in day:
        # No date, or FIX's form: 20240105-09:30:00.
        day, _, clock = day.partition("-") if day[8:9] == "-" else ("", "", cleaned)
    offset_s = 0
    if zone := ZONE.search(clock):
        clock = clock[: zone.start()]
        if zone[1]:
            offset_s = int(f"{zone[1]}1") * (int(zone[2]) * 3600 + int(zone[3]) * 60)
    since_midnight_ns = _clock_ns(clock, text) if clock else 0
    day_ns = days(day, order, column) * DAY_NS if day else 0
    return whole_number(Decimal(day_ns + since_midnight_ns - offset_s * SECOND_NS), text, 0)


def _unit_by_size(value: Decimal, text: str, column: str) -> int:
    for unit in TIME_UNITS_NS.values():
        # From 2001 to 2128.
        if unit != DAY_NS and 10**18 <= value * unit < 5 * 10**18:
            return unit
    raise CellError(
        f"{quoted(text)} has an ambiguous unit: name the column {column}_s, {column}_ms, "
        f"{column}_us or {column}_ns; or {column}_excel for the days of a spreadsheet"
    )


def with_numeric_month(text: str) -> str:
    """Rewrite a leading date such as 31-Jan-24 or Jan 31, 2024 as 2024-01-31."""
    if match := DAY_MONTH.match(text):
        day, month, year = match.groups()
    elif match := MONTH_DAY.match(text):
        month, day, year = match.groups()
    else:
        return text
    if month.lower() not in MONTHS:
        return text
    number = MONTHS.index(month.lower()) + 1
    return f"{'20' if len(year) == 2 else ''}{year}-{number}-{day}{text[match.end() :]}"


def days(text: str, order: DateOrder | None, column: str) -> int:
    """The days from 1970 to a date."""
    cleaned = with_numeric_month(clean(text))
    if match := YEAR_FIRST.fullmatch(cleaned):
        year, month, day = int(match[1]), int(match[3]), int(match[4])
    elif match := YEAR_LAST.fullmatch(cleaned):
        order = order or date_order(text)
        if order is None:
            raise CellError(
                f"{quoted(text)} could be day first or month first: name the column "
                f"{column}_dmy or {column}_mdy"
            )
        year = int(match[4]) + (2000 if len(match[4]) == 2 else 0)
        day, month = int(match[1]), int(match[3])
        if order == "month first":
            day, month = month, day
    else:
        raise CellError(f"a time such as 09:30:00.123, not {quoted(text)}")
    try:
        return date(year, month, day).toordinal() - UNIX_DAY
    except ValueError:
        raise CellError(f"{quoted(text)} is not a valid date ({order or 'year first'})") from None


def date_order(text: str) -> DateOrder | None:
    """Whether a date such as 31/01/2024 begins with the day; None if that is ambiguous."""
    match = YEAR_LAST.match(clean(text))
    if match is None:
        return None
    if match[2] == "." or int(match[1]) > 12:
        return "day first"
    return "month first" if int(match[3]) > 12 else None


def _clock_ns(clock: str, text: str) -> int:
    if MINUTES_ONLY.fullmatch(clock):
        raise CellError(
            f"a spreadsheet has cut off the hours of {quoted(text)}: format the column as "
            "hh:mm:ss.000, and save it again"
        )
    match = CLOCK.fullmatch(clock)
    if match is None:
        raise CellError(f"a time such as 09:30:00.123, not {quoted(text)}")
    hours, minutes, seconds = int(match[1]), int(match[2]), int(match[3] or 0)
    if match[5]:
        if not 1 <= hours <= 12:
            raise CellError(f"{quoted(text)} is not a valid time of day")
        hours = hours % 12 + (12 if match[5].lower() == "p" else 0)
    if hours > 23 or minutes > 59 or seconds > 60:
        raise CellError(f"{quoted(text)} is not a valid time of day")
    return (hours * 3600 + minutes * 60 + seconds) * SECOND_NS + int(
        (match[4] or "0").ljust(9, "0")
    )
