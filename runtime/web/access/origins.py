"""Which web pages may connect.

A browser lets any page open a WebSocket to any server, also to one on the visitor's own machine, and
sends the page's origin with it. This server accepts the pages that it serves itself, and the
origins that the operator names.

The Host header alone does not prove that a page comes from here: a name's owner can point it to
this machine (DNS rebinding), and then both headers hold that name. So matching headers suffice only
for numeric addresses and localhost, which nobody can redirect.
"""

from collections.abc import Collection, Mapping
from functools import lru_cache
from urllib.parse import urlsplit

from ...errors import OperatorError
from ...replica.host_address import host_of, is_numeric

DEFAULT_PORTS = {"http": 80, "https": 443}


def normal_origin(text: str) -> str:
    """An origin as browsers write it: `https://play.example`, or an installed app's
    `capacitor://localhost`. Raises OperatorError."""
    parts = urlsplit(text)
    try:
        port = parts.port
    except ValueError:
        port = 0
    extra = parts.path.strip("/") or parts.query or parts.fragment or parts.username
    if parts.scheme in ("", "ws", "wss") or not parts.hostname or port == 0 or extra:
        raise OperatorError(
            f"{text!r} is not a valid origin: write scheme, host and port, as in https://play.example or http://10.0.0.1:8080."
        )
    host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    suffix = "" if port in (None, DEFAULT_PORTS.get(parts.scheme)) else f":{port}"
    return f"{parts.scheme}://{host}{suffix}"


def may_connect(origin: str | None, host: str | None, allowed: Collection[str]) -> bool:
    """Return whether a request with these two headers comes from a page that may connect.

    A request without an origin is accepted. It comes from a program that is not a browser, and such
    a program could send any origin anyway.
    """
    if origin is None or origin in allowed:
        return True
    scheme, _, authority = origin.partition("://")
    return scheme in DEFAULT_PORTS and authority == host and _is_fixed(authority)


def is_own_host(host: str, allowed: Collection[str]) -> bool:
    """Whether a page that was loaded from this host may connect."""
    return _is_fixed(host) or any(f"{scheme}://{host}" in allowed for scheme in DEFAULT_PORTS)


def is_embedded_by_other_site(headers: Mapping[str, str]) -> bool:
    """Return whether another origin's page is loading this URL, as with <object> or <img>.

    The browser then sends cookies but no origin, and tells that page whether the load has
    succeeded. Following a link is harmless, and does not count.
    """
    is_foreign = headers.get("Sec-Fetch-Site") in ("same-site", "cross-site")
    return is_foreign and headers.get("Sec-Fetch-Dest") != "document"


def proxy_advice(origin: str | None, host: str | None) -> str:
    """A sentence to add to a refusal, if the page's own Host header would have been accepted."""
    if origin is None or not may_connect(origin, origin.partition("://")[2], ()):
        return ""
    return f" Behind a proxy, pass on the page's Host header instead: it arrived as {host!r}."


@lru_cache(maxsize=64)  # Parsing an address is slow, and nearly every request has the same.
def _is_fixed(authority: str) -> bool:
    """Return whether a host is one that DNS cannot redirect: localhost, or a numeric address."""
    host = host_of(authority)
    return host == "localhost" or is_numeric(host)
