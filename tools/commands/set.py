"""`leftfold set`: corrects values in one actor, in one logged transaction."""

import json as json_module
import sys
from contextlib import suppress
from typing import Annotated

import attrs
from cyclopts import Parameter

from ...actors.errors import Rejected
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.operator_requests import ChangeRow, Correct, PrepareCorrection
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.client import ClientError
from ...runtime.errors import OperatorError
from ..replicas.find_cluster import find_cluster
from ..replicas.operator_client import OperatorClient, attribution, operator_client
from ..terminal.spellings import Directory


def set(
    actor: str,
    key: str,
    /,
    *assignments: Annotated[str, Parameter(name="PLACE=VALUE")],
    reason: str,
    remove: tuple[str, ...] = (),
    yes: Annotated[bool, Parameter(name=["--yes", "-y"])] = False,
    directory: Directory = None,
    connect: str | None = None,
    json: bool = False,
) -> None:
    """Correct a field of an actor, or a value inside one.

    `leftfold set Account alice cents=500 --reason "refund 4711"` shows the change and asks first.
    It does nothing if the value changes in the meantime. Types, constraints and unique indexes are
    checked as for a command, but no handler runs, so no event is emitted and no other actor is
    adjusted. It needs an operator's token, and `App(corrections=False)` forbids it.

    Parameters
    ----------
    actor
        The actor's class.
    key
        The actor's key. Write a key of type bytes in hexadecimal.
    assignments
        A place, such as `cents`, `items[0].price` or `holds["h1"]`, and its new value. Values are
        JSON as `leftfold state` prints it; a string needs no quotes.
    reason
        Why. The log and the audit file keep it, with your login name.
    remove
        Remove this item of a dict or a list. It may be repeated.
    yes
        Do not ask.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    json
        Print one JSON object.
    """
    if not assignments and not remove:
        raise OperatorError("Name something to change, as in cents=500 or --remove 'holds[h1]'.")
    why = attribution(f"set {actor}", reason)
    connect = find_cluster(directory, connect).address_list(changes=True)
    with operator_client(connect) as client:
        prepared = client.prepare(PrepareCorrection(actor, key, [*assignments], [*remove]))
        if not (json and yes):
            lines = [f"{actor} {key}", *map(_line, prepared.rows)]
            print(*map(one_line, lines), sep="\n", file=sys.stderr if json else sys.stdout)
        if not yes:
            _confirm()
        client.ask(NO_KEY, Correct(why, prepared.changes, prepared.key, prepared.type_id))
        if not remove:  # A removal shifts the items after it.
            _report_replaced(client, PrepareCorrection(actor, key, [*assignments], []))
    changes = [*map(attrs.asdict, prepared.rows)]
    print(json_module.dumps({"actor": actor, "key": key, "changes": changes}) if json else "Set.")


def _report_replaced(client: OperatorClient, request: PrepareCorrection) -> None:
    """Warn of the places that do not hold what was set, which has succeeded in any case."""
    with suppress(ClientError, Rejected):
        for row in client.query(NO_KEY, request).rows:
            # In a whole object, hooks are expected to fill in their fields.
            if row.before != row.after and not (row.after or "").startswith(("{", "[")):
                warning = (
                    f"leftfold: {row.place} is {row.before or 'absent'} now, not {row.after}: a "
                    "hook has recomputed it, or a later command has changed it."
                )
                print(one_line(warning), file=sys.stderr)


def _line(row: ChangeRow) -> str:
    return f"  {row.place}: {row.before or '(absent)'} -> {row.after or '(removed)'}"


def _confirm() -> None:
    sys.stdout.flush()
    print("Make this change? [y/N] ", end="", file=sys.stderr, flush=True)
    answer = sys.stdin.readline()
    if answer.strip().lower() not in ("y", "yes"):
        raise OperatorError("Nothing was changed." + " To confirm, pass --yes." * (not answer))
