"""Periods as options give them: 90s, 15m, 1h, 14d, 2w, 6mo, 1y."""

import re

from ...runtime.errors import OperatorError

UNITS_S = {"d": 86_400, "h": 3_600, "m": 60, "s": 1}
LONG_UNITS_S = {"w": 7 * 86_400, "mo": 30 * 86_400, "y": 365 * 86_400}
"""These are read, but periods are shown in days."""
PERIOD_S_MAX = 100 * 366 * UNITS_S["d"]
"""Longer ones would overflow log time."""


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


def period_text(seconds: int) -> str:
    """The inverse of `parse_period`."""
    return next(f"{seconds // size}{unit}" for unit, size in UNITS_S.items() if not seconds % size)
