"""`leftfold upgrade`: which build of the app is in force, and what a new one would change.

New code comes into force by itself, once all voters were started with it (runtime/consensus/
upgrades.py). This command shows how far that is, takes the new build back, and puts it in force
again; before anything is rolled out, it compares the new code with what the log says.
"""

import json as json_module
import time
from pathlib import Path
from typing import Annotated, Any

import msgspec
from cyclopts import Parameter

from ...actors.protocol.rules import NEWEST
from ...runtime.errors import OperatorError
from ...runtime.protocol.build_names import Build
from ...runtime.protocol.slots import CONTROL_STATUS, CONTROL_UPGRADE
from ..history.log_reader import open_history
from ..history.upgrade_check import UpgradeCheck, check_upgrade
from ..replicas import local_cluster
from ..replicas.admin_client import Address
from ..replicas.find_leader import addresses_in, ask, default_directory, find_leader, statuses
from ..terminal.console import stdout_console
from ..terminal.option_ranges import between
from ..terminal.spellings import Connect
from .diff import print_fields

UNKNOWN = str(Build())
"""What replicas call a build of which they know no name."""
APPLIED_S = 30.0
POLL_S = 0.1
SHOWN_MAX = 40


def upgrade(
    *,
    directory: Annotated[Path | None, Parameter(name=["--dir", "-d"])] = None,
    address: Connect = None,
    back: bool = False,
    now: bool = False,
    check: str | None = None,
    last: Annotated[int, between(1, 1_000_000_000)] = 100_000,
    json: bool = False,
) -> int:
    """Show which build of the app is active, and which builds the replicas offer.

    Exit code 1: with --check, something breaks or differs.

    Parameters
    ----------
    directory
        The directory of a cluster or of a replica. Default: leftfold-cluster, or leftfold-data.
    address
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    back
        Roll back to the previous build. It stays active until another build is rolled out, or until
        --now.
    now
        After --back: activate the build that all voters offer.
    check
        Replay the last commands of the log with this app, as module:attribute in the current
        directory, and show which answers and states would differ. Nothing is changed.
    last
        With --check: how many recent commands to replay.
    json
        Print one JSON object.
    """
    if back + now + (check is not None) > 1:
        raise OperatorError("Give one of --back, --now and --check.")
    place = directory or default_directory()
    if check is not None:
        found = check_upgrade(open_history(_replica_in(place)), check, Path.cwd(), last)
        if json:
            print(msgspec.json.encode(found.facts()).decode())
        else:
            _print_check(found)
        return 0 if found.passes else 1
    where = addresses_in(place, address)
    leader, members = find_leader(where)
    is_offered = set(_offers(members).values()) == {members["build"]}
    if back or (now and not is_offered):
        members = _switch(where, leader, members, "back" if back else "now")
    facts = _facts(members) | {"need_earlier_build": _need_earlier_build(leader, members)}
    if json:
        print(json_module.dumps(facts))
    else:
        _print(facts)
    return 0


def _replica_in(directory: Path) -> Path:
    """The directory itself if it is a replica's, or that of the cluster's first replica."""
    if not (directory / local_cluster.CLUSTER_NAME).exists():
        return directory
    places = local_cluster.Layout.load(directory).places.values()
    return next((one.directory for one in places if one.directory.exists()), directory)


# The build in force


def _switch(
    where: list[Address], leader: Address, before: dict[str, Any], operation: str
) -> dict[str, Any]:
    """Have another build put in force; return what the leader then says about the members."""
    index = ask(leader, CONTROL_UPGRADE, operation=operation)["index"]
    deadline = time.monotonic() + APPLIED_S
    while ask(leader, CONTROL_STATUS)["applied"] < index:
        if time.monotonic() > deadline:
            raise OperatorError(
                f"Entry {index}, which changes the build, is not applied yet: a majority has to run."
            )
        time.sleep(POLL_S)
    _, members = find_leader(where)
    if members["build"] == before["build"]:
        raise OperatorError(
            f"Build {before['build']} stays in force: the other one cannot take up the state. The replicas' output says "
            "why, and so does `leftfold upgrade --check` with the new code."
        )
    return members


def _offers(members: dict[str, Any]) -> dict[int, str]:
    """The build that each voter offers; empty for one that is away."""
    kinds = ("voter", "leaving")
    voters = [one for one in members["members"] if one["kind"] in kinds]
    return {one["id"]: "" if one["offers"] == UNKNOWN else one["offers"] for one in voters}


def _need_earlier_build(leader: Address, members: dict[str, Any]) -> list[int]:
    """The members whose next start may replay entries of an earlier build: they have no snapshot
    since the upgrade, have not reached it, or do not say."""
    reached = statuses(leader, members)
    free = {
        id
        for id, (_, status) in reached.items()
        if status["build"] == members["build"] and status.get("needs_earlier_build") is False
    }
    return [member["id"] for member in members["members"] if member["id"] not in free]


def _facts(members: dict[str, Any]) -> dict[str, Any]:
    offers = _offers(members)
    return {
        "build": None if members["build"] == UNKNOWN else members["build"],
        "rules": members["rules"],
        "voters": [{"id": id, "offers": build or None} for id, build in offers.items()],
        "next": next_step(members["build"], offers),
    }


def next_step(in_force: str, offers: dict[int, str]) -> str:
    """A sentence that says what has to happen before another build comes into force; `offers` has
    the build that each voter offers, empty for one that is away."""
    new = sorted({build for build in offers.values() if build not in ("", in_force)})
    if not new:
        return "All voters that are here offer the build in force."
    if len(new) > 1:
        return f"The voters offer {len(new)} other builds: start all of them with the same code."
    missing = [id for id, build in offers.items() if build != new[0]]
    if missing:
        are = "replica" if len(missing) == 1 else "replicas"
        ids = " and ".join(filter(None, (", ".join(map(str, missing[:-1])), str(missing[-1]))))
        is_ = "is" if len(missing) == 1 else "are"
        return f"Build {new[0]} comes into force once {are} {ids} {is_} started with it too."
    return (
        f"All voters offer build {new[0]}, which was taken back or could not take up the state (`leftfold upgrade "
        "--check` tells): `leftfold upgrade --now` puts it in force."
    )


def _print(facts: dict[str, Any]) -> None:
    build = facts["build"] or "not named in the log yet"
    print(f"in force  {build}, rules {facts['rules']}")
    for one in facts["voters"]:
        print(f"replica {one['id']} offers {one['offers'] or 'nothing: it is away'}")
    if needing := facts["need_earlier_build"]:
        print(
            "Keep the libraries of the earlier build: no snapshot since the upgrade is known of "
            f"replica{'s' * (len(needing) > 1)} {', '.join(map(str, needing))}."
        )
    else:
        print("No replica needs an earlier build or its libraries to start.")
    print(facts["next"])


# New code


def _print_check(found: UpgradeCheck) -> None:
    console = stdout_console(soft_wrap=True, markup=False)
    console.print(f"in force  {found.in_force or 'unknown'}\nnew       {found.new}")
    for one in sorted(found.findings, key=lambda one: not one.breaks):
        console.print(f"{'error' if one.breaks else 'warning'}: {one.sentence}")
    if found.refused:
        console.print(f"error: {found.refused}")
        return
    if not found.commands:
        console.print("The log holds no command that could be folded again.")
        return
    if not found.is_known:
        console.print(
            "The log does not have the sources of the build in force, so answers and states are not compared: `leftfold diff` "
            "does that, with --path-a and the directory of the old sources."
        )
        return
    if found.rules < NEWEST:
        console.print(
            f"The cluster is at version {found.rules}. The new code is checked under version {NEWEST}, "
            "which takes effect once all voters run this release."
        )
    of = f"Of the last {found.commands:,} commands (entries {found.first} to {found.last})"
    console.print(
        f"{of}, the new code answers {found.answers or 'none'} differently{':' if found.answers else '.'}"
    )
    for difference in found.shown[:SHOWN_MAX]:
        console.print(difference.sentence())
    if found.answers > SHOWN_MAX:
        console.print(f"  and {found.answers - SHOWN_MAX} more.")
    if not found.state.actors:
        console.print("It leaves every actor in the same state.")
        return
    count = found.state.actors
    console.print(f"It leaves {count} actor{'' if count == 1 else 's'} in another state:")
    print_fields(console, found.state.facts(), "was", "would be")
