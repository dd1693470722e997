"""Parses numbers, dates and times of day, as people and spreadsheets write them. Nothing is
guessed.

Each function takes the text of a cell, and raises CellError with the reason. The caller adds the
line, and for an ambiguous cell, how to settle it.
"""

import re
import unicodedata
from datetime import date
from decimal import Decimal
from typing import Literal, NamedTuple

from .currency_codes import CURRENCY_CODES

SHOWN_CHARACTERS = 40
SECOND_NS = 1_000_000_000

DecimalSign = Literal[".", ","]
DateOrder = Literal["dmy", "mdy"]
Percent = Literal["fraction", "number"]

NUMBER = re.compile(r"([-+]?)([\d ',.]*\d[.,]?)([eE][-+]?\d{1,4})?", re.ASCII)
"""Anything that may be a number. Its groups are the sign, the digits with their separators, and the
exponent.
"""
DIGITS = {
    ".": re.compile(r"(\d*|[1-9]\d{0,2}([ ',])\d{3}(?:\2\d{3})*)(?:\.(\d*))?", re.ASCII),
    ",": re.compile(r"(\d*|[1-9]\d{0,2}([ '.])\d{3}(?:\2\d{3})*)(?:,(\d*))?", re.ASCII),
}
"""The pattern for each decimal sign. Its groups are the whole part, the separator of thousands, and
the decimals."""
AMBIGUOUS = re.compile(r"[-+]?[1-9]\d{0,2}[.,]\d{3}", re.ASCII)
"""One separator followed by three digits: 1.234 is 1234 in Berlin, and 1234/1000 in Boston."""
AMOUNT = re.compile(r"([^\d.,]{0,16})([.,]?\d(?:[\d ',.]*\d)?)([^\d.,]{0,16})", re.ASCII)
"""What precedes the digits of an amount, the digits, and what follows them."""
UNIT = re.compile(r"[A-Z]{1,3}\$|[A-Z]{3}|[^-+() ]")
"""A candidate for an amount's unit: a currency sign, such as € or US$, a currency code, or a
percent sign.
"""
ACCOUNTING_ZERO = re.compile(r"(\S+?) *[-\u2013\u2014]|[-\u2013\u2014] *(\S+)")
"""The accounting format of spreadsheets shows zero as a dash beside the currency."""
SIGNS = {("", ""): "", ("+", ""): "", ("-", ""): "-", ("", "-"): "-", ("(", ")"): "-"}
"""The sign of an amount, by what is left on both sides of its digits without the unit."""
CLOCK = re.compile(
    r"(\d{1,2}):(\d{2})(?::(\d{2})(?:[.,:](\d{1,9}))?)?(?: ?([ap])\.?m\.?)?",
    re.ASCII | re.IGNORECASE,
)
"""The pattern of a time of day. Its groups are the hours, the minutes, the seconds, their
fraction, and the "a" or "p" of a.m. or p.m."""
MINUTES_ONLY = re.compile(r"\d{1,2}:\d{2}[.,]\d+", re.ASCII)
"""Minutes and seconds with a fraction, as in 30:00.1, which is how a spreadsheet shortens a time.
"""
YEAR_FIRST = re.compile(r"(\d{4})(?=[-/.]|\d{4})([-/.]?)(\d{1,2})\2(\d{1,2})", re.ASCII)
YEAR_LAST = re.compile(r"(\d{1,2})([-/.])(\d{1,2})\2(\d{4}|\d{2})", re.ASCII)
MONTHS = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]
DAY_MONTH = re.compile(
    r"(\d{1,2})[- ]([a-z]{3})[a-z]*\.?[- ](\d{4}|\d{2})\b", re.ASCII | re.IGNORECASE
)
MONTH_DAY = re.compile(r"([a-z]{3})[a-z]*\.? (\d{1,2}),? (\d{4})\b", re.ASCII | re.IGNORECASE)
ZONE = re.compile(r" ?(?:Z|UTC|GMT|([-+])(\d{2}):?(\d{2})?)$", re.ASCII)


class CellError(ValueError):
    """Why a cell cannot be read."""


class Ambiguous(CellError):
    """A cell has two readings, which the message names."""


def quoted(text: str) -> str:
    """A cell for a message, truncated if it is long."""
    return repr(text if len(text) <= SHOWN_CHARACTERS else f"{text[:SHOWN_CHARACTERS]}…")


def label(name: str) -> str:
    """A column's name for a message: as it is, if it is short and plain text."""
    return name if name.isprintable() and len(name) <= SHOWN_CHARACTERS else quoted(name)


def clean(text: str) -> str:
    """Strip the artifacts of typing, pasting and spreadsheets.

    These are no-break spaces, full-width letters and digits, typographic minus signs, and the
    leading apostrophe that marks a number as text in a spreadsheet.
    """
    text = unicodedata.normalize("NFKC", text).replace("\u2212", "-").replace("\u2019", "'")
    return text.strip().removeprefix("'").strip()


# Numbers


class Amount(NamedTuple):
    """A number as accountants write it."""

    number: str
    """The digits as they were written, after a minus sign if the amount is negative."""
    unit: str
    """A currency sign or code, a percent sign, or nothing."""


def amount_in(text: str) -> Amount | None:
    """Parse an amount such as `$1,200`, `(35.00)` or `12 %`, or return None if the text is no
    amount. Brackets or a trailing minus make it negative.
    """
    cleaned = clean(text)
    if NUMBER.fullmatch(cleaned):
        return Amount(cleaned, "")
    match = AMOUNT.fullmatch(cleaned)
    if match is None:
        return _accounting_zero(cleaned)
    before, digits, after = match.groups()
    units = UNIT.findall(before) + UNIT.findall(after)
    if len(units) > 1 or not all(map(_is_unit, units)):
        return None
    before, after = (UNIT.sub("", side).replace(" ", "") for side in (before, after))
    sign = SIGNS.get((before, after))
    return None if sign is None else Amount(sign + digits, "".join(units))


def _accounting_zero(text: str) -> Amount | None:
    match = ACCOUNTING_ZERO.fullmatch(text)
    unit = (match[1] or match[2]) if match else ""  # It stands before or after the dash.
    return Amount("0", unit) if UNIT.fullmatch(unit) and _is_currency(unit) else None


def _is_unit(text: str) -> bool:
    return text == "%" or _is_currency(text)


def _is_currency(text: str) -> bool:
    # "Sc" is Unicode's category of currency symbols.
    return text in CURRENCY_CODES or unicodedata.category(text[-1]) == "Sc"


def as_fraction(percentage: str) -> str:
    """Divide a plain number without an exponent by 100, exactly."""
    return format(Decimal(f"{percentage}E-2"), "f")


def decimal_sign(text: str) -> DecimalSign | None:
    """The decimal separator that a number was written with; None if it does not show that."""
    match = NUMBER.fullmatch(clean(text))
    if match is None:
        return None
    signs: list[DecimalSign] = [sign for sign in (".", ",") if DIGITS[sign].fullmatch(match[2])]
    return signs[0] if len(signs) == 1 else None


def plain_number(text: str, sign: DecimalSign | None) -> str:
    """Rewrite a number as Python writes it, without separators of thousands. `sign` is the file's
    decimal sign, or None if that is not known yet.
    """
    cleaned = clean(text)
    match = NUMBER.fullmatch(cleaned)
    if match and sign is None and AMBIGUOUS.fullmatch(cleaned):
        whole = re.sub("[.,]", "", cleaned)
        # The added 0 writes the second reading as 1.2340, which is not ambiguous.
        raise Ambiguous(f"{quoted(text)} is {whole} or {cleaned.replace(',', '.')}0")
    digits = match and DIGITS[sign or decimal_sign(text) or "."].fullmatch(match[2])
    if match is None or digits is None:
        with_sign = f" with the decimal sign '{sign}'" if decimal_sign(text) else ""
        raise CellError(f"a number{with_sign}, not {quoted(text) if text else 'nothing'}")
    plus_or_minus, _, exponent = match.groups()
    grouped_whole, _, decimals = digits.groups()
    whole = re.sub(r"\D", "", grouped_whole).lstrip("0") or "0"
    fraction = f".{decimals}" if decimals else ""
    return f"{plus_or_minus.strip('+')}{whole}{fraction}{exponent or ''}"


# Dates and times


def date_order(text: str) -> DateOrder | None:
    """Whether a date such as 31/01/2024 begins with the day; None if it does not show that."""
    match = YEAR_LAST.match(clean(text))
    if match is None:
        return None
    first, separator, second, _ = match.groups()
    if int(second) > 12:
        return "mdy"
    # A date with dots, such as 01.02.2024, is taken to begin with the day.
    return "dmy" if separator == "." or int(first) > 12 else None


def split_date(text: str) -> tuple[str, str]:
    """Split a cell into the date with which it begins, or "", and the rest."""
    cleaned = clean(text)
    for pattern in (YEAR_FIRST, YEAR_LAST, DAY_MONTH, MONTH_DAY):
        if match := pattern.match(cleaned):
            return match[0], cleaned[match.end() :].lstrip("T-, ")
    return "", cleaned


def date_of(text: str, order: DateOrder | None, *, century: int | None = None) -> date:
    """Parse the date that `split_date` has found. A year of two digits needs a `century`, such as
    2000.
    """
    if match := YEAR_FIRST.fullmatch(text):
        year, _, month, day = match.groups()
    elif match := YEAR_LAST.fullmatch(text):
        day, _, month, year = match.groups()
        order = order or date_order(text)
        if order is None and int(day) != int(month):
            raise Ambiguous(f"{quoted(text)} could be day first or month first")
        if order == "mdy":
            day, month = month, day
    elif match := DAY_MONTH.fullmatch(text):
        day, month, year = match.groups()
    elif match := MONTH_DAY.fullmatch(text):
        month, day, year = match.groups()
    else:
        raise CellError(f"a date such as 2024-01-31, not {quoted(text)}")
    if len(year) == 2 and century is None:
        raise CellError(f"{quoted(text)} lacks its century: write years with four digits")
    try:
        month_number = int(month) if month.isdigit() else MONTHS.index(month.lower()) + 1
        year_number = int(year)
        if len(year) == 2:
            year_number += century or 0
        return date(year_number, month_number, int(day))
    except ValueError:
        as_read = f" in the order {order}" if match.re is YEAR_LAST else ""
        raise CellError(f"{quoted(text)} is not a valid date{as_read}") from None


def split_zone(clock: str) -> tuple[str, int | None]:
    """A time of day without its zone, and the zone's offset in seconds if it has one."""
    zone = ZONE.search(clock)
    if zone is None:
        return clock, None
    sign, hours, minutes = zone.groups()
    offset_s = int(hours or 0) * 3600 + int(minutes or 0) * 60
    return clock[: zone.start()], -offset_s if sign == "-" else offset_s


def clock_ns(clock: str, cell: str) -> int:
    """Parse a time of day into nanoseconds since midnight. `cell` is the whole cell, for errors."""
    if MINUTES_ONLY.fullmatch(clock):
        raise CellError(
            f"a spreadsheet has cut off the hours of {quoted(cell)}: format the column as "
            "hh:mm:ss.000, and save it again"
        )
    match = CLOCK.fullmatch(clock)
    if match is None:
        raise CellError(f"a time such as 09:30:00.123, not {quoted(cell)}")
    hours, minutes, seconds = int(match[1]), int(match[2]), int(match[3] or 0)
    fraction, a_or_p = match[4], match[5]
    if hours > 23 or minutes > 59 or seconds > 60 or (a_or_p and not 1 <= hours <= 12):
        raise CellError(f"{quoted(cell)} is not a valid time of day")
    if a_or_p:
        hours = hours % 12 + (12 if a_or_p.lower() == "p" else 0)
    fraction_ns = int((fraction or "0").ljust(9, "0"))
    return (hours * 3600 + minutes * 60 + seconds) * SECOND_NS + fraction_ns
