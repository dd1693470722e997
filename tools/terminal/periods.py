"""Parses the periods that options take: 90s, 15m, 1h, 14d, 2w, 6mo, 1y.

--keep-history, which limits the old log that a replica keeps for debugging, also takes a size.
"""

import re
from typing import NamedTuple

from ...runtime.errors import OperatorError

UNITS_S = {"d": 86_400, "h": 3_600, "m": 60, "s": 1}
LONG_UNITS_S = {"w": 7 * 86_400, "mo": 30 * 86_400, "y": 365 * 86_400}
"""The longer units, which are accepted in options. Periods are shown in days."""
PERIOD_S_MAX = 100 * 366 * UNITS_S["d"]
"""The longest period. Longer ones would overflow log time."""
UNITS_BYTES = {"MiB": 2**20, "GiB": 2**30, "TiB": 2**40, "MB": 10**6, "GB": 10**9, "TB": 10**12}


class HistoryOption(NamedTuple):
    """The value of --keep-history."""

    size_bytes: int | None = None
    """The history's size, or None for the default."""
    age_s: int = 0


def parse_period(text: str, what: str = "backup interval") -> int:
    """Parse a period into seconds. Raises OperatorError."""
    match = re.fullmatch(r"([1-9]\d{0,5})([smhdwy]|mo)", text)
    if match is None:
        raise OperatorError(
            f"{text!r} is not a valid {what}: write a number with s, m (minutes), h, d, w, mo or y, as in 1h."
        )
    return int(match[1]) * (UNITS_S | LONG_UNITS_S)[match[2]]


def parse_forget_after(text: str | None) -> int | None:
    """The value of --forget-after in seconds: 0 for `never`, None if it is not given."""
    if text is None:
        return None
    return parse_period_or_never(text)


def parse_period_or_never(text: str) -> int:
    """A period in seconds, or 0 for `never`. Raises OperatorError."""
    return 0 if text == "never" else min(parse_period(text, "period"), PERIOD_S_MAX)


def parse_keep_history(text: str | None) -> HistoryOption:
    """Parse the value of --keep-history: an age, a size or `never`. Raises OperatorError."""
    if text is None:
        return HistoryOption()
    if text == "never":
        return HistoryOption(size_bytes=0)
    if size := re.fullmatch(r"(\d{1,6}(?:\.\d+)?) ?([MGT]i?B)", text):
        return HistoryOption(size_bytes=int(float(size[1]) * UNITS_BYTES[size[2]]))
    try:
        return HistoryOption(age_s=parse_period_or_never(text))
    except OperatorError:
        raise OperatorError(
            f"{text!r} is not a valid --keep-history: write an age such as 90d, a size such as "
            "20GiB, or never."
        ) from None


def period_text(seconds: int) -> str:
    """Format seconds as a period that `parse_period` reads, in the largest unit up to days that
    divides them.
    """
    return next(f"{seconds // size}{unit}" for unit, size in UNITS_S.items() if not seconds % size)
