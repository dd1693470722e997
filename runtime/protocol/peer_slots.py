"""The slots in which consensus and the gateway tell each other about the other replicas.

*Consensus* is the process that runs Raft. The *gateway* is the process that owns the replica's
sockets. A *slot* is one message in a ring, the shared-memory queue between two processes. A *build*
is one version of the app's code.
"""

import json
import struct
from collections.abc import Mapping

from attrs import field, frozen

from ...actors.protocol.rules import NEWEST
from .slot_types import (
    HEADER_BYTES,
    LINK,
    PEERS,
    pack_text,
    with_padding,
)

LINK_DOWN, LINK_UP = range(2)
"""The tags of LINK: whether the gateway has a connection to that replica."""

_LINK = struct.Struct("<IHHQ")


@frozen
class Peers:
    """The members of the cluster, to which the gateway should be connected."""

    build: str
    """The build of the app that this replica was started with. The gateway refuses replicas that
    have another one, unless `any_build` is set or the log keeps the sources of both."""
    any_build: bool = False
    addresses: Mapping[int, str] = field(factory=dict[int, str])
    """Where each member listens for other replicas: host:port. It may include this replica."""
    rules: int = NEWEST
    """The newest cluster version that this replica supports (actors/protocol/rules.py)."""
    has_sources: bool = False
    """Whether the log can keep the sources of this replica's build."""
    last_id: int = 0
    """A replica that is not a member and has this id or a lower one was removed from the cluster.
    It is 0 if unknown."""
    founders: str = ""
    """The initial members as given to this replica, until bootstrap (`founders_text`)."""


def founders_text(founders: Mapping[int, str]) -> str:
    """Format a cluster's initial members as ID=ADDRESS, in order of id."""
    return " ".join(f"{id}={founders[id]}" for id in sorted(founders))


def pack_peers(peers: Peers) -> bytes:
    """Pack the slot in which consensus tells the gateway the members. Each PEERS slot replaces the
    previous one."""
    fields = {
        "build": peers.build,
        "any_build": peers.any_build,
        "rules": peers.rules,
        "has_sources": peers.has_sources,
        "last_id": peers.last_id,
        "founders": peers.founders,
        "addresses": {str(replica): address for replica, address in peers.addresses.items()},
    }
    return pack_text(PEERS, 0, json.dumps(fields))


def unpack_peers(slot: memoryview) -> Peers:
    """Read a PEERS slot."""
    fields = json.loads(bytes(slot[HEADER_BYTES:]))
    addresses = {int(replica): str(address) for replica, address in fields["addresses"].items()}
    return Peers(
        str(fields["build"]),
        bool(fields["any_build"]),
        addresses,
        int(fields["rules"]),
        bool(fields["has_sources"]),
        int(fields["last_id"]),
        str(fields["founders"]),
    )


def pack_link(
    replica: int, serves: str, *, up: bool, offers: str = "", address: str = "", release: str = ""
) -> bytes:
    """Pack the slot in which the gateway tells consensus that the connection to a replica came up
    or went down.

    `serves` is the address at which that replica serves clients, `address` the one at which it
    listens for other replicas, and `offers` and `release` what it reported about its build and
    its leftfold (runtime/gateway/peers/handshake.py).
    """
    text = f"{serves}\n{address}\n{release}\n{offers}".encode()
    tag = LINK_UP if up else LINK_DOWN
    return with_padding(_LINK.pack(_LINK.size + len(text), LINK, tag, replica) + text)


def unpack_link(slot: memoryview) -> tuple[int, str, str, str, str]:
    """Unpack a LINK into (replica, client address, peer address, `offers`, `release`). The slot's
    tag says whether the link is up or down."""
    serves, address, release, offers = bytes(slot[_LINK.size :]).decode().split("\n", 3)
    return _LINK.unpack_from(slot)[3], serves, address, offers, release
