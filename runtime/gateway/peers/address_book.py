"""The addresses of the cluster's other members.

Consensus supplies the membership from the log. If a member has moved, its own report or the
operator's `hints` locate it until the leader has recorded the new address.
"""

from collections.abc import Mapping

from attrs import define, field

from ...replica.host_address import host_and_port
from .handshake import Hello


@define(eq=False)
class AddressBook:
    """The addresses of all members that this replica knows."""

    own: int
    own_address: str
    hints: dict[int, str] = field(factory=dict[int, str])
    """Further addresses that the operator has given, by id. They are tried in turn with the
    membership's."""
    members: Mapping[int, str] = field(factory=dict[int, str], init=False)
    """The list of members, with this replica."""
    others: dict[int, str] = field(factory=dict[int, str], init=False)
    """The members to link with. A member listed at this replica's own address is left out: it has
    moved or left the cluster."""

    def replace(self, members: Mapping[int, str]) -> None:
        """Adopt a new membership. Raises OperatorError if an address is invalid."""
        for address in members.values():
            host_and_port(address)
        self.members = dict(members)
        self.others = {
            replica: address
            for replica, address in members.items()
            if replica != self.own and address != self.own_address
        }

    def note(self, hello: Hello) -> bool:
        """Remember where a member listens, if that differs from the list of members. Return whether
        it differs."""
        moved = self.members.get(hello.source, hello.address) != hello.address
        if moved:
            self.hints[hello.source] = hello.address
        return moved

    def choose(self, replica: int, attempts: int) -> tuple[str, int]:
        """Return the address to try after `attempts` attempts, and how often it has been tried."""
        candidates = dict.fromkeys((self.others[replica], self.hints.get(replica, "")))
        candidates.pop("", None)
        return [*candidates][attempts % len(candidates)], attempts // len(candidates)
