"""Reads the lists of pending and given-up effects from a cluster, page by page."""

from collections.abc import Callable, Iterator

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
    page = client.query(NO_KEY, request(0, limit))
    wanted = min(limit, page.total)
    if len(page.rows) >= wanted:
        return page.rows[:limit], page.total
    by_key = {row.key: row for row in _newest_first(client, request, wanted)}
    rows = [*reversed(by_key.values())]
    return rows, page.total if page.total > limit else len(rows)


def all_keys(client: BlockingClient, request: PageRequest, total: int) -> list[str]:
    """The keys of a list that had this length, oldest first."""
    keys = dict.fromkeys(row.key for row in _newest_first(client, request, total))
    return [*reversed(keys)]


def _newest_first(client: BlockingClient, request: PageRequest, count: int) -> Iterator[EffectRow]:
    """The first `count` effects of a list, from the last one back.

    Effects that end meanwhile move the others toward the pages that are yet to be read. So none is
    missed, but some may come twice.
    """
    with progress("Listing", count, "effects") as advance:
        for end in range(count, 0, -ROWS_MAX):
            skip = max(0, end - ROWS_MAX)
            yield from reversed(client.query(NO_KEY, request(skip, end - skip)).rows)
            advance(count - skip)
