"""Carries Decimals through a statement with the number of decimal places that each is stored with.

A DECIMAL has one scale for its whole column, so 9.5 beside 0.125 becomes 9.500, and `leftfold set`
would store that. So for JSON and CSV, a column that a statement only lists travels as text, in a
struct that marks it as a number. The result has the bare numbers again.
"""

import secrets
from collections.abc import Sequence
from decimal import Decimal

from .numbers import Array, pa

MARK = f"decimal_{secrets.token_hex(8)}"
"""The name of the struct's field. It is random, so no stored string can imitate it."""
MARKED_TYPE = f"STRUCT({MARK} VARCHAR)"
QUOTE = r'\\*"'
"""Matches a quote, which is escaped in the key of a JSON object."""


def places_differ(values: Sequence[Decimal | None]) -> bool:
    """Whether one DECIMAL would pad some of these finite values."""
    return len({min(0, int(each.as_tuple().exponent)) for each in values if each is not None}) > 1


def marked(values: Sequence[Decimal | None]) -> Array:
    """Return a column that holds these finite values as text, each in a marking struct."""
    structs = [None if value is None else {MARK: f"{value:f}"} for value in values]
    return pa.array(structs, pa.struct([(MARK, pa.large_string())]))


def unmarked(json_text: str) -> str:
    """The SQL expression `json_text`, with a number in place of each marked value."""
    pattern = rf"\{{{QUOTE}{MARK}{QUOTE}:{QUOTE}([-.\d]+){QUOTE}\}}"
    return rf"regexp_replace({json_text}, '{pattern}', '\1', 'g')"
