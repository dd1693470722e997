"""`leftfold members`: list the members of a cluster, and change them."""

import json as json_module
import time
from collections.abc import Iterator
from typing import Any, Literal

from rich.table import Table

from ...runtime.client.transport.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.protocol.build_names import Build
from ...runtime.replica.host_address import address_text
from ..replicas.admin_client import Address
from ..replicas.find_cluster import find_cluster
from ..replicas.find_leader import change_members, find_leader
from ..replicas.member_releases import add_lags, release_lines
from ..terminal.console import stdout_console
from ..terminal.option_ranges import Seconds
from ..terminal.spellings import Connect, Directory

POLL_S = 0.1
STATES = {"replicate": "follower", "probe": "syncing", "snapshot": "receiving a snapshot"}
"""How the table words the leader's view of a peer."""
MEASUREMENTS = (
    ("round_trip_ms", "round trip", "{value:.1f} ms to replica {id}"),
    ("sync_ms", "sync", "{value:.1f} ms on replica {id}"),
    ("priority", "priority", "{value} for replica {id}"),
)
"""For each line below the table: the key of a member's value, the title, and the value's format."""


def members(
    operation: Literal["list", "add", "promote", "remove"] = "list",
    what: str = "",
    /,
    *,
    directory: Directory = None,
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
        With add: HOST:PORT, where the new member will listen for replicas. With promote or remove:
        the member's id or peer address.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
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
    addresses = find_cluster(directory, address).addresses(changes=operation != "list")
    leader, membership = find_leader(addresses)
    if operation != "list":
        body: dict[str, Any] = {"operation": operation}
        ids = {member["address"]: member["id"] for member in membership["members"]}
        if operation == "add":
            body |= {"address": what, "promote": not learner}
        elif what and what in ids:
            body["id"] = ids[what]
        elif what.isdecimal():
            body["id"] = int(what)
        else:
            raise OperatorError(
                f"{what!r} is not a replica's id or address: write a number, as in `leftfold members "
                f"{operation} 3`."
            )
        change = change_members(leader, **body)
        leader, membership = wait_settled(
            addresses, change["index"], wait_s, joined=operation != "add"
        )
    # "id" is the leader that has answered, and "serves" is a member's address for clients. If the
    # leader names none for itself, use the address at which it was reached.
    for member in membership["members"]:
        if member["id"] == membership["id"]:
            member["serves"] = member["serves"] or address_text(leader)
    add_lags(membership)
    if json:
        print(json_module.dumps(membership))
    else:
        _show(membership)
        if operation == "add":
            as_learner = " --learner" if learner else ""
            print(
                f"Start it there: leftfold join {address_text(leader)} --peer-address {what} "
                f"--dir DIRECTORY{as_learner}"
            )


def wait_settled(
    addresses: list[Address],
    index: int,
    wait_s: float,
    credentials: Credentials | None = None,
    *,
    joined: bool = True,
) -> tuple[Address, dict[str, Any]]:
    """Wait for the change that began at entry `index`; return the leader's address and member list.

    With `joined`, also wait until a joining member has caught up. Raises OperatorError after
    `wait_s`.
    """
    deadline = time.monotonic() + wait_s
    while True:
        leader, membership = find_leader(addresses, credentials)
        if membership["commit"] >= index and (membership["settled"] or not joined):
            return leader, membership
        if time.monotonic() > deadline:
            raise OperatorError(
                f"The change has begun (entry {index}) but is not done: a new member must run and "
                "catch up first. `leftfold members` shows its progress."
            )
        time.sleep(POLL_S)


def _show(membership: dict[str, Any]) -> None:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for heading in ("replica", "kind", "listens for replicas", "serves clients", "state"):
        table.add_column(heading)
    table.add_column("lag", justify="right")
    table.add_column("")
    for member in membership["members"]:
        is_leader = member["id"] == membership["leader"]
        state = STATES.get(member["state"], member["state"]) if member["heard"] else "unreachable"
        if member["heard"] and member.get("snapshot_percent") is not None:
            state = f"{state} ({member['snapshot_percent']}%)"
        lag = "" if member["lag"] is None else f"{member['lag']:,}"
        offers = member.get("offers", "")
        # Name the build that the member started with only if it is known and is not active.
        unremarkable = ("", str(Build()), membership.get("build"))
        build = "" if offers in unremarkable else f"offers build {offers}"
        row = (
            str(member["id"]),
            member["kind"],
            member["address"],
            member["serves"],
            "leader" if is_leader else state,
            lag,
            build,
        )
        table.add_row(*row)
    console = stdout_console()
    console.print(
        table, *_measurements(membership), *release_lines(membership["members"]), sep="\n"
    )
    settled = "" if membership["settled"] else "; a change is under way"
    console.print(f"term {membership['term']}, committed {membership['commit']:,}{settled}")


def _measurements(membership: dict[str, Any]) -> Iterator[str]:
    """A line for each thing that the leader knows about its peers."""
    members = membership["members"]
    if len(members) == 1:
        return
    for key, title, layout in MEASUREMENTS:
        values = [
            layout.format(id=member["id"], value=member[key])
            for member in members
            if member.get(key)
        ]
        if values:
            yield f"{title}: {', '.join(values)}"
