"""The first start of a member, for `leftfold run` and `leftfold join`: it founds a cluster, or joins one.

Both write the identity to the replica's directory, and leave the rest to the replica. A directory with
an entry or a vote keeps its identity, so the same settings serve for every later start.
"""

import os
import shutil
from pathlib import Path
from typing import Any

import attrs

from ...actors.limits import Limits
from ...runtime.errors import OperatorError
from ...runtime.gateway.listeners import require_addresses
from ...runtime.protocol.slots import CONTROL_MEMBERS
from ...runtime.replica.config import ReplicaConfig
from ...runtime.replica.durable_files import sync_directory, write_new
from ...runtime.replica.host_address import host_and_port
from ...runtime.replica.identity import (
    BEGUN_NAME,
    FRESH_NAME,
    IDENTITY_NAME,
    load_identity,
    lock_directory,
    member_identity,
    open_identity,
    replace_identity,
    require_usable,
)

REMOVED_S = 60.0


def parse_members(given: tuple[str, ...]) -> dict[int, str]:
    """The members that were given as ID=HOST:PORT. Raises OperatorError."""
    members: dict[int, str] = {}
    for one in given:
        id, _, where = one.partition("=")
        if not id.isdecimal() or not int(id):
            raise OperatorError(f"{one!r} is no member: write ID=HOST:PORT, as in 2=10.0.0.2:7800.")
        host_and_port(where)
        if members.setdefault(int(id), where) != where:
            raise OperatorError(
                f"Member {id} was given twice: at {members[int(id)]} and at {where}."
            )
    return members


def found_cluster(
    config: ReplicaConfig, cluster: str, replica: int | None, founders: dict[int, str]
) -> None:
    """The first start of a replica of a new cluster: write its id and the other founders to its
    directory. While the cluster has not begun, a further start may correct the list.
    """
    directory = config.directory
    try:
        cluster_id = bytes.fromhex(cluster)
    except ValueError:
        cluster_id = b""
    found = load_identity(directory) if (directory / IDENTITY_NAME).exists() else None
    if replica is None:
        here = (id for id, address in founders.items() if address == config.peer_address)
        replica = next(here, 1) if found is None else found.replica_id
    if found is not None and (found.cluster_id, found.replica_id) != (cluster_id, replica):
        raise OperatorError(
            f"{directory} holds replica {found.replica_id} of cluster {found.cluster_id.hex()}: name another directory, or "
            "leave out --cluster and start what is there."
        )
    if is_member(directory):
        return
    if len(cluster_id) != 16 or founders.get(replica) != config.peer_address or replica < 1:
        raise OperatorError(
            "A new cluster needs --cluster with 32 hex digits, --replica ID, --peer-address HOST:PORT and one --member "
            "ID=HOST:PORT for each replica, this one among them with the same address."
        )
    fresh = member_identity(
        config.app, replica, cluster_id, founders, limits=attrs.asdict(Limits())
    )
    if found is None:
        require_addresses(config, founders.values())
        open_identity(directory, config.app, fresh)
    elif found.founders != founders:
        replace_identity(directory, fresh)


def _is_empty(directory: Path) -> bool:
    """Whether a replica has neither an entry nor a vote: its cluster has not begun, and the list of
    founders may still be corrected."""
    from ..history.log_reader import open_history

    if (directory / FRESH_NAME).exists():
        return True
    log = open_history(directory).log_index
    return not log.last and not log.term


def is_member(directory: Path) -> bool:
    """Whether a cluster may count on this directory: it was added to one, or has an entry or a vote."""
    if not (directory / IDENTITY_NAME).exists():
        return False
    return load_identity(directory).joining or not _is_empty(directory)


def join_cluster(
    config: ReplicaConfig, through: tuple[str, ...], replace: int | None, *, learner: bool = False
) -> None:
    """Have the leader add this replica, after removing member `replace`. `through` are addresses at
    which members serve clients. Raises OperatorError."""
    # A client, which other starts do not need.
    from ...runtime.client.credentials import Credentials
    from ...runtime.replica.host_address import parse_address
    from ..replicas.find_leader import ask, find_leader
    from .members import wait_settled

    directory, peer_address = config.directory, config.peer_address
    if not peer_address:
        raise OperatorError("--join needs --peer-address, where the others will find this replica.")
    authority = config.tls_authority or Credentials.from_environment().authority
    credentials = Credentials(authority, config.token_for("operator"))
    leader, found = find_leader([parse_address(one) for one in through], credentials)
    if found["app"] != config.app:
        raise OperatorError(
            f"That cluster runs {found['app']}, not {config.app}: name its app, or another cluster."
        )
    others = {one["id"]: one["address"] for one in found["members"]}
    if not all(others.values()):
        raise OperatorError(
            "A member of that cluster does not listen for other replicas: start it again with --peer-address."
        )
    require_addresses(config, others.values())  # Before the cluster counts on it.
    require_usable(directory)
    if replace not in others:
        replace = _member_without_data(found["members"], peer_address)
    if replace is not None and replace in others:
        where = [
            leader,
            *(parse_address(one["serves"]) for one in found["members"] if one["serves"]),
        ]
        gone = ask(leader, CONTROL_MEMBERS, credentials=credentials, operation="remove", id=replace)
        leader, found = wait_settled(where, gone["index"], REMOVED_S, credentials)
        del others[replace]
    begun = ask(
        leader,
        CONTROL_MEMBERS,
        credentials=credentials,
        operation="add",
        address=peer_address,
        promote=not learner,
    )
    identity = member_identity(
        found["app"],
        begun["id"],
        bytes.fromhex(found["cluster"]),
        others,
        limits=found["limits"],
        hash_seed=found["hash_seed"],
        joining=True,
    )
    if (directory / IDENTITY_NAME).exists():
        _forget_journal(directory)
        replace_identity(directory, identity)
    else:
        open_identity(directory, found["app"], identity)


def _forget_journal(directory: Path) -> None:
    """Remove the empty journal of a founder whose cluster never took it: it names the old id."""
    lock = lock_directory(directory)
    try:
        write_new(directory / FRESH_NAME, b"This replica has not begun its journal yet.\n")
        (directory / BEGUN_NAME).unlink(missing_ok=True)
        if (directory / "journal").exists():
            shutil.rmtree(directory / "journal")
        sync_directory(directory)
    except OSError as error:
        raise OperatorError(
            f"Cannot use {directory}: {error.strerror}. Name an empty directory."
        ) from None
    finally:
        os.close(lock)


def _member_without_data(members: list[dict[str, Any]], peer_address: str) -> int | None:
    """The id of a member that `leftfold members add` made for this address and that has no data
    yet: the new replica takes its place.
    """
    for one in members:
        if one["address"] != peer_address:
            continue
        if one["kind"] in ("learner", "joining") and not one["match"]:
            return int(one["id"])
        raise OperatorError(
            f"Replica {one['id']} is a member at {peer_address}. If it is gone for good, replace it with --replace {one['id']}."
        )
    return None
