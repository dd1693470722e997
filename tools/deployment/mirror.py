"""The mirrors of a deployment: one beside each replica, if leftfold.toml has a [mirror] section.

A *mirror* keeps PostgreSQL tables equal to the actors' state (tools/mirror/). Each has a unit or a
container of its own, so that it cannot take the replica down when memory runs out. It gets the
secrets of the replica's environment, where the database's password belongs.
"""

from collections.abc import Mapping
from typing import Any

from ...runtime.errors import OperatorError
from ...runtime.streams.address import has_password

CARRIED = ("classes", "omit", "to", "schema")
ENVIRONMENTS = {
    "systemd": "/etc/{name}/environment on each machine",
    "compose": "{to}/certificates/environment",
    "kubernetes": "the secret {name}-environment",
}


def mirror_settings(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of the project's [mirror] that the deployment keeps. Raises
    OperatorError.
    """
    if table and not (table.get("classes") and table.get("to")):
        raise OperatorError("Under [mirror] in leftfold.toml, set both `classes` and `to`.")
    if has_password(table.get("to", "")):
        raise OperatorError(
            "The URL under [mirror] has a password, which would be copied into the deployment's "
            "files. Remove it, and give the mirrors PGPASSWORD."
        )
    return {name: table[name] for name in CARRIED if name in table}


def mirror_advice(platform: str, name: str, to: object) -> str:
    """Say what the operator still has to do for the mirrors."""
    place = ENVIRONMENTS[platform].format(name=name, to=to)
    return (
        f"Check `to` under [mirror], and put PGPASSWORD or the variables that it names in {place}."
    )
