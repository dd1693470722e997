"""How uvicorn runs the app's own routes in production, on any platform.

The app's *own routes* are paths of its site, such as /auth/, that an ASGI app of the author's
answers instead of leftfold's web server (tools/replicas/own_routes.py).
"""

from .files import Deployment

ROUTES_PORT = 9000
GRACE_S = 30
STOP_S = GRACE_S + 10
"""How long after SIGTERM the platform kills uvicorn."""
KEEP_ALIVE_S = 650
"""How long uvicorn keeps an idle connection. That must be longer than proxies do, or a proxy could
send a request while uvicorn is closing the connection.
"""


def uvicorn_arguments(deployment: Deployment) -> list[str]:
    """Return uvicorn's arguments. They make it trust the same proxies as the web servers."""
    assert deployment.routes is not None
    arguments = [
        deployment.routes.app,
        "--host=",  # All addresses: for uvicorn, :: would exclude IPv4.
        f"--port={ROUTES_PORT}",
        f"--timeout-keep-alive={KEEP_ALIVE_S}",
        f"--timeout-graceful-shutdown={GRACE_S}",
    ]
    if deployment.web is not None:
        arguments.append(f"--forwarded-allow-ips={','.join(deployment.web.trusted_proxies)}")
    return arguments


def routes_values(deployment: Deployment) -> dict[str, str]:
    """The values that the service's template needs on every platform."""
    connect = ",".join(deployment.addresses)
    return {"connect": connect, "port": str(ROUTES_PORT), "stop_s": str(STOP_S)}
