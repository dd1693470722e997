"""Which replica an operator's request goes to: one that answers, or the leader."""

import json
import time
from contextlib import suppress
from typing import Any

from ...runtime.client.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import CONTROL_MEMBERS, CONTROL_STATUS
from ...runtime.replica.host_address import parse_address
from .admin_client import Address, AdminClient

ELECTION_WAIT_S = 10.0
POLL_S = 0.1
REPLY_TIMEOUT_S = 5.0


def statuses(leader: Address, members: dict[str, Any]) -> dict[int, tuple[Address, dict[str, Any]]]:
    """Address and status of each member that answers, by id. `members` is the leader's list."""
    reached: dict[int, tuple[Address, dict[str, Any]]] = {}
    for member in members["members"]:
        with suppress(OperatorError):
            address = leader if member["id"] == members["id"] else parse_address(member["serves"])
            status = ask(address, CONTROL_STATUS)
            if status["id"] == member["id"]:
                reached[member["id"]] = address, status
    return reached


def ask(
    address: Address, control: int, /, *, credentials: Credentials | None = None, **body: Any
) -> dict[str, Any]:
    """Send one request and return its answer. Raises OperatorError."""
    with AdminClient(
        address, REPLY_TIMEOUT_S, credentials or Credentials.from_environment()
    ) as client:
        reply: dict[str, Any] = json.loads(client.control(control, json.dumps(body).encode()).body)
    return reply


def find_leader(
    addresses: list[Address], credentials: Credentials | None = None
) -> tuple[Address, dict[str, Any]]:
    """Return the leader's address and its member list. Waits a few seconds for an election."""
    deadline = time.monotonic() + ELECTION_WAIT_S
    replies: dict[Address, dict[str, Any]] = {}
    last_error = ""
    while time.monotonic() < deadline:
        for address in addresses:
            try:
                reply = replies[address] = ask(address, CONTROL_MEMBERS, credentials=credentials)
                if reply["leader"] == reply["id"]:
                    return address, reply
                if reply["leader_serves"]:
                    leader = parse_address(reply["leader_serves"])
                    leader_reply = ask(leader, CONTROL_MEMBERS, credentials=credentials)
                    if leader_reply["leader"] == leader_reply["id"]:
                        return leader, leader_reply
            except OperatorError as error:
                last_error = str(error)
        time.sleep(POLL_S)
    if not replies:
        raise OperatorError(last_error)
    raise OperatorError(
        "The cluster has no leader: a majority must be running and able to reach each other. "
        f"{''.join(map(_missing_links, replies.values()))}{last_error}".rstrip()
    )


def _missing_links(reply: dict[str, Any]) -> str:
    """A sentence and a space, if that replica has no link to some member."""
    missing = [f"{one['id']} at {one['address']}" for one in reply["members"] if not one["linked"]]
    if not missing:
        return ""
    return f"Replica {reply['id']} cannot reach replica {' or '.join(missing)}. "


def leader_behind(address: Address) -> Address:
    """The leader of this replica. Unlike `find_leader`, it fails at once if none answers there."""
    reply = ask(address, CONTROL_MEMBERS)
    return address if reply["leader"] == reply["id"] else find_leader([address])[0]
