"""Reads the lists of pending and given-up effects from a cluster, page by page."""

from collections.abc import Callable

from ...actors.machine.requests.pages import ROWS_MAX
from ...actors.system_messages.effect_requests import ListEffectsOf, ListGivenUp
from ...actors.system_messages.system_requests import NO_KEY, EffectRow, ListEffects
from ...runtime.client import BlockingClient
from ..terminal.progress_bar import progress

PageRequest = Callable[[int, int], ListEffects | ListEffectsOf | ListGivenUp]
"""Makes the request for a page from the number of rows to skip, and the number wanted."""


def first_rows(
    client: BlockingClient, request: PageRequest, limit: int
) -> tuple[list[EffectRow], int]:
    """The oldest effects of a list, and its length."""
    rows: list[EffectRow] = []
    while True:
        page = client.query(NO_KEY, request(len(rows), limit - len(rows)))
        rows += page.rows
        if len(rows) >= min(limit, page.total):
            return rows[:limit], page.total


def all_keys(client: BlockingClient, request: PageRequest, total: int) -> list[str]:
    """The keys of a list that had this length, oldest first.

    The pages are read from last to first. Effects that end meanwhile move the others toward the
    pages that are yet to be read, so none is missed.
    """
    keys: dict[str, None] = {}
    with progress("Listing", total, "effects") as advance:
        for end in range(total, 0, -ROWS_MAX):
            skip = max(0, end - ROWS_MAX)
            rows = client.query(NO_KEY, request(skip, end - skip)).rows
            keys |= dict.fromkeys(row.key for row in reversed(rows))
            advance(total - skip)
    return [*reversed(keys)]
