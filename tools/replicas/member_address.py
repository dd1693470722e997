"""Addresses that know which member they should lead to.

Through a tunnel, the address that a member advertises may belong to an unrelated server. Through a
proxy, one address may lead to another member each time. AdminClient checks both before it sends a
request.
"""

from typing import Any, Self

from ...runtime.replica.host_address import parse_address


class MemberAddress(tuple[str, int]):
    """A host and a port, which can be used wherever an address can."""

    cluster_id: bytes
    replica_id: int
    is_given: bool
    """Whether the user gave this address, so that it may be sent a token without a proof."""

    @classmethod
    def of(cls, address: tuple[str, int], cluster: str, id: int, *, is_given: bool) -> Self:
        """The address of this member of the cluster with this id in hexadecimal."""
        member = cls(address)
        member.cluster_id = bytes.fromhex(cluster)
        member.replica_id = id
        member.is_given = is_given
        return member


def advertised(membership: dict[str, Any], id: int) -> MemberAddress:
    """Where a member serves, according to a replica's list. Raises OperatorError if it is not said."""
    serves = {member["id"]: member["serves"] for member in membership["members"]}
    if membership["leader_serves"]:  # A leader that removes itself is no longer listed.
        serves[membership["leader"]] = membership["leader_serves"]
    address = parse_address(serves.get(id, ""))
    return MemberAddress.of(address, membership["cluster"], id, is_given=False)


def pinned(address: tuple[str, int], membership: dict[str, Any], id: int) -> MemberAddress:
    """An address at which this member has answered, for further requests to the same member."""
    if isinstance(address, MemberAddress):
        return address
    return MemberAddress.of(address, membership["cluster"], id, is_given=True)
