"""`leftfold quarantined`: the actors that are out of service, and how an operator brings one back."""

import json as json_module
from contextlib import suppress

import msgspec

from ...actors.machine.requests.typed_keys import unquoted
from ...actors.protocol.failure import Code
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.system_requests import (
    NO_KEY,
    ListQuarantined,
    QuarantinedRow,
    ReleaseActor,
)
from ...runtime.client import BlockingClient
from ...runtime.errors import OperatorError
from ..replicas.find_cluster import find_cluster
from ..replicas.system_client import system_client
from ..terminal.spellings import Directory


def quarantined(
    actor: str | None = None,
    key: str | None = None,
    /,
    *,
    directory: Directory = None,
    connect: str | None = None,
    release: bool = False,
    delete: bool = False,
    force: bool = False,
    json: bool = False,
) -> None:
    """List the quarantined actors, oldest first; put them back into service, or delete them.

    Parameters
    ----------
    actor
        Only the actors of this class.
    key
        Only the actor with this key, written as in this command's output.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    release
        Put the actors back into service, with the state that `leftfold state` shows.
    delete
        Delete the actors with their timers and effects. Their keys can then be used again.
    force
        With --release: include actors whose state differs between replicas (A108).
    json
        Print one JSON object.
    """
    if release and delete:
        raise OperatorError("Give either --release or --delete.")
    if (release or delete) and actor is None:
        raise OperatorError("Name the actor's class, and its key unless you mean all of them.")
    connect = find_cluster(directory, connect).address_list(changes=release or delete)
    with system_client(connect) as client:
        rows = [row for row in _list(client) if actor in (None, row.actor)]
        if key is not None:
            rows = _with_key(rows, key) or _with_key(rows, _as_listed(key))
        if release or delete:
            # Refuse if no actor matches, or if releasing one would leave the replicas different.
            _check(rows, may_differ=delete or force)
            count = sum(_release(client, row, delete) for row in rows)
            verb = "deleted" if delete else "released"
            print(json_module.dumps({verb: count}) if json else f"{verb.capitalize()} {count}.")
            return
    if json:
        fields = [
            {"actor": row.actor, "key": row.key_text, "code": row.code, "reason": row.reason}
            for row in rows
        ]
        print(json_module.dumps({"quarantined": fields}, indent=2))
    elif not rows:
        print("No actor is quarantined." if actor is None else "No such actor is quarantined.")
    else:
        for row in rows:
            print(f"{row.actor} {one_line(row.key_text)}\n    {one_line(row.reason)}")


def _with_key(rows: list[QuarantinedRow], key: str) -> list[QuarantinedRow]:
    return [row for row in rows if row.key_text == key]


def _as_listed(key: str) -> str:
    """Rewrite a key that the user has typed in the form that the list uses: without its quotes, or
    for a tuple, without spaces and needless escapes."""
    if key.startswith("["):
        with suppress(ValueError):
            return msgspec.json.encode(msgspec.json.decode(key)).decode()
    return unquoted(key)


def _list(client: BlockingClient) -> list[QuarantinedRow]:
    rows: list[QuarantinedRow] = []
    while True:
        page = client.query(NO_KEY, ListQuarantined(len(rows)))
        rows += page.rows
        if len(rows) >= page.total:
            return rows


def _check(rows: list[QuarantinedRow], *, may_differ: bool) -> None:
    """Raise OperatorError if there is no actor to act on, or if one's state differs between the
    replicas and `may_differ` is false."""
    if not rows:
        raise OperatorError("No such actor is quarantined: see `leftfold quarantined`.")
    differing = next((row for row in rows if row.code == Code.DIFFERENT_STATES), None)
    if differing is not None and not may_differ:
        raise OperatorError(
            f"Each replica has its own state of {differing.actor} {one_line(differing.key_text)}. "
            "To keep one of these states, take a snapshot of that replica, restore its backup as "
            "a new cluster, and then add --force. To keep none, use --delete."
        )


def _release(client: BlockingClient, row: QuarantinedRow, deletes: bool) -> bool:
    return client.ask(NO_KEY, ReleaseActor(row.actor_type, row.key, row.index, deletes)).changed
