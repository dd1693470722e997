"""`leftfold web`: serve an app to browsers, as a client of its cluster (runtime/web/).

Needs picows, of the extra `web`.
"""

import importlib
import json as json_module
import resource
import sys
import time
from pathlib import Path
from typing import Annotated

from ...runtime.client.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.logic.load_app import load_app, load_function
from ...runtime.replica.host_address import address_text
from ...runtime.web.config import WebConfig, WebLimits
from ...shm import die_with_parent
from ..replicas.replica_tokens import read_tokens
from ..terminal.log_lines import time_text
from ..terminal.option_ranges import Pid, Port, between
from ..terminal.sigterm import run_until_sigterm

CONNECTIONS_MAX = WebLimits().connections_max
RATE_MAX = WebLimits().requests_per_s_max


def web(
    app: str,
    /,
    *,
    connect: str = "127.0.0.1:7700",
    host: str = "127.0.0.1",
    port: Port = 8080,
    http: Port | None = None,
    static: Path | None = None,
    origin: tuple[str, ...] = (),
    token: tuple[str, ...] = (),
    token_file: Path | None = None,
    caller: str = "",
    tls_certificate: str = "",
    tls_key: str = "",
    insecure_i_know: bool = False,
    connections: Annotated[int, between(1, 1_000_000)] = CONNECTIONS_MAX,
    rate: Annotated[int, between(1, 1_000_000)] = RATE_MAX,
    json: bool = False,
    end_with: Pid = None,
) -> int:
    """Serve an app to browsers, until Ctrl-C.

    For a cluster with TLS or tokens, set LEFTFOLD_TLS_AUTHORITY and LEFTFOLD_TOKEN.

    Parameters
    ----------
    app
        The app as module:attribute. What its App(web=[...]) lists may pass, and nothing else.
    connect
        The addresses of the replicas, as host:port, separated by commas.
    host
        The address to listen on for browsers.
    port
        The port to listen on for browsers; 0 picks a free one.
    http
        Also serve plain HTTP on this port: commands, queries and events as JSON.
    static
        Serve the files in this directory too: the app's own pages. Default: the directory `pages`
        beside the app's module, if there is one.
    origin
        Pages from here may connect too, for example https://play.example. Behind a name, its own
        pages need this as well. May be repeated.
    token
        A secret that browsers must send first. Give it twice, old and new, while it is changed.
    token_file
        Read such secrets from this file, one on each line.
    caller
        The function, as module:function, that is given a browser's token and returns who is
        calling, for `context.caller`; or None, and the browser is refused.
    tls_certificate
        PEM file with the certificate for browsers, and its chain. A renewed file is read without a
        restart.
    tls_key
        PEM file with the private key of that certificate.
    insecure_i_know
        Serve other machines without a certificate: anybody in between can read and write.
    connections
        The most browsers at a time.
    rate
        The most requests of one browser in a second; beyond it, the browser has to wait.
    json
        Print the events "ready" and "stopped" as JSON lines on stdout.
    """
    if end_with is not None:
        die_with_parent(end_with)
    try:
        from ...runtime.web.process import WebServer

        if http is not None:
            importlib.import_module("aiohttp")
    except ModuleNotFoundError as error:
        if error.name not in ("picows", "aiohttp"):
            raise
        raise OperatorError(f"{error.name} is not installed: pip install picows aiohttp.") from None
    loaded = load_app(app)
    config = WebConfig(
        app=app,
        connect=connect,
        host=host,
        port=port,
        http_port=http,
        static=static or _pages_beside(app),
        origins=origin,
        tokens=read_tokens(token, token_file)[0] if token or token_file else (),
        caller_of=load_function(caller, "--caller") if caller else None,
        tls_certificate=tls_certificate,
        tls_key=tls_key,
        insecure=insecure_i_know,
        credentials=Credentials.from_environment(),
        limits=WebLimits(
            connections_max=connections, requests_per_s_max=rate, requests_burst_max=2 * rate
        ),
    )
    server = WebServer(config, loaded)
    # Each browser takes a descriptor, and shells and systemd begin with a soft limit of 1,024.
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))

    def report(event: str, message: str, **fields: object) -> None:
        record = {"event": event, "time": time_text(time.time()), **fields}
        print(json_module.dumps(record) if json else message, flush=True)

    def ready(host: str, port: int, http_port: int) -> None:
        url = f"{'https' if tls_certificate else 'http'}://{address_text((host, port))}"
        plain = f", with plain HTTP on port {http_port}" if http_port else ""
        message = f"Ready on {url}, for {connect}{plain}."
        report("ready", message, url=url, address=[host, port], http_port=http_port or None)

    try:
        run_until_sigterm(server.run(ready))
    except KeyboardInterrupt:
        report("stopped", "Stopped.")
    return 0


def _pages_beside(app: str) -> Path | None:
    """The pages that belong to the app's module."""
    module = sys.modules[app.partition(":")[0]]
    found = Path(module.__file__ or "").parent / "pages"
    return found if found.is_dir() else None
