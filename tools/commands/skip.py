"""`leftfold skip`: get a running cluster past a command whose handler never returns.

Every replica is asked whether it has finished the command. If none has, the leader commits a SKIP
entry, and the replicas that have started the command replay without it
(runtime/consensus/admin/skips.py).
"""

import json as json_module
import sys
import time
from contextlib import suppress
from typing import Any

from ...actors.releases.activation import ABORTED
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import CONTROL_SKIP, CONTROL_STATUS
from ..history.log_position import parse_command
from ..replicas.admin_client import Address
from ..replicas.find_cluster import find_cluster
from ..replicas.find_leader import POLL_S, ask, find_leader, statuses
from ..terminal.option_ranges import Seconds
from ..terminal.spellings import Connect, Directory


def skip(
    command: str,
    /,
    *,
    directory: Directory = None,
    address: Connect = None,
    wait_s: Seconds = 120.0,
    json: bool = False,
) -> int:
    """Skip the command that a running cluster is stuck on. This cannot be undone.

    Its client gets `Skipped`. A command that may have been answered is never skipped. Skipping a
    migration aborts its upgrade, and the old build serves until `leftfold upgrade --now`.

    Parameters
    ----------
    command
        The command's position (INDEX.ORDINAL), as `leftfold status` shows it.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    address
        Connect to the replica at this client address (HOST:PORT), instead of finding it
        through its data directory.
    wait_s
        How long to wait while the log is replayed without the skipped command.
    json
        Print one JSON object.
    """
    index, ordinal = parse_command(command)
    addresses = find_cluster(directory, address).addresses(changes=True)
    leader, members = find_leader(addresses)
    reached = statuses(leader, members, addresses)
    for replica, _ in reached.values():
        ask(replica, CONTROL_SKIP, operation="check", index=index, ordinal=ordinal)
    request: dict[str, Any] = {"index": index, "ordinal": ordinal, "checked": [*reached]}
    entry: int = ask(leader, CONTROL_SKIP, operation="skip", **request)["index"]
    if not json:
        print(f"Entry {entry} skips command {index}.{ordinal}; replaying.", file=sys.stderr)
    status = _wait([replica for replica, _ in reached.values()], entry, wait_s)
    is_serving = status is not None
    was_aborted = any(before.get("build_refusal") == ABORTED for _, before in reached.values())
    if json:
        print(
            json_module.dumps({"skipped": [index, ordinal], "entry": entry, "serves": is_serving})
        )
    elif status and status.get("build_refusal") == ABORTED and not was_aborted:
        print(
            f"The upgrade is aborted, and clients are served again, by build {status['build']}. "
            "`leftfold upgrade --now` tries it again."
        )
    elif is_serving:
        print(f"Command {index}.{ordinal} is skipped, and clients are served again.")
    else:
        print(
            f"Command {index}.{ordinal} is skipped, but no client is served yet: see `leftfold "
            "status`."
        )
    return 0 if is_serving else 1


def _wait(replicas: list[Address], entry: int, wait_s: float) -> dict[str, Any] | None:
    """Wait until a leader has applied the SKIP entry, and return its status. Return None after
    `wait_s`."""
    deadline = time.monotonic() + wait_s
    while time.monotonic() < deadline:
        for replica in replicas:
            with suppress(OperatorError):  # The replica is restarting.
                status = ask(replica, CONTROL_STATUS)
                if status["role"] == "leader" and status["applied"] >= entry:
                    return status
        time.sleep(POLL_S)
    return None
