"""`leftfold effects`: list the effects that have no result yet; retry or abandon one."""

import json as json_module
from typing import Annotated

import attrs

from ...actors.limits import SECOND_NS
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.system_requests import (
    NO_KEY,
    EffectRow,
    GiveUpEffect,
    ListEffects,
    RetryEffect,
)
from ...runtime.client import BlockingClient
from ...runtime.errors import OperatorError
from ..replicas.find_cluster import find_cluster
from ..replicas.system_client import system_client
from ..terminal.log_lines import time_text
from ..terminal.option_ranges import between
from ..terminal.spellings import Directory

WAITS_FOR = {
    "ready": "a worker",
    "running": "its result",
    "paused": "its next attempt",
    "finished": "its actor, which is quarantined or has failed to take the result (`leftfold parked`)",
}


def effects(
    *,
    directory: Directory = None,
    connect: str | None = None,
    retry: str = "",
    give_up: str = "",
    limit: Annotated[int, between(1, 1_000_000)] = 100,
    json: bool = False,
) -> int:
    """List the effects that have no result yet, oldest first.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    retry
        Retry the effect with this key now.
    give_up
        Stop retrying the effect with this key. Its actor receives GaveUp as the result.
    limit
        The maximum number to list.
    json
        Print one JSON object.
    """
    if retry and give_up:
        raise OperatorError("Give either --retry or --give-up.")
    connect = find_cluster(directory, connect).address_list(changes=bool(retry or give_up))
    with system_client(connect) as client:
        if key := retry or give_up:
            if not client.ask(NO_KEY, RetryEffect(key) if retry else GiveUpEffect(key)).changed:
                raise OperatorError(
                    f"No effect {key} is waiting for a result: see `leftfold effects`."
                )
            outcome = "will be retried by the next free worker" if retry else "will not be retried"
            print(json_module.dumps({"key": key}) if json else f"Effect {key} {outcome}.")
            return 0
        rows, total = _list(client, limit)
    if json:
        print(json_module.dumps({"total": total, "effects": [*map(attrs.asdict, rows)]}, indent=2))
    elif not rows:
        print("No effects are pending.")
    else:
        _show(rows)
        if total > len(rows):
            print(f"{total - len(rows)} more are pending: see --limit.")
    return 0


def _list(client: BlockingClient, limit: int) -> tuple[list[EffectRow], int]:
    rows: list[EffectRow] = []
    while True:
        page = client.query(NO_KEY, ListEffects(len(rows), limit - len(rows)))
        rows += page.rows
        if len(rows) >= min(limit, page.total):
            return rows[:limit], page.total


def _show(rows: list[EffectRow]) -> None:
    """Print plain lines: a table in a narrow terminal would truncate the key that people copy."""
    for row in rows:
        since = time_text(row.started_ns / SECOND_NS)
        print(f"{row.key}  {row.effect} of {one_line(row.actor)}")
        print(f"    since {since}, attempts: {row.attempts}, waits for {WAITS_FOR[row.phase]}")
        if row.last_error:
            print(f"    last error: {one_line(row.last_error)}")
