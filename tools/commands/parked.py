"""`leftfold parked`: the timers, results and returned posts whose method has failed, and the results
that were dropped.

The cluster keeps three lists. An item whose handler failed is *parked*. One whose handler raised
`Rejected` is *dropped*, and results and timers each have their own list of those.

With --retry or --discard, an id is looked for in each list in turn, until one has it. `all`, which
is an id of None here, acts on one list only: the parked items, unless --dropped or --dropped-timers
chooses another.
"""

import json as json_module
from collections.abc import Callable
from typing import Annotated

import attrs

from ...actors.limits import SECOND_NS
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.system_requests import (
    DROPPED_PER_REQUEST,
    NO_KEY,
    DiscardDropped,
    DiscardDroppedTimers,
    DiscardParked,
    ListDropped,
    ListDroppedTimers,
    ListParked,
    ParkedRow,
    RetryDropped,
    RetryDroppedTimers,
    RetryParked,
    retry_all_dropped,
)
from ...runtime.client import BlockingClient
from ...runtime.errors import OperatorError
from ..exit_codes import require_whole_list
from ..replicas.find_cluster import find_cluster
from ..replicas.system_client import system_client
from ..terminal.log_lines import time_text
from ..terminal.option_ranges import between
from ..terminal.spellings import Directory

LISTED_MAX = 100


def parked(
    *,
    directory: Directory = None,
    connect: str | None = None,
    retry: str = "",
    discard: str = "",
    dropped: bool = False,
    dropped_timers: bool = False,
    limit: Annotated[int, between(1, 1_000_000)] | None = None,
    json: bool = False,
) -> int:
    """List the timers, effect results and returned posts whose handler failed, oldest first.

    They were rolled back, and block nothing. The next build of the app retries all of them.
    Those whose handler raised `Rejected` are listed as dropped. Only `--retry` runs those again.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    retry
        Retry the item with this id now; `all` retries every item. An item that fails again is
        parked again.
    discard
        Remove the item with this id, or every item with `all`. Its actor never receives it.
    dropped
        With `--retry all` or `--discard all`: act on dropped results (whose handler raised
        `Rejected`) instead of parked items.
    dropped_timers
        Like --dropped, but for dropped timers.
    limit
        The maximum number of items to list. Default: 100, and the exit code is 1 if there are more.
    json
        Print one JSON object.
    """
    if retry and discard:
        raise OperatorError("Give either --retry or --discard.")
    if dropped and dropped_timers:
        raise OperatorError("Give either --dropped or --dropped-timers.")
    id = _parse_id(retry or discard or "all")
    connect = find_cluster(directory, connect).address_list(changes=bool(retry or discard))
    with system_client(connect) as client:
        # An action needs only the totals of the lists.
        rows_max = 1 if retry or discard else (limit or LISTED_MAX)
        rows, total = _list(client, lambda skip: ListParked(skip, rows_max - skip), rows_max)
        dropped_rows, dropped_total = _list(client, ListDropped, rows_max)
        timer_rows, timers_total = _list(client, ListDroppedTimers, rows_max)
        if retry or discard:
            is_all = id is None
            # With `all`, these options select a list of dropped items instead of the parked ones.
            skips_parked = is_all and (dropped or dropped_timers)
            # `count` is how many items were changed. Once a list has had any, the rest are skipped.
            count = 0
            if total and not skips_parked:
                parked_request = RetryParked if retry else DiscardParked
                count = client.ask(NO_KEY, parked_request(id)).count
            if dropped_total and not count and (dropped or not is_all):
                request = RetryDropped if retry else DiscardDropped
                count = _change_dropped(client, request, id, dropped_total)
            if timers_total and not count and (dropped_timers or not is_all):
                request = RetryDroppedTimers if retry else DiscardDroppedTimers
                count = _change_dropped(client, request, id, timers_total)
            if not is_all and not count:
                raise OperatorError(f"Nothing with id {id} is parked: see `leftfold parked`.")
            verb = "retried" if retry else "discarded"
            print(json_module.dumps({verb: count}) if json else f"{verb.capitalize()} {count}.")
            left = 0  # How many items of the selected list of dropped ones were not changed.
            if dropped:
                left = dropped_total - count
            elif dropped_timers:
                left = timers_total - count
            if retry and is_all and left > 0:
                raise OperatorError(f"{left} cannot be delivered: retry one by its id to see why.")
            return 0
    if json:
        listed = {"total": total, "parked": [*map(attrs.asdict, rows)]}
        if dropped_total:
            listed |= {
                "dropped_total": dropped_total,
                "dropped": [*map(attrs.asdict, dropped_rows)],
            }
        if timers_total:
            listed |= {
                "dropped_timers_total": timers_total,
                "dropped_timers": [*map(attrs.asdict, timer_rows)],
            }
        print(json_module.dumps(listed, indent=2))
    else:
        if not rows:
            print("Nothing is parked.")
        _show(rows, total, "parked")
        if dropped_rows:
            print("Dropped, because their handlers raised Rejected:")
            _show(dropped_rows, dropped_total, "dropped")
        if timer_rows:
            print("Timers that were dropped, because their handlers raised Rejected:")
            _show(timer_rows, timers_total, "dropped")
    require_whole_list(is_cut_short=max(total, dropped_total, timers_total) > rows_max, limit=limit)
    return 0


def _change_dropped(
    client: BlockingClient,
    request: type[RetryDropped | RetryDroppedTimers | DiscardDropped | DiscardDroppedTimers],
    id: int | None,
    total: int,
) -> int:
    """Retry or discard one dropped item, or all. Returns the number of items affected."""
    if id is not None:
        return client.ask(NO_KEY, request(id)).count
    if issubclass(request, RetryDropped | RetryDroppedTimers):
        return retry_all_dropped(lambda batch: client.ask(NO_KEY, batch), request, total)
    # A request discards at most DROPPED_PER_REQUEST items, so repeat it until all are gone.
    batches = range(0, total, DROPPED_PER_REQUEST)
    return sum(client.ask(NO_KEY, request(None)).count for _ in batches)


def _parse_id(text: str) -> int | None:
    if text != "all" and not text.isdecimal():
        raise OperatorError(f"{text!r} is not an id: give one from `leftfold parked`, or `all`.")
    return None if text == "all" else int(text)


def _list(
    client: BlockingClient,
    request: Callable[[int], ListParked | ListDropped | ListDroppedTimers],
    limit: int,
) -> tuple[list[ParkedRow], int]:
    """Return the first `limit` rows of a list, and its total length. `request` makes the query for
    a page, given the number of rows to skip."""
    rows: list[ParkedRow] = []
    while True:
        page = client.query(NO_KEY, request(len(rows)))
        rows += page.rows
        if len(rows) >= min(limit, page.total):
            return rows[:limit], page.total


def _show(rows: list[ParkedRow], total: int, kind: str) -> None:
    for row in rows:
        due = f", due {time_text(row.due_ns / SECOND_NS)}" if row.due_ns > 0 else ""
        print(f"{row.id}  {row.kind} {row.message} of {one_line(row.actor)}{due}")
        print(f"    {one_line(row.failure)}")
    if total > len(rows):
        print(f"{total - len(rows)} more are {kind}: see --limit.")
