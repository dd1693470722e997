"""`leftfold members`: list the members of a cluster, and change them."""

import json as json_module
import time
from pathlib import Path
from typing import Annotated, Any, Literal

from cyclopts import Parameter
from rich.table import Table

from ...runtime.client.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.protocol.build_names import Build
from ...runtime.protocol.slots import CONTROL_MEMBERS
from ..replicas.admin_client import Address
from ..replicas.find_leader import ask, candidates, find_leader
from ..replicas.local_cluster import DEFAULT_DIRECTORY
from ..terminal.console import stdout_console
from ..terminal.option_ranges import Seconds
from ..terminal.spellings import Connect

POLL_S = 0.1


def members(
    operation: Literal["list", "add", "promote", "remove"] = "list",
    what: str = "",
    /,
    *,
    directory: Annotated[Path, Parameter(name=["--dir", "-d"])] = DEFAULT_DIRECTORY,
    address: Connect = None,
    learner: bool = False,
    wait_s: Seconds = 60.0,
    json: bool = False,
) -> None:
    """List the members, or change them: `add HOST:PORT`, `promote ID`, `remove ID`.

    `add` registers a member that `leftfold join` then starts; `join` alone does both.

    Parameters
    ----------
    operation
        list, add, promote or remove.
    what
        With add: HOST:PORT, where the new member will listen for replicas. Otherwise the member's
        id.
    directory
        The cluster's directory, as passed to `leftfold up`.
    address
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    learner
        With add: the member replicates the log but does not vote until it is promoted.
    wait_s
        How long to wait for the change to complete.
    json
        Print one JSON object.
    """
    if operation == "add" and not what:
        raise OperatorError(
            "`leftfold members add` needs HOST:PORT, where the new member will listen for replicas."
        )
    where = candidates(directory, address)
    leader, found = find_leader(where)
    if operation != "list":
        body: dict[str, Any] = {"operation": operation}
        if operation == "add":
            body |= {"address": what, "promote": not learner}
        elif what.isdecimal():
            body["id"] = int(what)
        else:
            raise OperatorError(
                f"{what!r} is not a replica's id: write a number, as in `leftfold members {operation} 3`."
            )
        begun = ask(leader, CONTROL_MEMBERS, **body)
        leader, found = wait_settled(where, begun["index"], wait_s, joined=operation != "add")
    for one in found["members"]:
        if one["id"] == found["id"]:
            one["serves"] = one["serves"] or f"{leader[0]}:{leader[1]}"
    if json:
        print(json_module.dumps(found))
    else:
        _show(found)
        if operation == "add":
            as_learner = " --learner" if learner else ""
            print(
                f"Start it there: leftfold join {leader[0]}:{leader[1]} --peer-address {what} --dir DIRECTORY{as_learner}"
            )


def wait_settled(
    where: list[Address],
    index: int,
    wait_s: float,
    credentials: Credentials | None = None,
    *,
    joined: bool = True,
) -> tuple[Address, dict[str, Any]]:
    """Wait until the change that began with entry `index` is done; return the leader's address and
    what it then says.

    `joined`: also wait until a member that joins has caught up. Raises OperatorError after
    `wait_s`.
    """
    deadline = time.monotonic() + wait_s
    while True:
        leader, found = find_leader(where, credentials)
        if found["commit"] >= index and (found["settled"] or not joined):
            return leader, found
        if time.monotonic() > deadline:
            raise OperatorError(
                f"The change has begun (entry {index}) but is not done: a new member must run and catch "
                "up first. `leftfold members` shows how far it is."
            )
        time.sleep(POLL_S)


def _show(found: dict[str, Any]) -> None:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for heading in ("replica", "kind", "listens for replicas", "serves clients", "state"):
        table.add_column(heading)
    table.add_column("behind", justify="right")
    table.add_column("")
    for one in found["members"]:
        leads = one["id"] == found["leader"]
        state = "leads" if leads else one["state"] if one["heard"] else "not heard"
        behind = "" if one["match"] is None else f"{found['last'] - one['match']:,}"
        offers = one.get("offers", "")
        same = ("", str(Build()), found.get("build"))
        build = "" if offers in same else f"offers build {offers}"
        row = (str(one["id"]), one["kind"], one["address"], one["serves"], state, behind, build)
        table.add_row(*row)
    console = stdout_console()
    console.print(table)
    settled = "" if found["settled"] else "; a change is under way"
    console.print(f"term {found['term']}, committed {found['commit']:,}{settled}")
