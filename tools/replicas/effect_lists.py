"""Reads the lists of pending and given-up effects from a cluster, page by page.

An effect is work that a handler has asked an outside worker to do. Each page is a separate query,
and effects keep ending between the queries, so the pages are read from the last to the first (see
`_newest_first`).
"""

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
    """Return the oldest `limit` effects of a list, and the length of the whole list."""
    page = client.query(NO_KEY, request(0, limit))
    wanted = min(limit, page.total)
    if len(page.rows) >= wanted:
        return page.rows[:limit], page.total
    by_key = {row.key: row for row in _newest_first(client, request, wanted)}
    rows = [*reversed(by_key.values())]
    return rows, page.total if page.total > limit else len(rows)


def all_keys(client: BlockingClient, request: PageRequest, total: int) -> list[str]:
    """Return the keys of all effects in a list, oldest first. `total` is the list's length when it
    was last seen.
    """
    keys = dict.fromkeys(row.key for row in _newest_first(client, request, total))
    return [*reversed(keys)]


def _newest_first(client: BlockingClient, request: PageRequest, count: int) -> Iterator[EffectRow]:
    """Yield the oldest `count` effects of a list, in reverse order.

    When an effect ends, it leaves the list, and all later effects move toward the front. Read
    backward, they move into the pages that are yet to be read. So no effect is missed, but some may
    be yielded twice.
    """
    with progress("Listing", count, "effects") as advance:
        for end in range(count, 0, -ROWS_MAX):
            skip = max(0, end - ROWS_MAX)
            yield from reversed(client.query(NO_KEY, request(skip, end - skip)).rows)
            advance(count - skip)
