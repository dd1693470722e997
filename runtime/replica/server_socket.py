"""Gives the host `::` one meaning in every server: all addresses of the machine, of both families.

This meaning also holds on a kernel without IPv6, and whatever net.ipv6.bindv6only says, so one
config file suits any network. Such a socket shows an IPv4 peer as ::ffff:a.b.c.d, which `unmapped`
reverses.
"""

import socket
from contextlib import suppress
from typing import Any

ANY_HOST = "::"
BACKLOG = 1024
SO_BINDTOIFINDEX = 62
NO_INTERFACE = 2**31 - 1


def bindable_host(host: str) -> str:
    """Return the host itself, except for `::` on a kernel without IPv6."""
    return "0.0.0.0" if host == ANY_HOST and not socket.has_dualstack_ipv6() else host


def server_socket(host: str, port: int) -> socket.socket:
    """Listen on a `bound_socket`. Raises OSError."""
    listener = bound_socket(host, port)
    try:
        listener.listen(BACKLOG)
    except OSError:
        listener.close()
        raise
    return listener


def bound_socket(host: str, port: int) -> socket.socket:
    """Bind a socket to one address of the host, preferably to a name's IPv4 address. Raises
    OSError."""
    name = bindable_host(host) or None
    found = socket.getaddrinfo(name, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    # Take the first IPv4 address, or else the first address.
    family, *_, address = min(found, key=lambda entry: entry[0] != socket.AF_INET)
    listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        bind(listener, address)
    except OSError:
        listener.close()
        raise
    return listener


def bind(listener: socket.socket, address: tuple[Any, ...]) -> None:
    """Bind a server's socket to an address from `getaddrinfo`. Raises OSError."""
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if address[0] == ANY_HOST:
        listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    listener.bind(address)


def refuse_connections(listener: socket.socket) -> None:
    """Refuse new connections for good, in all processes that share the socket, but keep its backlog.

    Closing it would reset the backlog, whose clients may have sent requests that they cannot repeat.
    Before Linux 5.7, this takes a privilege, and without that it does nothing.
    """
    # Binding to an interface that does not exist makes the socket match no new connection.
    with suppress(OSError):
        listener.setsockopt(socket.SOL_SOCKET, SO_BINDTOIFINDEX, NO_INTERFACE)


def unmapped(host: str) -> str:
    """Return a peer's IP address as a socket of its own family would show it."""
    return host.removeprefix("::ffff:") if "." in host else host


def local_host(host: str) -> str:
    """Return the address at which this machine reaches a server that listens on this host."""
    if host != ANY_HOST:
        return "127.0.0.1" if host == "0.0.0.0" else host
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:  # Many containers have IPv6 sockets, but no IPv6 addresses.
        return "127.0.0.1"
    return "::1"
