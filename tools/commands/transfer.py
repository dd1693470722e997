"""`leftfold transfer`: transfer a cluster's leadership to another replica."""

import time
from typing import Annotated, Any

from ...runtime.protocol.slots import CONTROL_TRANSFER
from ..replicas.admin_client import Address
from ..replicas.find_cluster import find_cluster
from ..replicas.find_leader import ELECTION_WAIT_S, POLL_S, ask, find_leader
from ..terminal.option_ranges import REPLICA_ID_MAX, between
from ..terminal.spellings import Connect, Directory

LINK_WAIT_S = 2.0
"""How long to wait if the leader has no connection to the target. The wait is short, since such a
target is down, unless it has only just started."""


def transfer(
    to: Annotated[int, between(0, REPLICA_ID_MAX)] = 0,
    /,
    *,
    directory: Directory = None,
    address: Connect = None,
) -> int:
    """Transfer leadership to another replica; by default, to the best placed one that is up to date.

    Parameters
    ----------
    to
        The new leader's id; 0 picks the best candidate. That replica leads for ten minutes, even
        if the cluster would prefer another. Restarting the former leader ends this period early.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    address
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    """
    addresses = find_cluster(directory, address).addresses(changes=True)
    leader, before = find_leader(addresses)
    reply = ask(leader, CONTROL_TRANSFER, to=to)
    after = _outcome(addresses, reply["to"], reply["term"])
    if after["leader"] == before["leader"]:
        print(f"Replica {reply['to']} did not take over; replica {before['leader']} still leads.")
        return 1
    print(f"Replica {after['leader']} leads, in term {after['term']}.")
    return 0


def _outcome(addresses: list[Address], target: int, term: int) -> dict[str, Any]:
    """Wait until the transfer that began in `term` has succeeded or failed. Return the leader's
    description of the cluster then, which has the keys "leader", "term" and "members".

    The old leader keeps leading until the target has caught up and stored its vote.
    """
    began_s = time.monotonic()
    while True:
        _, listed = find_leader(addresses)
        is_linked = any(member["id"] == target and member["linked"] for member in listed["members"])
        wait_s = ELECTION_WAIT_S if is_linked else LINK_WAIT_S
        if listed["term"] > term or time.monotonic() - began_s > wait_s:
            return listed
        time.sleep(POLL_S)
