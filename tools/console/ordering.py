"""The order of a column in the grid of actors.

The index holds no types, and keys and Decimals are text there. So text that is a number or a
duration sorts as one: 9 comes before 10. Missing values come first, and containers sort by their
size.
"""

from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal, InvalidOperation
from heapq import nlargest, nsmallest
from typing import NamedTuple

import msgspec

from ...actors.indexes.keys import rank_of_parts
from .values import ABSENT, decoded, is_container, size_of, text_of

SortKey = tuple[int, Decimal | int | float | str]
MISSING, NUMBER, TEXT, CONTAINER, LARGE = range(5)
TOO_LARGE: SortKey = LARGE, 0
"""The sort key of a field that is too large for the index."""
KNOWN_MAX = 1_024
EPOCH = datetime.fromtimestamp(0, UTC)


class Sorted(NamedTuple):
    """The first actors in the order of a column, after a step."""

    step: int
    ids: list[int]
    is_whole: bool


def sort_key(value: object) -> SortKey:
    """A key that can be compared with that of any other value."""
    if value is None or value is ABSENT:
        return MISSING, 0
    if isinstance(value, int):
        return NUMBER, value
    if isinstance(value, datetime):  # One without a zone is text, which sorts as the times do.
        return NUMBER, (value - EPOCH) // timedelta.resolution
    if isinstance(value, str) and value.startswith(("P", "-P")):
        with suppress(msgspec.ValidationError):
            return NUMBER, msgspec.convert(value, timedelta) // timedelta.resolution
    if isinstance(value, (str, float)):
        try:
            if not (number := Decimal(value)).is_nan():
                return NUMBER, number
        except InvalidOperation:
            pass
    elif is_container(value):
        return CONTAINER, size_of(value)
    return TEXT, (value if isinstance(value, str) else str(text_of(value))).casefold()


def by_value(
    column: Iterable[tuple[int, bytes | int | None]], count: int, *, descending: bool
) -> list[int]:
    """The first ids in the order of their encoded values; ties keep their order. An integer stands
    for a value that is too large, and None for an actor that does not exist."""
    known: dict[bytes | int | None, SortKey] = {}

    def key_of(row: tuple[int, bytes | int | None]) -> SortKey:
        if (key := known.get(body := row[1])) is None:
            key = sort_key(decoded(body)) if isinstance(body, bytes) else TOO_LARGE
            if len(known) < KNOWN_MAX:
                known[body] = key
        return key

    existing = (row for row in column if row[1] is not None)
    return [id for id, _ in (nlargest if descending else nsmallest)(count, existing, key_of)]


def rank_of_key(key: object, label: str, may_be_tuple: bool) -> int | float | str | bytearray:
    """A value that SQLite sorts as `sort_key` would sort the key's label, and a tuple part by part."""
    if type(key) is int:
        return key
    if may_be_tuple and (parts := rank_of_parts(label.encode())):
        return bytearray(parts)
    value = sort_key(label)[1]
    return value if isinstance(value, str) else float(value)
