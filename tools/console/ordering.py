"""The order of a column in the grid of actors.

The index holds no types, and keys and Decimals are text there. So text that is a number sorts as
one: 9 comes before 10. Missing values come first, and containers sort by their size.
"""

from contextlib import suppress
from decimal import Decimal, InvalidOperation

from .values import ABSENT, is_container, size_of, text_of

SortKey = tuple[int, Decimal | int | float | str]
MISSING, NUMBER, TEXT, CONTAINER, LARGE = range(5)
TOO_LARGE: SortKey = LARGE, 0
"""Of a field that is too large for the index."""


def sort_key(value: object) -> SortKey:
    """A key that can be compared with that of any other value."""
    if value is None or value is ABSENT:
        return MISSING, 0
    if is_container(value):
        return CONTAINER, size_of(value)
    if isinstance(value, int | float | str):
        with suppress(InvalidOperation):
            if not (number := Decimal(value)).is_nan():
                return NUMBER, number
    return TEXT, (value if isinstance(value, str) else str(text_of(value))).casefold()
