"""Which web pages may connect.

A browser lets any page open a WebSocket to any server, also to one on the visitor's own machine, and
sends the page's origin with it. Accepted are the pages that this server itself serves, and the
origins that the operator names.

That a page comes from here is not seen from the Host header alone: whoever owns a name can let it
point to this machine, and then both headers hold that name. So this way counts only for numeric
addresses and localhost, which nobody can redirect.
"""

from collections.abc import Collection
from urllib.parse import urlsplit

from ..errors import OperatorError
from ..replica.host_address import host_of, is_numeric

DEFAULT_PORTS = {"http": 80, "https": 443}


def normal_origin(text: str) -> str:
    """An origin as browsers write it: `https://play.example`, or an installed app's
    `capacitor://localhost`. Raises OperatorError."""
    found = urlsplit(text)
    try:
        port = found.port
    except ValueError:
        port = 0
    extra = found.path.strip("/") or found.query or found.fragment or found.username
    if found.scheme in ("", "ws", "wss") or not found.hostname or port == 0 or extra:
        raise OperatorError(
            f"{text!r} is not a valid origin: write scheme, host and port, as in https://play.example or http://10.0.0.1:8080."
        )
    host = f"[{found.hostname}]" if ":" in found.hostname else found.hostname
    shown = "" if port in (None, DEFAULT_PORTS.get(found.scheme)) else f":{port}"
    return f"{found.scheme}://{host}{shown}"


def may_connect(origin: str | None, host: str | None, allowed: Collection[str]) -> bool:
    """Whether a request with these two headers comes from a page that may connect. Programs that
    are not browsers send no origin, and could send any."""
    if origin is None or origin in allowed:
        return True
    scheme, _, place = origin.partition("://")
    return scheme in DEFAULT_PORTS and place == host and _is_fixed(place)


def _is_fixed(place: str) -> bool:
    host = host_of(place)
    return host == "localhost" or is_numeric(host)
