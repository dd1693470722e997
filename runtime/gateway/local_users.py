"""Finds out which user is at the other end of a TCP connection on this machine.

A replica without tokens relies on this, since any local user can connect to a loopback port. The
kernel's socket diagnostics name the owner of the client's socket (sock_diag(7)). A system without
them, such as gVisor, may still list its sockets in /proc, which takes longer to search.

Guarantee: a connection is trusted only if a process of the replica's own user, or of root, holds
the other end. Any doubt refuses it.
"""

import os
import select
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import batched
from pathlib import Path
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
"""The type in `struct nlmsghdr`, and the state, user and inode in `struct inet_diag_msg`."""
REPLY_BYTES_MAX = 4096
SOCKET_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
WORD_BYTES = 4

Endpoint = tuple[IPv4Address | IPv6Address, int]
UserFinder = Callable[[socket.socket], int | None]


def is_own_user(descriptor: int) -> bool:
    """Return whether this process's user, or root, has made the accepted connection."""
    connection = socket.socket(fileno=descriptor)
    try:
        return _user_finder()(connection) in (0, os.geteuid())
    except OSError:  # The client has gone, or there is no descriptor left to ask with.
        return False
    finally:
        connection.detach()


def has_hung_up(connection: socket.socket) -> bool:
    """Return whether the other end has closed the connection, which then has no known user. Peers
    leave such connections behind when they give up on a replica that is slow to start."""
    poller = select.poll()
    poller.register(connection, select.POLLRDHUP)
    return bool(poller.poll(0))


def can_tell_users() -> bool:
    """Return whether this system says which user has made a connection."""
    return _is_working(_user_finder())


def require_known_users() -> None:
    """Raise OperatorError if this system cannot tell which user has made a connection."""
    if not can_tell_users():
        raise OperatorError(
            "This system does not say which user has made a connection, so every local user could "
            "read and write. To accept that, set LEFTFOLD_INSECURE_I_KNOW=true. `leftfold run` can "
            "require a token instead: set LEFTFOLD_TOKEN, or give --token-file."
        )


@cache
def _user_finder() -> UserFinder:
    return _user_by_diagnostics if _is_working(_user_by_diagnostics) else _user_by_tables


def _is_working(find_user: UserFinder) -> bool:
    """Return whether `find_user` names this process's user for a connection to itself."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()),
        listener.accept()[0] as accepted,
    ):
        try:
            return find_user(accepted) == os.geteuid()
        except OSError:
            return False


def _user_by_tables(connection: socket.socket) -> int | None:
    """Look up the user of a connection in the kernel's socket tables. A socket of either family may
    be at the other end."""
    client = _endpoint(*connection.getpeername()[:2])
    own = _endpoint(*connection.getsockname()[:2])
    # The tables print ports in hexadecimal. Searching for this text saves parsing most lines.
    _, port = client
    client_port = f":{port:04X}"
    for table in SOCKET_TABLES:
        with suppress(FileNotFoundError), table.open() as lines:
            for line in lines:
                if client_port not in line:
                    continue
                _, local, remote, _, _, _, _, user, _, inode, *_ = line.split()
                is_client = (_listed_endpoint(local), _listed_endpoint(remote)) == (client, own)
                # A socket that its process has closed has no inode, and its user is not reliable.
                if is_client and inode != "0":
                    return int(user)
    return None


def _endpoint(host: str | bytes, port: int) -> Endpoint:
    """Return a comparable endpoint: an IPv4 address that is written as IPv6 becomes IPv4."""
    address = ip_address(host)
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return mapped or address, port


def _listed_endpoint(text: str) -> Endpoint:
    """Parse an endpoint from the kernel's tables, which print an address as 32-bit words in the
    machine's byte order."""
    host, port = text.split(":")
    words = batched(bytes.fromhex(host), WORD_BYTES, strict=True)
    packed = b"".join(int.from_bytes(word).to_bytes(WORD_BYTES, sys.byteorder) for word in words)
    return _endpoint(packed, int(port, 16))


def _user_by_diagnostics(connection: socket.socket) -> int | None:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_request_for(connection))
        reply = kernel.recv(REPLY_BYTES_MAX, socket.MSG_DONTWAIT)
    if len(reply) < REPLY.size:
        return None
    kind, state, user, inode = REPLY.unpack_from(reply)
    # Two kinds of reply must not be trusted. If the kernel finds no connected socket, it reports a
    # listener with the client's port instead. And a socket that its process has closed has no
    # inode, and may seem to be root's.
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
