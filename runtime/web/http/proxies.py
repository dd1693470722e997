"""Finds a client's address behind the proxies that the operator trusts.

Each proxy appends its peer's address to X-Forwarded-For, after whatever the client has put there. So
the header is read from its end, and only for as long as each entry was written by a trusted proxy.
"""

from collections.abc import Iterable
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

from ...errors import OperatorError

CACHED_ADDRESSES_MAX = 4_096
"""The most addresses whose parsed form is cached. Parsing an address takes longer than parsing a
request."""
ENTRY_LENGTH_MAX = 64


class TrustedProxies:
    """The addresses and networks of `--trusted-proxy`."""

    def __init__(self, networks: Iterable[str] = (), option: str = "--trusted-proxy") -> None:
        """Raises OperatorError, which names the option."""
        self._networks = [_network_of(text, option) for text in networks]
        self._look_up = lru_cache(CACHED_ADDRESSES_MAX)(self._classify)

    def includes(self, peer: str) -> bool:
        """Whether a connection from this address comes from a trusted proxy."""
        if not self._networks:
            return False
        _, is_trusted = self._look_up(peer)
        return is_trusted

    def client_of(self, proxy: str, forwarded_for: Iterable[str]) -> str:
        """The client's address, given a trusted peer and its X-Forwarded-For headers. If a proxy has
        added no address, it counts as the client."""
        client = proxy
        for entry in reversed(",".join(forwarded_for).split(",")):
            address, is_trusted = self._look_up(entry.strip()[:ENTRY_LENGTH_MAX])
            client = address or client
            if not is_trusted:
                break
        return client

    def _classify(self, entry: str) -> tuple[str, bool]:
        """Return an entry's address in its usual spelling, or "" if it has none, and whether it is
        trusted."""
        try:
            address = _address_in(entry)
        except ValueError:
            return "", False
        return str(address), any(address in network for network in self._networks)


def _address_in(entry: str) -> IPv4Address | IPv6Address:
    """Parse an entry's address. Some proxies add the port, and a proxy that listens on both
    families writes IPv4 as IPv6."""
    if entry.startswith("["):
        entry, _, _ = entry[1:].partition("]")
    elif entry.count(":") == 1:
        entry, _, _ = entry.partition(":")
    address = ip_address(entry)
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def _network_of(text: str, option: str) -> IPv4Network | IPv6Network:
    try:
        network = ip_network(text, strict=False)
    except ValueError:
        raise OperatorError(
            f"{option} takes an IP address or a network, such as 127.0.0.1 or 10.0.0.0/24, not {text!r}."
        ) from None
    if not network.prefixlen:
        raise OperatorError(
            f"With {option} {text}, any visitor could forge an address: name only your proxies."
        )
    return network
