"""Finds out which user is at the other end of a TCP connection on this machine.

A replica without tokens relies on this, since any local user can connect to a loopback port. The
kernel's socket diagnostics name the owner of the client's socket (sock_diag(7)).

Guarantee: a connection is trusted only if a process of the replica's own user, or of root, holds
the other end. Any doubt refuses it.
"""

import os
import socket
from struct import Struct

from ..errors import OperatorError

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
TCP_LISTEN = 10
ALL_STATES = 0xFFFF_FFFF
NO_COOKIE = b"\xff" * 8
REQUEST = Struct("=IHHII BBxxI 2s2s16s16sI8s")
"""`struct nlmsghdr` and `struct inet_diag_req_v2`."""
REPLY = Struct("=4xH10x xB2x 48x 12xII")
"""Of `struct nlmsghdr`, the type. Of `struct inet_diag_msg`, the state, the user and the inode."""
REPLY_BYTES_MAX = 4096


def is_own_user(descriptor: int) -> bool:
    """Whether this process's user, or root, has made the accepted connection."""
    connection = socket.socket(fileno=descriptor)
    try:
        return _user_at_other_end(connection) in (0, os.geteuid())
    except OSError:  # The client has gone, or there is no descriptor left to ask with.
        return False
    finally:
        connection.detach()


def require_diagnostics() -> None:
    """Raise OperatorError if this system does not tell a connection's user."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()),
        listener.accept()[0] as accepted,
    ):
        if not is_own_user(accepted.fileno()):
            raise OperatorError(
                "This system does not say which user has made a connection, so every local user "
                "could read and write: set LEFTFOLD_TOKEN, give --token-file, or pass "
                "--insecure-i-know."
            )


def _user_at_other_end(connection: socket.socket) -> int | None:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_request_for(connection))
        reply = kernel.recv(REPLY_BYTES_MAX, socket.MSG_DONTWAIT)
    if len(reply) < REPLY.size:
        return None
    kind, state, user, inode = REPLY.unpack_from(reply)
    # The kernel falls back on a listener with the client's port. And a socket that its process has
    # closed has no inode, and may seem to be root's.
    is_open_client = kind == SOCK_DIAG_BY_FAMILY and state != TCP_LISTEN and inode != 0
    return user if is_open_client else None


def _request_for(connection: socket.socket) -> bytes:
    """Ask for the socket whose own address is this connection's peer."""
    family = connection.family
    client_host, client_port = connection.getpeername()[:2]
    own_host, own_port = connection.getsockname()[:2]
    header = REQUEST.size, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0
    ports = client_port.to_bytes(2), own_port.to_bytes(2)
    hosts = socket.inet_pton(family, client_host), socket.inet_pton(family, own_host)
    return REQUEST.pack(
        *header, family, socket.IPPROTO_TCP, ALL_STATES, *ports, *hosts, 0, NO_COOKIE
    )
