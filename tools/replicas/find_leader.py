"""Which replica an operator's request goes to: one that answers, or the leader."""

import json
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from ...runtime.client.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import CONTROL_MEMBERS, CONTROL_STATUS
from ...runtime.replica.host_address import parse_address
from ...runtime.replica.identity import IDENTITY_NAME
from . import local_cluster, status_file
from .admin_client import Address, AdminClient, address_of
from .local_cluster import Layout

LEADER_S = 10.0
POLL_S = 0.1
ANSWER_S = 5.0


def candidates(directory: Path, address: str | None) -> list[Address]:
    """The addresses to try: the given ones, or those of the replicas of the cluster in the
    directory.
    """
    return (
        [*map(parse_address, address.split(","))] if address else Layout.load(directory).addresses
    )


def default_directory() -> Path:
    """That of a local cluster if there is one, or else that of a single replica."""
    places = local_cluster.DEFAULT_DIRECTORY, status_file.DEFAULT_DIRECTORY
    return next((place for place in places if place.exists()), places[-1])


def addresses_in(directory: Path | None, address: str | None) -> list[Address]:
    """As `candidates`, but the directory may also be that of one running replica."""
    directory = directory or default_directory()
    if address is not None or not (directory / IDENTITY_NAME).exists():
        return candidates(directory, address)
    found = address_of(directory)
    if found is None:
        raise OperatorError(
            f"The replica in {directory} does not run: start it, or ask another one with --connect."
        )
    return [found]


def statuses(leader: Address, members: dict[str, Any]) -> dict[int, tuple[Address, dict[str, Any]]]:
    """Address and status of each member that answers, by id. `members` is the leader's list."""
    found: dict[int, tuple[Address, dict[str, Any]]] = {}
    for member in members["members"]:
        with suppress(OperatorError):
            where = leader if member["id"] == members["id"] else parse_address(member["serves"])
            status = ask(where, CONTROL_STATUS)
            if status["id"] == member["id"]:
                found[member["id"]] = where, status
    return found


def ask(
    where: Address, control: int, *, credentials: Credentials | None = None, **body: Any
) -> dict[str, Any]:
    """Send one request and return its answer. Raises OperatorError."""
    with AdminClient(where, ANSWER_S, credentials or Credentials.from_environment()) as client:
        found: dict[str, Any] = json.loads(client.control(control, json.dumps(body).encode()).body)
    return found


def find_leader(
    where: list[Address], credentials: Credentials | None = None
) -> tuple[Address, dict[str, Any]]:
    """The leader's address, and what it says about the members; waits some seconds for an
    election."""
    deadline = time.monotonic() + LEADER_S
    answered = False
    why = ""
    while time.monotonic() < deadline:
        for address in where:
            try:
                found = ask(address, CONTROL_MEMBERS, credentials=credentials)
                answered = True
                if found["leader"] == found["id"]:
                    return address, found
                if found["leader_serves"]:
                    leader = parse_address(found["leader_serves"])
                    led = ask(leader, CONTROL_MEMBERS, credentials=credentials)
                    if led["leader"] == led["id"]:
                        return leader, led
            except OperatorError as error:
                why = str(error)
        time.sleep(POLL_S)
    if not answered:
        raise OperatorError(why)
    raise OperatorError(
        f"No replica leads now: a majority has to run, and to reach each other. {why}".rstrip()
    )
