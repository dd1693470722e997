"""`leftfold survivors`: which replica to restore from, after a loss of quorum.

It orders logs as a Raft election does: by the term of the last entry, and then by length. The best
one has every committed entry that any of the others has. Nothing is changed.
"""

import json as json_module
from pathlib import Path

from attrs import asdict, frozen

from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import CONTROL_MEMBERS
from ...runtime.replica.host_address import parse_address
from ..backups.opening import logs_at, open_log
from ..history.fold import check_index
from ..replicas.find_cluster import find_cluster
from ..replicas.find_leader import ask


@frozen(kw_only=True)
class Survivor:
    """Where a replica's log ends."""

    location: str
    """A path, or the address of a running replica."""
    cluster: str
    replica: int
    last_term: int
    last: int
    leader: int | None = None
    """The leader that a running replica knows, or 0. None if its files were read instead."""


def survivors(
    *paths: str, connect: str = "", identity: tuple[Path, ...] = (), json: bool = False
) -> int:
    """After a loss of quorum, compare the remaining replicas, and name the one to restore from.

    Exits with 1 if one of them cannot be read, since that one may have the best log. For a cluster
    with TLS or tokens, set LEFTFOLD_TLS_AUTHORITY and LEFTFOLD_TOKEN.

    Parameters
    ----------
    paths
        The survivors' data directories or backups, or the directory of `leftfold up`. Default,
        without --connect: the project's data directory.
    connect
        Also ask the running survivors at these addresses: HOST:PORT, separated by commas.
    identity
        For encrypted backups: a file with the secret key. May be repeated.
    json
        Print one JSON object.
    """
    if not paths and not connect:
        paths = (str(find_cluster().directory),)
    addresses = connect.split(",") if connect else []
    found: list[Survivor] = []
    unreadable: dict[str, str] = {}
    for location in [log for path in paths for log in logs_at(path)] + addresses:
        try:
            found.append(_ask(location) if location in addresses else _read(location, identity))
        except OperatorError as error:
            unreadable[location] = str(error)
    if not found:
        raise OperatorError(" ".join(["No survivor can be read.", *unreadable.values()]))
    if len({survivor.cluster for survivor in found}) > 1:
        clusters = ", ".join(f"{each.location} of {each.cluster[:8]}" for each in found)
        raise OperatorError(f"These are of different clusters: {clusters}. Name only those of one.")
    best = max(found, key=lambda survivor: (survivor.last_term, survivor.last))
    if json:
        rows = [asdict(survivor) for survivor in found]
        print(
            json_module.dumps({"best": asdict(best), "survivors": rows, "unreadable": unreadable})
        )
    else:
        _show(found, best, unreadable)
    return 1 if unreadable else 0


def _read(path: str, key_files: tuple[Path, ...]) -> Survivor:
    with open_log(path, key_files) as history:
        check_index(history, history.last)
        return Survivor(
            location=path,
            cluster=history.identity.cluster_id.hex(),
            replica=history.identity.replica_id,
            last_term=history.log_index.last_term,
            last=history.last,
        )


def _ask(address: str) -> Survivor:
    reply = ask(parse_address(address), CONTROL_MEMBERS)
    return Survivor(
        location=address,
        cluster=reply["cluster"],
        replica=reply["id"],
        last_term=reply["last_term"],
        last=reply["last"],
        leader=reply["leader"],
    )


def _show(found: list[Survivor], best: Survivor, unreadable: dict[str, str]) -> None:
    print(f"replica{'term':>8}{'last entry':>14}  where")
    for survivor in found:
        print(
            f"{survivor.replica:>7}{survivor.last_term:>8}{survivor.last:>14}  {survivor.location}"
        )
    for location, reason in unreadable.items():
        print(f"{location} was not compared, and may have a better log: {reason}")
    if leader := next((survivor.leader for survivor in found if survivor.leader), None):
        print(
            f"Replica {leader} still leads: check with `leftfold members` that the quorum is lost."
        )
    is_path = best.leader is None  # Otherwise the location is the address of a running replica.
    where = best.location if is_path else f"the data directory at {best.location}"
    print(
        f"Use {where} (replica {best.replica}). Commands after entry {best.last}, if any, are lost."
    )
