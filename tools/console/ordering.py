"""The order of a column in the grid of actors.

The index holds no types, and keys and Decimals are text there. So text that is a number sorts as
one: 9 comes before 10. Missing values come first, and containers sort by their size.
"""

from contextlib import suppress
from decimal import Decimal, InvalidOperation

from ...actors.indexes.keys import rank_of_parts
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


def rank_of_key(key: object, label: str, may_be_tuple: bool) -> int | float | str | bytearray:
    """A value that SQLite sorts as `sort_key` would sort the key's label, and a tuple part by part."""
    if type(key) is int:
        return key
    if may_be_tuple and (parts := rank_of_parts(label.encode())):
        return bytearray(parts)
    value = sort_key(label)[1]
    return value if isinstance(value, str) else float(value)
