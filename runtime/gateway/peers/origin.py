"""Prevents a replica restored from a backup from impersonating the backup's original cluster.

That cluster's clients know its members' addresses. If the restored replica started at one of them
while the others still ran, it would accept commands meant for them. So before listening at such an
address it probes the others, and refuses to start if any is up. At any other address it just
starts.
"""

import socket
import ssl

from ...errors import OperatorError
from ...replica.config import ReplicaConfig
from ...replica.host_address import host_and_port, host_of, is_loopback
from ...replica.identity import Identity
from ..tls import PeerContexts
from .handshake import RAFT_LINK, Hello, NotAPeer, read_hello

CONNECT_S = 0.5
ANSWER_S = 5.0
"""The kernel accepts a connection at once, but a busy replica may take much longer to answer."""


def require_origin_ended(
    config: ReplicaConfig, identity: Identity, contexts: PeerContexts | None
) -> None:
    """Raise OperatorError if this restored replica would stand in for a member of the original
    cluster. That is so if it has the address of a member that is missing, while the original
    cluster still runs."""
    hosts = {host_of(config.peer_address), config.host}
    # The original members for which this replica could be taken: those with its address, or on its
    # host. A loopback host does not count, since unrelated clusters often share it.
    replaced = [
        id
        for id, address in identity.origin_members.items()
        if address == config.peer_address
        or (host_of(address) in hosts and not is_loopback(address))
    ]
    if not replaced:
        return
    alive = [
        id
        for id, address in identity.origin_members.items()
        if address != config.peer_address
        and _answers(id, address, config.peer_address, identity, contexts)
    ]
    missing = [id for id in replaced if id not in alive]
    if alive and missing:
        raise OperatorError(
            f"This replica was restored from a backup of cluster {identity.origin[:8]}, which "
            f"still runs at {identity.origin_members[alive[0]]}. This is the address of its "
            f"replica {missing[0]}, so its clients could send their commands here by mistake. "
            "Stop that cluster first, or give this replica another --host and --peer-address. To "
            f"bring replica {missing[0]} back, join that cluster with an empty directory: "
            f"`leftfold join` with --replace {missing[0]}."
        )


def _answers(
    id: int, address: str, own_address: str, identity: Identity, contexts: PeerContexts | None
) -> bool:
    """Return whether a replica of the backup's cluster listens at this address. Such a replica
    refuses this one's greeting, and names its own cluster in the refusal."""
    host, port = host_and_port(address)
    hello = Hello(
        cluster_id=identity.cluster_id,
        source=identity.replica_id,
        target=id,
        instance=1,
        link=RAFT_LINK,
        address=own_address,
        serves="",
        build="",
    )
    received = b""
    try:
        with socket.create_connection((host, port), CONNECT_S) as connection:
            connection.settimeout(ANSWER_S)
            if contexts is not None:
                connection = contexts.dial.wrap_socket(connection, server_hostname=host)
            with connection:
                connection.sendall(hello.encode())
                while read_hello(received) is None and (piece := connection.recv(4096)):
                    received += piece
    except NotAPeer as refusal:
        return f"this one is {identity.origin[:8]}" in str(refusal)
    except OSError, ssl.SSLError, UnicodeError:
        pass
    return False
