"""Sorts the console's grid of actors by one of its columns.

The values come from the console's index (index_files.py), which holds no types, and keys and
Decimals are text there. So text that is a number or a duration sorts as one: 9 comes before 10.
Missing values come first, and containers sort by their size.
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
"""How many distinct values of a column have their sort keys cached."""
EPOCH = datetime.fromtimestamp(0, UTC)


class Sorted(NamedTuple):
    """The ids of the first actors in the order of a column, after a step. `is_whole` says that
    there are no further actors.
    """

    step: int
    ids: list[int]
    is_whole: bool


def sort_key(value: object) -> SortKey:
    """A key that can be compared with that of any other value."""
    if value is None or value is ABSENT:
        return MISSING, 0
    if isinstance(value, int):
        return NUMBER, value
    # A datetime without a zone arrives as ISO text instead, which sorts in the order of time.
    if isinstance(value, datetime):
        return NUMBER, (value - EPOCH) // timedelta.resolution
    if isinstance(value, str) and value.startswith(("P", "-P")):  # A duration in ISO 8601.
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
    """Return the first `count` ids in the order of their encoded values; ties keep their order. In
    `column`, an integer stands for a value that is too large for the index, and None for an actor
    that does not exist.
    """
    known: dict[bytes | int | None, SortKey] = {}

    def key_of(row: tuple[int, bytes | int | None]) -> SortKey:
        _, body = row
        key = known.get(body)
        if key is None:
            key = sort_key(decoded(body)) if isinstance(body, bytes) else TOO_LARGE
            if len(known) < KNOWN_MAX:
                known[body] = key
        return key

    existing = (row for row in column if row[1] is not None)
    if descending:
        return [id for id, _ in nlargest(count, existing, key_of)]
    return [id for id, _ in nsmallest(count, existing, key_of)]


def rank_of_key(key: object, label: str, may_be_tuple: bool) -> int | float | str | bytearray:
    """Return the value by which SQLite sorts an actor's key. The order is that of `sort_key` on the
    key's label, except that a tuple sorts part by part.
    """
    if type(key) is int:
        return key
    if may_be_tuple and (parts := rank_of_parts(label.encode())):
        return bytearray(parts)
    value = sort_key(label)[1]
    return value if isinstance(value, str) else float(value)
