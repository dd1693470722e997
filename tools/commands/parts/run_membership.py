"""A member's first start, for `leftfold run` and `leftfold join`: bootstrap a cluster, or join one.

Both write the identity to the replica's directory, and leave the rest to the replica. A directory
with an entry or a vote keeps its identity, so the same settings work for every later start.

`bootstrap_cluster` is for the *initial members*, or founders, of a new cluster, and contacts
nobody. It works out this replica's id, checks it against any identity that is there already, and
writes the identity unless the cluster may rely on the old one.

`join_cluster` asks a running cluster. It checks everything that it can first, then removes the
member that is replaced, if any, has the leader add this replica, and writes the identity last.
"""

import os
import shutil
from pathlib import Path
from typing import Any

import attrs

from ....actors.limits import Limits
from ....runtime.errors import OperatorError
from ....runtime.gateway.listeners import require_addresses
from ....runtime.replica.config import ReplicaConfig
from ....runtime.replica.durable_files import sync_directory, write_new
from ....runtime.replica.host_address import host_and_port
from ....runtime.replica.identity import (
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
from ....runtime.replica.start_options import chosen_election_ms
from .run_past import past_of
lazy from ....runtime.client.transport.credentials import Credentials
lazy from ....runtime.replica.host_address import parse_address
lazy from ...replicas.find_leader import change_members, find_leader
lazy from ...replicas.member_address import advertised
lazy from ..members import wait_settled

REMOVAL_TIMEOUT_S = 60.0


def parse_members(options: tuple[str, ...]) -> dict[int, str]:
    """Parse members written as ID=HOST:PORT. Raises OperatorError."""
    members: dict[int, str] = {}
    for option in options:
        id, _, address = option.partition("=")
        if not id.isdecimal() or not int(id):
            raise OperatorError(
                f"{option!r} is not a valid member: write ID=HOST:PORT, as in 2=10.0.0.2:7800."
            )
        host_and_port(address)
        if members.setdefault(int(id), address) != address:
            raise OperatorError(
                f"Member {id} was given twice: at {members[int(id)]} and at {address}."
            )
    return members


def bootstrap_cluster(
    config: ReplicaConfig, cluster: str, replica: int | None, initial_members: dict[int, str]
) -> None:
    """Bootstrap a replica of a new cluster: write its id and the initial members to its directory.

    Until the cluster has formed, a later start may correct the list.
    """
    directory = config.directory
    try:
        cluster_id = bytes.fromhex(cluster)
    except ValueError:
        cluster_id = b""  # The checks below refuse this, with the fitting advice.
    existing = load_identity(directory) if (directory / IDENTITY_NAME).exists() else None
    if existing is not None and existing.origin and existing.cluster_id != cluster_id:
        raise OperatorError(
            f"{directory} was restored from a backup, and so belongs to a new cluster: omit "
            "--cluster and --member, or remove `cluster` and `member` from the config file. Set "
            "`join` for the other replicas, and start them with empty directories."
        )
    if replica is None and existing is None:
        _require_initial_member(config.peer_address, initial_members)
    if replica is None:
        if existing is not None:
            replica = existing.replica_id
        else:
            # Take the id of the member with this replica's address. If there is none, the check of
            # the options below fails.
            matching = (
                id for id, address in initial_members.items() if address == config.peer_address
            )
            replica = next(matching, 1)
    if existing is not None and (existing.cluster_id, existing.replica_id) != (cluster_id, replica):
        raise OperatorError(
            f"{directory} holds replica {existing.replica_id} of cluster "
            f"{existing.cluster_id.hex()}: name another directory, or omit --cluster and "
            "start the existing replica."
        )
    if is_member(directory):
        return
    if len(cluster_id) != 16 or initial_members.get(replica) != config.peer_address or replica < 1:
        raise OperatorError(
            "A new cluster needs --cluster with 32 hex digits, --replica ID, --peer-address "
            "HOST:PORT and one --member ID=HOST:PORT for each replica, this one among them with "
            "the same address."
        )
    identity = member_identity(
        config.app, replica, cluster_id, initial_members, limits=attrs.asdict(Limits())
    )
    if existing is None:
        require_addresses(config, initial_members.values())
        open_identity(directory, config.app, identity)
    elif existing.founders != initial_members:
        replace_identity(directory, identity)


def _require_initial_member(peer_address: str, initial_members: dict[int, str]) -> None:
    """Raise OperatorError if this replica's address is missing from the initial members."""
    if peer_address and initial_members and peer_address not in initial_members.values():
        raise OperatorError(
            f"{peer_address} is not among the cluster's initial members. To add this replica to "
            "the running cluster, set `join` in the config file, or pass --join, and start it "
            "again. For a new cluster, list it with --member."
        )


def is_member(directory: Path) -> bool:
    """Whether a cluster may rely on this directory: it has joined, or has an entry or a vote."""
    if not (directory / IDENTITY_NAME).exists():
        return False
    return load_identity(directory).joining or past_of(directory).has_term


def join_cluster(
    config: ReplicaConfig,
    seeds: tuple[str, ...],
    replace: int | None,
    *,
    learner: bool = False,
    rejoin: bool = False,
) -> int:
    """Have the leader add this replica, after removing member `replace`. Raises OperatorError.

    `seeds` holds the client addresses of existing members. Returns the leader's election timeout,
    or 0 if it derives its own. With `rejoin`, a member at this replica's address is replaced.
    """
    directory, peer_address = config.directory, config.peer_address
    if not peer_address:
        raise OperatorError("--join needs --peer-address, where the others will find this replica.")
    authority = config.tls_authority or Credentials.from_environment().authority
    credentials = Credentials(authority, config.token_for("operator"))
    leader, membership = find_leader([parse_address(member) for member in seeds], credentials)
    if membership["app"] != config.app:
        raise OperatorError(
            f"That cluster runs {membership['app']}, not {config.app}: name its app, or another "
            "cluster."
        )
    peer_addresses = {member["id"]: member["address"] for member in membership["members"]}
    if not all(peer_addresses.values()):
        raise OperatorError(
            "A member of that cluster does not listen for other replicas: restart it with "
            "--peer-address."
        )
    require_addresses(config, peer_addresses.values())  # Before the cluster relies on this replica.
    require_usable(directory)
    # No member is named for replacement, or the named one is gone already. There may still be a
    # member at this replica's address that has to make way.
    if replace not in peer_addresses:
        replace = _member_without_data(membership["members"], peer_address, rejoin)
    if replace is not None and replace in peer_addresses:
        # The removed member may be the leader, so collect every address at which to find the next.
        addresses = [
            leader,
            *map(parse_address, seeds),
            *(
                advertised(membership, member["id"])
                for member in membership["members"]
                if member["serves"]
            ),
        ]
        removal = change_members(leader, credentials=credentials, operation="remove", id=replace)
        leader, membership = wait_settled(
            addresses, removal["index"], REMOVAL_TIMEOUT_S, credentials
        )
        del peer_addresses[replace]
    addition = change_members(
        leader,
        credentials=credentials,
        operation="add",
        address=peer_address,
        promote=not learner,
    )
    identity = member_identity(
        membership["app"],
        addition["id"],
        bytes.fromhex(membership["cluster"]),
        peer_addresses,
        limits=membership["limits"],
        hash_seed=membership["hash_seed"],
        joining=True,
    )
    if (directory / IDENTITY_NAME).exists():
        # This directory was bootstrapped as an initial member, but has no entry and no vote.
        _remove_journal(directory)
        replace_identity(directory, identity)
    else:
        open_identity(directory, membership["app"], identity)
    return chosen_election_ms(membership)


def _remove_journal(directory: Path) -> None:
    """Remove the empty journal of an initial member that never joined: it names the old id."""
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


def _member_without_data(
    members: list[dict[str, Any]], peer_address: str, rejoin: bool
) -> int | None:
    """Return the id of the member that the new replica replaces, or None if no member has this
    address. That is a member which `leftfold members add` has reserved and which has no data yet.
    With `rejoin`, it is any member at this address, since the operator says that it has lost its
    data. Raises OperatorError for any other member at this address."""
    for member in members:
        if member["address"] != peer_address:
            continue
        if rejoin or (member["kind"] in ("learner", "joining") and not member["match"]):
            return int(member["id"])
        raise OperatorError(
            f"Replica {member['id']} is a member at {peer_address}. If it is permanently lost, "
            f"replace it with --replace {member['id']}."
        )
    return None
