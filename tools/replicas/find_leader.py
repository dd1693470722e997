"""Finds the replica to which an operator's request goes: any that answers, or the leader.

A *member list* is a replica's whole reply to CONTROL_MEMBERS. Its "id" is the replying replica, and
its "members" lists the cluster. "serves" and "leader_serves" hold the addresses at which a member
and the leader serve clients, and are empty if those are unknown. A *pinned* address remembers which
member is expected there (member_address.py).
"""

import json
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from attrs import define, field

from ...raft.membership import TEMPORARY_REFUSALS
from ...runtime.client.transport.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import CONTROL_MEMBERS, CONTROL_STATUS
from .admin_client import Address, AdminClient
from .member_address import advertised, pinned
from .token_refusals import BadToken, OtherUser, TokenRefusals

ELECTION_WAIT_S = 10.0
CHANGE_WAIT_S = 10.0
POLL_S = 0.1
REPLY_TIMEOUT_S = 5.0


def statuses(
    leader: Address, members: dict[str, Any], given: Sequence[Address] = ()
) -> dict[int, tuple[Address, dict[str, Any]]]:
    """Return the address and the status of each member that answers, by id. `members` is the
    leader's member list, and `given` has the addresses that the operator has named."""
    reached: dict[int, tuple[Address, dict[str, Any]]] = {}
    for member in members["members"]:
        ways = [leader] if member["id"] == members["id"] else _ways_to(member, members, given)
        for address in ways:
            with suppress(OperatorError):
                status = ask(address, CONTROL_STATUS)
                if status["id"] == member["id"]:
                    reached[member["id"]] = address, status
                    break
    return reached


def _ways_to(
    member: dict[str, Any], members: dict[str, Any], given: Sequence[Address]
) -> list[Address]:
    """Return the addresses at which to try a member: its own, and then the given ones, which may be
    tunnels or proxies. If the operator has given the member's own address, that object is used
    alone, since it may be marked as given by the user."""
    if not member["serves"]:
        return []
    own = advertised(members, member["id"])
    for address in given:
        if address == own:  # Addresses are equal whether or not they are marked as given.
            return [address]
    return [own, *(pinned(address, members, member["id"]) for address in given)]


def ask(
    address: Address, control: int, /, *, credentials: Credentials | None = None, **body: Any
) -> dict[str, Any]:
    """Send one request and return its answer. Raises OperatorError."""
    with AdminClient(
        address, REPLY_TIMEOUT_S, credentials or Credentials.from_environment()
    ) as client:
        reply: dict[str, Any] = json.loads(client.control(control, json.dumps(body).encode()).body)
    return reply


def change_members(
    leader: Address, /, *, credentials: Credentials | None = None, **change: Any
) -> dict[str, Any]:
    """Begin a change of membership. Raft takes one at a time, so this waits a few seconds for an
    earlier one, as when replicas join together. Raises OperatorError."""
    deadline = time.monotonic() + CHANGE_WAIT_S
    while True:
        try:
            return ask(leader, CONTROL_MEMBERS, credentials=credentials, **change)
        except OperatorError as error:
            if str(error) not in TEMPORARY_REFUSALS or time.monotonic() >= deadline:
                raise
        time.sleep(POLL_S)


def find_leader(
    addresses: list[Address], credentials: Credentials | None = None
) -> tuple[Address, dict[str, Any]]:
    """Return the leader's address and its member list. Waits a few seconds for an election, or for
    a proxy to choose the leader."""
    deadline = time.monotonic() + ELECTION_WAIT_S
    search = _Search(credentials or Credentials.from_environment())
    while time.monotonic() < deadline:
        if found := search.ask_each(addresses):
            return found
        time.sleep(POLL_S)
    raise OperatorError(search.failure())


@define
class _Search:
    """What the replicas have said about their leader so far."""

    credentials: Credentials
    refusals: TokenRefusals = field(factory=TokenRefusals)
    replies: dict[Address, dict[str, Any]] = field(factory=dict[Address, dict[str, Any]])
    """The member list of each replica that has answered its latest request."""
    last_error: str = ""
    silent: set[Address] = field(factory=set[Address])
    """The addresses that have timed out, as advertised ones do behind a firewall."""

    def ask_each(self, addresses: list[Address]) -> tuple[Address, dict[str, Any]] | None:
        """Ask these replicas, and then the leaders that they name, until one is the leader.

        A named leader is asked next if it is among the given addresses, and last otherwise, unless
        it has timed out before. Only the given replicas are trusted to name a leader, so the search
        ends.
        """
        waiting = list(addresses)
        while waiting:
            address = waiting.pop(0)
            reply = self._members_at(address, addresses)
            if reply is None:
                continue
            if reply["leader"] == reply["id"]:
                return pinned(address, reply, reply["id"]), reply
            if not reply["leader_serves"] or address not in addresses:
                continue
            leader = advertised(reply, reply["leader"])
            if leader in waiting:
                queued_leader = waiting.pop(waiting.index(leader))
                waiting.insert(0, queued_leader)
            elif leader not in addresses and leader not in self.silent:
                waiting.append(leader)
        return None

    def _members_at(self, address: Address, given: list[Address]) -> dict[str, Any] | None:
        """Return a replica's member list, or note why it gave none and return None."""
        began_s = time.monotonic()
        try:
            self.replies[address] = ask(address, CONTROL_MEMBERS, credentials=self.credentials)
        except OtherUser:
            raise
        except OperatorError as error:
            if isinstance(error, BadToken):
                self.refusals.note(address, given, self.credentials.token, time.monotonic())
            self.last_error = str(error)
            self.replies.pop(address, None)
            if time.monotonic() - began_s >= REPLY_TIMEOUT_S:
                self.silent.add(address)
        return self.replies.get(address)

    def failure(self) -> str:
        """Explain why no leader was found. A leader that is only unreachable from here is reported
        as such, since an operator who believed the majority lost might take drastic steps to
        recover."""
        if not self.replies:
            return self.last_error
        for reply in self.replies.values():
            if reply["leader"] and reply["leader_serves"]:
                return (
                    f"Replica {reply['id']} follows replica {reply['leader']}, which cannot be "
                    f"reached from here at {reply['leader_serves']}. Through a tunnel or a proxy, "
                    f"give --connect an address that leads to that replica. {self.last_error}"
                ).rstrip()
        for reply in self.replies.values():
            if explanation := damaged_batch(reply, self.credentials):
                return explanation
        return (
            "The cluster has no leader: a majority must be running and able to reach each other. "
            f"{''.join(map(_missing_links, self.replies.values()))}{self.last_error}".rstrip()
        )


def damaged_batch(membership: dict[str, Any], credentials: Credentials | None = None) -> str:
    """Say which members a cluster without a leader waits for because a batch of log entries is
    damaged, or return "". Only the replica with that batch knows, so its peers are asked too."""
    if membership["leader"]:
        return ""
    if explanation := membership["damaged_batch"]:
        return explanation
    for member in membership["members"]:
        if member["serves"] and member["id"] != membership["id"]:
            with suppress(OperatorError):
                address = advertised(membership, member["id"])
                reply = ask(address, CONTROL_MEMBERS, credentials=credentials)
                if explanation := reply["damaged_batch"]:
                    return explanation
    return ""


def _missing_links(reply: dict[str, Any]) -> str:
    """Name the members that the replying replica cannot reach, in a sentence with a trailing space.
    Returns "" if it reaches all."""
    missing = [f"{one['id']} at {one['address']}" for one in reply["members"] if not one["linked"]]
    if not missing:
        return ""
    return f"Replica {reply['id']} cannot reach replica {' or '.join(missing)}. "


def leader_behind(address: Address) -> Address:
    """Return the address of the leader of the replica at `address`. Unlike `find_leader`, this
    fails at once if no replica answers there."""
    reply = ask(address, CONTROL_MEMBERS)
    if reply["leader"] == reply["id"]:
        return pinned(address, reply, reply["id"])
    return find_leader([address])[0]
