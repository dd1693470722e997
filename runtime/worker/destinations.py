"""The addresses to which a webhook may connect: public ones, and any that the operator allows. No
I/O.

A customer may have chosen the URL, and a name can resolve to anything. So each HTTP client first
looks up the host, then has this module filter the addresses, and connects only to one that remains
(plain_http.py, fast_http.py). A proxy does its own lookup, so a host is sent to one unless the
worker can tell that it may lead to a private address.
"""

import socket
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

from ..errors import OperatorError
from ..replica.host_address import NAME

WITH_IPV4_INSIDE = (ip_network("::ffff:0:0/96"), ip_network("64:ff9b::/96"))
"""The IPv4-mapped and NAT64 networks. Their addresses lead to the IPv4 address in their last 32
bits."""
ALSO_PRIVATE = (
    ip_network("168.63.129.16/32"),  # Azure's services for a virtual machine
    ip_network("192.0.0.0/24"),  # protocol assignments
    ip_network("2002::/16"),  # 6to4
    ip_network("fec0::/10"),  # site-local
)
"""Further private networks, which at least some releases of Python call global."""
PRIVATE_DOMAINS = (".internal", ".local", ".localdomain", ".home.arpa")


class PrivateAddressError(Exception):
    """A webhook's host has no address that may be used.

    The attempt is retried, so the operator has time to allow the host. This is not an OSError,
    since the HTTP libraries would reword that.
    """


class Destinations:
    """The destinations that are allowed: all public addresses, and the host names, addresses and
    networks of `--webhook-allow`."""

    def __init__(self, allowed: Iterable[str] = ()) -> None:
        """Parse the values of `--webhook-allow`. Raises OperatorError if one is invalid."""
        self._names: set[str] = set()
        self._networks: list[IPv4Network | IPv6Network] = []
        for text in allowed:
            if NAME.fullmatch(text):
                self._names.add(text.lower())
            else:
                self._networks.append(_network_of(text))

    def among(self, host: str, addresses: list[str]) -> list[str]:
        """Return the host's addresses that may be used, or raise PrivateAddressError if none
        may."""
        if self.allows_name(host):
            return addresses
        if usable := [text for text in addresses if self._includes(text)]:
            return usable
        raise _refusal(host)

    def allows_name(self, host: str) -> bool:
        """Whether the host is allowed, whatever its addresses are."""
        return host.lower() in self._names

    def check_for_proxy(self, host: str, addresses: list[str]) -> None:
        """Raise PrivateAddressError unless all of the host's addresses are allowed, since the proxy
        may choose any of them.

        `addresses` is empty if the worker cannot look the host up, as in many networks with a
        proxy. The host's name then decides.
        """
        name = host.lower().rstrip(".")
        is_private_name = "." not in name or name.endswith(PRIVATE_DOMAINS)
        if (is_private_name and not addresses) or not all(map(self._includes, addresses)):
            raise _refusal(host)

    def _includes(self, text: str) -> bool:
        address = ip_address(text)
        if _is_in(address, WITH_IPV4_INSIDE):
            address = IPv4Address(address.packed[-4:])
        return _is_public(address) or _is_in(address, self._networks)


def evident_address(host: str) -> str | None:
    """The address of a host that needs no lookup: `localhost`, or a number in any notation."""
    name = host.lower().rstrip(".")
    if name.rpartition(".")[2] == "localhost":
        return "127.0.0.1"
    with suppress(ValueError):
        return str(ip_address(name))
    with suppress(OSError):
        return socket.inet_ntoa(socket.inet_aton(name))  # Such as 2130706433 and 0x7f.1
    return None


def _refusal(host: str) -> PrivateAddressError:
    """Return the error for a host that is not public. The app may show this to the customer, so it
    names no address of the host."""
    return PrivateAddressError(
        f"{host} is not on the public internet. If it is a receiver of yours, start the worker "
        f"with --webhook-allow {host}"
    )


def _is_public(address: IPv4Address | IPv6Address) -> bool:
    if address.is_multicast or address.is_reserved or _is_in(address, ALSO_PRIVATE):
        return False
    return address.is_global


def _is_in(
    address: IPv4Address | IPv6Address, networks: Iterable[IPv4Network | IPv6Network]
) -> bool:
    return any(address in network for network in networks)


def _network_of(text: str) -> IPv4Network | IPv6Network:
    try:
        return ip_network(text)
    except ValueError:
        raise OperatorError(
            "--webhook-allow takes a host name, an IP address or a network, such as "
            f"billing.internal or 10.0.5.0/24, not {text!r}."
        ) from None
