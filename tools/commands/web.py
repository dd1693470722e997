"""`leftfold web`: serve an app to browsers, as a client of its cluster (runtime/web/).

Needs aiohttp and httptools, and uses uvloop if it is installed. The extra `web` has them all.

With --processes above 1, this process only supervises: `WebProcesses` runs the same command once
for each server. The hidden options are for that. `listening_fd` and `http_fd` are inherited
sockets, and `like_parent` makes a child take its options from its parent.

The command has these phases:

1. `sidecar_code()` gives the loader of the app and its settings (replicas/sidecar_code.py). It
   records what it loads, so that a child, or a server that is restarted after a crash, runs the
   same code. A child finds its parent's options in those records, and calls `web` again with them.
2. The app is loaded, and the options become a `WebConfig`.
3. This process serves, or supervises the children, until it is stopped.
"""

import contextlib
import json as json_module
import os
import sys
import time
from collections.abc import Coroutine, Iterator
from pathlib import Path
from typing import Annotated, Any

from cyclopts import Parameter

from ...runtime.client.transport.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.metrics.server_metrics import ServerMetrics, web_process_name
from ...runtime.missing_packages import how_to_install
from ...runtime.replica.certificate_records import replica_directory
from ...runtime.replica.host_address import address_text
from ...runtime.replica.reporting import reporting
from ...runtime.web.access.policy import Policy
from ...runtime.web.config import DEFAULT_WEB_PORT, WebConfig, WebLimits
from ...shm import die_with_parent
from ..replicas.find_cluster import find_cluster
from ..replicas.own_routes import CONNECT_VARIABLE
from ..replicas.replica_tokens import find_tokens
from ..replicas.sidecar import with_heartbeat
from ..replicas.sidecar_code import sidecar_code
from ..replicas.web_sidecar import ALL_DOWN
from ..terminal.log_lines import time_text
from ..terminal.option_ranges import DAY_S, Pid, Port, Processes, between
from ..terminal.servers import fastest_loop, raise_file_limit
from ..terminal.sigterm import run_until_sigterm
from ..terminal.spellings import Directory

LIMITS = WebLimits()
"""The default limits."""
Limit = Annotated[int, between(1, 1_000_000)]
Descriptors = Annotated[tuple[Annotated[int, between(3, 1 << 20)], ...], Parameter(show=False)]


def web(
    app: str,
    /,
    *,
    directory: Directory = None,
    connect: str | None = None,
    host: str = "127.0.0.1",
    port: Port = DEFAULT_WEB_PORT,
    http: Port | None = None,
    processes: Processes = 1,
    static: Path | None = None,
    single_page: bool = False,
    prefix: str = "",
    origin: tuple[str, ...] = (),
    trusted_proxy: tuple[str, ...] = (),
    security_headers: bool = False,
    token_file: Path | None = None,
    caller: str = "",
    private_openapi: bool = False,
    recheck_s: Annotated[float, between(0.1, DAY_S)] = 30.0,
    grace_s: Annotated[float, between(0.1, 3_600)] = 10.0,
    silence_s: Annotated[float, between(1, 3_600)] = LIMITS.silence_s_max,
    tls_certificate: str = "",
    tls_key: str = "",
    insecure_i_know: bool = False,
    connections: Limit = LIMITS.connections_max,
    rate: Limit = LIMITS.requests_per_s_max,
    caller_connections: Limit = LIMITS.caller_connections_max,
    caller_live_queries: Limit = LIMITS.caller_live_queries_max,
    caller_keys: Limit = LIMITS.caller_keys_max,
    caller_actors: Limit = LIMITS.caller_actors_per_hour_max,
    user_reserve_percent: Annotated[int, between(0, 99)] = LIMITS.user_reserve_percent,
    config: Path | None = None,
    json: bool = False,
    end_with: Pid = None,
    listening_fd: Descriptors = (),
    http_fd: Descriptors = (),
    like_parent: Annotated[bool, Parameter(show=False)] = False,
    process_number: Annotated[Processes, Parameter(show=False)] = 1,
) -> int:
    """Serve an app to browsers, until Ctrl-C.

    Pages, the WebSocket and the HTTP API share one port. Every option can also be set under [web]
    in leftfold.toml. For a cluster with TLS or tokens, set LEFTFOLD_TLS_AUTHORITY and
    LEFTFOLD_TOKEN.

    Parameters
    ----------
    app
        The app as module:attribute. Browsers can reach only what it exposes to the web.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    host
        The address to listen on for browsers.
    port
        The port to listen on for browsers; 0 picks a free one.
    http
        A second port that serves only the HTTP API, without pages or WebSockets.
    processes
        Run this many web servers on the same ports, and restart any that exits or hangs. Each can
        use one core, and counts its limits separately.
    static
        Serve the app's own pages and files from this directory. Default: the directory `pages`
        next to the app's module, if there is one.
    single_page
        Serve index.html when a browser navigates to a path that has no file, for single-page apps
        with client-side routing.
    prefix
        Also serve everything under this path prefix, such as /shop, for a proxy that does not strip
        it.
    origin
        Allow pages from this origin to connect, for example https://play.example. If browsers reach
        this server by a host name, list the server's own origin too. May be repeated.
    trusted_proxy
        The IP address or network of a proxy that adds each client's address to X-Forwarded-For.
        May be repeated.
    security_headers
        Send headers that require https for a year (HSTS), forbid framing by other sites, and hide
        the referrer from other sites. Also refuse the CBC ciphers of TLS 1.2.
    token_file
        A file of secrets, one per line, of which browsers must send one when they connect. A secret
        with role=read permits no commands. The file is reloaded when it changes.
    caller
        The function, as module:function, that identifies a browser by its token. It returns the
        user's name (which becomes `context.caller`), Guest() to admit a guest, or None to refuse
        access.
    private_openapi
        Serve /openapi.json only to clients that are logged in.
    recheck_s
        With --caller or --token-file: how often to reauthenticate open connections.
    grace_s
        How long a user may be disconnected before their `onLeave` commands run.
    silence_s
        How long a browser may be silent, even when pinged, before it counts as disconnected.
    tls_certificate
        PEM file with the certificate for browsers, and its chain. A renewed file is reloaded
        without a restart.
    tls_key
        PEM file with the private key of that certificate.
    insecure_i_know
        Serve other machines without TLS. Anyone in between can then read or alter the traffic.
    connections
        The maximum number of connected browsers.
    rate
        The maximum requests per second from one caller. Above this rate, a page's requests are
        delayed and HTTP requests get status 429.
    caller_connections
        The maximum number of WebSockets and event streams per caller.
    caller_live_queries
        The maximum number of live queries per caller.
    caller_keys
        The maximum number of idempotency keys per caller per hour.
    caller_actors
        The maximum number of actors that one caller may create in an hour, directly or through
        handlers.
    user_reserve_percent
        Reserve this percentage of each shared limit (such as timers, actors, memory and
        connections) for logged-in users and back ends. Guests are refused when only the reserve is
        left.
    config
        The config file. Default: LEFTFOLD_CONFIG, or leftfold.toml if it exists.
    json
        Print the events "notice", "ready", "down" (no process runs) and "stopped" as JSON lines on stdout.
    """
    # The options, to pass on to children. This comes first, while they are the only local names.
    given_options = {
        name: value for name, value in locals().items() if name not in ("app", "end_with")
    }
    code = sidecar_code()
    if like_parent:
        return web(app, **code.options_from_parent, end_with=end_with)
    connect = find_cluster(directory, connect, config).awaited_address_list()
    if end_with is not None:
        die_with_parent(end_with)
    # Opening the metrics counts a restart. It comes before the app is loaded, so that a start which
    # fails there is counted too.
    report_to = replica_directory() if processes == 1 else None
    metrics = ServerMetrics.reporting_to(report_to, web_process_name(process_number))
    try:
        from ...runtime.web.process import WebServer
        from ..replicas.web_processes import WebProcesses
    except ModuleNotFoundError as error:
        if error.name not in ("aiohttp", "httptools", "multidict"):
            raise
        remedy = how_to_install("aiohttp", "httptools", "uvloop")
        raise OperatorError(f"The web server needs the extra `web`: {remedy}.") from None
    if processes > 1:
        _require_rereadable(token_file)
        code.keep_for_children()
    os.environ[CONNECT_VARIABLE] = connect  # A caller function may ask the cluster.
    loaded_app = code.load_app(app, config)
    # Only the file's tokens are wanted. The server does reload the file. `is_reloaded=False` merely
    # has the warnings about its lines printed here, which for a replica the gateway would do.
    _, tokens, _ = find_tokens(token_file, is_reloaded=False) if token_file else ((), (), "")
    options = WebConfig(
        app=app,
        app_build=code.build_names(loaded_app, app),
        app_directory=code.directory,
        connect=connect,
        host=host,
        port=port,
        listening_fds=listening_fd,
        http_fds=http_fd,
        http_port=http,
        static=static or _default_pages(app),
        single_page=single_page,
        prefix=prefix,
        recheck_s=recheck_s,
        grace_s=grace_s,
        origins=origin,
        trusted_proxies=trusted_proxy,
        security_headers=security_headers,
        file_tokens=tokens,
        # A pipe can be read only once.
        token_file=token_file.absolute() if token_file and token_file.is_file() else None,
        private_openapi=private_openapi,
        caller_of=code.load_function(caller, "--caller") if caller else None,
        tls_certificate=tls_certificate,
        tls_key=tls_key,
        insecure=insecure_i_know,
        credentials=Credentials.from_environment(),
        limits=WebLimits(
            connections_max=connections,
            silence_s_max=silence_s,
            requests_per_s_max=rate,
            requests_burst_max=2 * rate,
            caller_connections_max=caller_connections,
            caller_live_queries_max=caller_live_queries,
            caller_keys_max=caller_keys,
            caller_actors_per_hour_max=caller_actors,
            user_reserve_percent=user_reserve_percent,
        ),
    )
    server = WebServer(options, loaded_app, metrics)
    raise_file_limit()

    def report(event: str, message: str, **fields: object) -> None:
        record = {"event": event, "time": time_text(time.time()), **fields}
        with reporting("A line of output"), contextlib.suppress(OSError):  # Closed or full.
            print(json_module.dumps(record) if json else message, flush=True)

    def ready(host: str, port: int, http_port: int) -> None:
        url = f"{'https' if tls_certificate else 'http'}://{address_text((host, port))}"
        plain = f", with plain HTTP on port {http_port}" if http_port else ""
        message = f"Ready on {url}, for {connect}{plain}."
        for notice, fields in _notices(server.gate.policy, options):
            report("notice", notice, sentence=notice, **fields)
        where = {"url": url, "address": [host, port], "http_port": http_port or None}
        report("ready", message, **where, has_pages=options.static is not None)

    def serve() -> Coroutine[Any, Any, None]:
        if processes == 1:
            return server.run(ready)
        child_options = given_options | {
            "processes": 1,
            "directory": None,
            "connect": connect,
            "json": True,
        }
        children = WebProcesses(processes, options, code, child_options)
        return children.run(ready, down=lambda: report("down", ALL_DOWN))

    try:
        run_until_sigterm(with_heartbeat(serve()), fastest_loop())
    except KeyboardInterrupt:
        report("stopped", "Stopped.")
    if not server.gate.logins.close():
        os._exit(0)  # Python would wait forever for the thread of a caller function that hangs.
    return 0


def _require_rereadable(token_file: Path | None) -> None:
    """Raise OperatorError if the token file is a pipe, which only one process could read."""
    if token_file is not None and token_file.exists() and not token_file.is_file():
        raise OperatorError(
            f"Each of the --processes reads the --token-file, so {token_file} cannot be a pipe: "
            "name a regular file."
        )


def _notices(policy: Policy, config: WebConfig) -> Iterator[tuple[str, dict[str, list[str]]]]:
    """Yield a notice, with its JSON fields, for each option or guard that does not work as the
    operator probably expects."""
    if config.caller_of is None:
        if guarded := policy.closed_to_guests():
            notice = (
                f"Without --caller nobody is logged in, so no page may call {', '.join(guarded)}."
            )
            yield notice, {"guarded": guarded}
        limits = config.limits
        has_changed_caller_limit = (
            limits.caller_connections_max != LIMITS.caller_connections_max
            or limits.caller_keys_max != LIMITS.caller_keys_max
            or limits.caller_actors_per_hour_max != LIMITS.caller_actors_per_hour_max
        )
        if has_changed_caller_limit:
            yield "--caller-connections, --caller-keys and --caller-actors need --caller.", {}
        return
    if config.has_tokens:
        notice = (
            "A page sends only one token, and --caller sees it only if it is one of the shared "
            "tokens. If users have tokens of their own, remove --token-file."
        )
        yield notice, {}


def _default_pages(app: str) -> Path | None:
    """The `pages` directory next to the app's module, if there is one."""
    module = sys.modules[app.partition(":")[0]]
    pages = Path(module.__file__ or "").parent / "pages"
    return pages if pages.is_dir() else None
