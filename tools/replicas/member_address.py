"""Addresses that know which member they should lead to.

A *member* is a replica of a cluster, and it *advertises* the address at which it serves clients. An
operator who works through a tunnel may find an unrelated server at that address. Through a proxy,
one address may lead to another member each time. So AdminClient checks the cluster's id and the
member's id before it sends a request.
"""

from typing import Any, Self

from ...runtime.replica.host_address import parse_address


class MemberAddress(tuple[str, int]):
    """A host and a port, which can be used wherever an address can."""

    cluster_id: bytes
    replica_id: int
    is_given: bool
    """Whether the user gave this address, so that the server there gets the token without first
    proving that it belongs to the cluster.
    """

    @classmethod
    def of(cls, address: tuple[str, int], cluster: str, id: int, *, is_given: bool) -> Self:
        """Return `address`, marked as that of member `id`. `cluster` is the cluster's id in
        hexadecimal.
        """
        member = cls(address)
        member.cluster_id = bytes.fromhex(cluster)
        member.replica_id = id
        member.is_given = is_given
        return member


def advertised(membership: dict[str, Any], id: int) -> MemberAddress:
    """Return where member `id` serves, according to a replica's member list. Raises OperatorError
    if the list has no address for it.
    """
    serves = {member["id"]: member["serves"] for member in membership["members"]}
    if membership["leader_serves"]:  # A leader that removes itself is no longer listed.
        serves[membership["leader"]] = membership["leader_serves"]
    address = parse_address(serves.get(id, ""))
    return MemberAddress.of(address, membership["cluster"], id, is_given=False)


def pinned(address: tuple[str, int], membership: dict[str, Any], id: int) -> MemberAddress:
    """Mark an address at which member `id` has answered, so that further requests reach the same
    member.
    """
    if isinstance(address, MemberAddress):
        return address
    return MemberAddress.of(address, membership["cluster"], id, is_given=True)
