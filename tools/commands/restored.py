"""`leftfold restored`: what a restored cluster is (actors/machine_state/restores.py)."""

import json as json_module

from ...actors.machine_state.restores import Purpose, Restore
from ...actors.system_messages.effect_requests import ReadRestore, SetPurpose
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.errors import OperatorError
from ...runtime.protocol.restore_point import AWAITS_PURPOSE, IS_COPY
from ..replicas.find_cluster import find_cluster
from ..replicas.system_client import system_client
from ..terminal.spellings import Directory

NOT_RESTORED = (
    "This cluster was not restored, or by a release before 0.12.0, so it runs its effects."
)


def restored(
    purpose: Purpose | None = None,
    /,
    *,
    directory: Directory = None,
    connect: str | None = None,
    promote: bool = False,
    json: bool = False,
) -> None:
    """Say whether a restored cluster replaces its original or is a copy; or show which it is.

    Until you have said that, here or with `leftfold restore --as`, the cluster runs no effect.

    Parameters
    ----------
    purpose
        `replacement`: the original is gone for good, and effects run with their usual idempotency
        keys. `copy`: they get other keys, and only `leftfold work --send-webhooks` sends webhooks.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    promote
        With `replacement`: make a copy production. The effects that it has run are not repeated.
    json
        Print one JSON object.
    """
    if promote and purpose != "replacement":
        raise OperatorError("--promote is an option of `leftfold restored replacement`.")
    connect = find_cluster(directory, connect).address_list(changes=purpose is not None)
    with system_client(connect) as client:
        restore = client.query(NO_KEY, ReadRestore()).restore
        if purpose is not None and restore is not None:
            restore = client.ask(NO_KEY, SetPurpose(purpose, promote)).restore
    if purpose == "copy" and restore is None:
        raise OperatorError(f"{NOT_RESTORED} For a copy, restore a backup of it with --as copy.")
    if json:
        fields = {
            "is_restored": restore is not None,
            "purpose": restore and restore.purpose,
            "is_copy": bool(restore and restore.copy_id),
        }
        print(json_module.dumps(fields))
    else:
        print(_described(restore))


def _described(restore: Restore | None) -> str:
    if restore is None:
        return NOT_RESTORED
    if restore.purpose is None:
        return AWAITS_PURPOSE
    if restore.purpose == "copy":
        return IS_COPY
    if restore.copy_id:
        return f"{IS_COPY} It has replaced a copy; to make it production, add --promote."
    return "This cluster has replaced its original, and runs its effects."
