"""Pages of an operator's lists, such as the list of parked timers."""

from collections.abc import Iterable
from itertools import islice
from typing import TypeVar

T = TypeVar("T")
PAGE_ROWS = 32
"""The most rows that fit in an answer for an older client."""
ROWS_MAX = 1_000


def page_of(items: Iterable[T], skip: int, count: int = PAGE_ROWS) -> Iterable[T]:
    """Return one page of the items. Callers should pass a view of a dict, which is skipped in C,
    and make rows only of the result."""
    return islice(islice(items, skip, None), min(count, ROWS_MAX))
