"""Addresses of replicas as text: host:port, or [host]:port for IPv6.

The host is an IP address or a name. A name is looked up at each connection
(runtime/gateway/peers/name_lookup.py), so a machine may get another IP address and keep its name.
"""

import ipaddress
import re
import socket

from ..errors import OperatorError
from .server_socket import unmapped

NAME = re.compile(
    r"(?=.{1,246}$)([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?\.)*(?!\d+\.?$)[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?\.?",
    re.IGNORECASE,
)
"""A host name. Its last label is not numeric, so a mistyped IP address does not match."""


def parse_address(address: str | tuple[str, int]) -> tuple[str, int]:
    """Return the host and the port to connect to. Raises OperatorError."""
    host, port = _split(address if isinstance(address, str) else f"{address[0]}:{address[1]}")
    if not host or not port or "/" in host:
        raise OperatorError(
            f"{address!r} is not a valid address: write host:port, as in 127.0.0.1:7700."
        )
    return host, port


def host_and_port(address: str) -> tuple[str, int]:
    """Parse an address that a replica listens on. Unlike in `parse_address`, the host must be an IP
    address or a DNS name, and the port may be 0."""
    host, port = _split(address)
    if port is None or not (is_numeric(host) or NAME.fullmatch(host)):
        raise OperatorError(
            f"{address!r} is not a valid replica address: write a host and a port, as in 10.0.0.2:7800 or bank-2:7800."
        )
    return host, port


def _split(address: str) -> tuple[str, int | None]:
    """Return the host without brackets, and the port if it is valid."""
    host, _, port = address.strip().rpartition(":")
    is_port = port.isdecimal() and int(port) <= 65535
    return host.removeprefix("[").removesuffix("]"), int(port) if is_port else None


def is_numeric(host: str) -> bool:
    """Return whether this is an IP address rather than a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_unspecified(host: str) -> bool:
    """Return whether this stands for all addresses of the machine, as 0.0.0.0 does."""
    return is_numeric(host) and ipaddress.ip_address(host).is_unspecified


def family_of(host: str) -> socket.AddressFamily:
    """Return the address family of an IP address."""
    return socket.AF_INET6 if ipaddress.ip_address(host).version == 6 else socket.AF_INET


def is_loopback(address: str) -> bool:
    """Return whether only this machine can reach the address. Of names, only localhost counts."""
    host = host_of(address)
    return ipaddress.ip_address(host).is_loopback if is_numeric(host) else host == "localhost"


def address_text(address: tuple[str, int]) -> str:
    """Format an address as host:port, or [host]:port for IPv6."""
    host, port = unmapped(address[0]), address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_of(address: str) -> str:
    """Return the host of host, host:port or [host]:port."""
    if address.startswith("["):
        return address[1:].partition("]")[0]
    # Several colons without brackets are an IPv6 address without a port.
    return address.partition(":")[0] if address.count(":") == 1 else address
