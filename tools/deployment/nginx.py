"""The configuration of nginx, in front of the web servers and the app's own routes.

nginx passes a request on to the next server if one is down, but never a POST that it has sent.
nginx reaches the servers over TLS, so a connection that no server has accepted fails in the
handshake, before it carries a request, and even a POST can go to the next server. That includes the
connections that Docker accepts for a container that is still starting.
"""

from collections.abc import Sequence
from math import ceil

from ...runtime.replica.host_address import address_text
from .files import Deployment

NGINX_FILE = "nginx.conf"
READ_S_MIN = 60
"""How long a server may send nothing. Event streams send something more often."""

Addresses = Sequence[tuple[str, int]]


def nginx_files(
    deployment: Deployment, web_servers: Addresses, routes_servers: Addresses
) -> dict[str, str]:
    """The file for a proxy that finds the servers at these addresses; none without web servers."""
    if deployment.web is None:
        return {}
    upstream = locations = ""
    if routes := deployment.routes:
        scheme = "https" if routes.app else "http"
        servers = routes_servers if routes.app else [("127.0.0.1", routes.port)]
        upstream = deployment.fill("nginx-routes-upstream.conf", servers=_server_lines(servers))
        for path in routes.paths:
            locations += deployment.fill("nginx-routes-location.conf", path=path, scheme=scheme)
    # The web server pings a quiet page within this time, so nginx must wait at least as long.
    silence_s = ceil(deployment.web.settings.get("silence-s", 0))
    text = deployment.fill(
        NGINX_FILE,
        site=deployment.site or f"{deployment.name}.example",
        web_servers=_server_lines(web_servers),
        routes_upstream=upstream,
        routes_locations=locations,
        read_s=str(max(READ_S_MIN, silence_s)),
    )
    return {NGINX_FILE: text}


def _server_lines(addresses: Addresses) -> str:
    servers = [f"server {address_text(address)}" for address in addresses]
    if len(servers) == 1:  # nginx never avoids an only server.
        return f"    {servers[0]};"
    lines = [
        "# nginx avoids a server for this long after a failure.",
        *(f"{server} fail_timeout=1s;" for server in servers),
        "# If it is avoiding all of them, as in a quick release, it still tries each.",
        *(f"{server} backup max_fails=0;" for server in servers),
    ]
    return "\n".join(f"    {line}" for line in lines)
