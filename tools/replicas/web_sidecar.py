"""`leftfold web` as a sidecar of a replica or of a local cluster.

A *sidecar* is a child process that runs another `leftfold` command (sidecar.py). If the web server
exits, hangs or loses its token, it is restarted on the same port.
"""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ...runtime.protocol.client_frames import (
    AUTHORITY_VARIABLE,
    TOKEN_VARIABLE,
)
from ...runtime.protocol.log_line import json_object
from ...runtime.replica.certificate_records import DIRECTORY_VARIABLE
from ...runtime.replica.config import ReplicaConfig
from ...runtime.replica.host_address import address_text, host_of, is_unspecified
from ...runtime.replica.server_socket import local_host
from ...runtime.replica.settings_file import SettingsFile
from .sidecar import OnEvent, Sidecar

RESTART_S = 0.5
NO_PAGES = (
    " It has the API but no pages: serve them with `npm run dev`, or set `static` under [web]."
)
ALL_DOWN = "None of its processes is running."
PORT_SETTINGS = {"--port": "--web, or with `port` under [web]", "--http": "`http` under [web]"}


def with_port_settings(line: str, settings: dict[str, str]) -> str:
    """Correct the advice of a server that cannot listen. The server suggests its own option, but
    the user has started only its parent, so suggest the parent's setting instead.
    """
    for option, setting in settings.items():
        line = line.replace(f"port with {option}.", f"port with {setting} in the config file.")
    return line


def has_web_section() -> bool:
    """Whether the config file asks for a web server."""
    return "web" in SettingsFile.find().tables


def web_sidecar(
    app: str,
    connect: str,
    port: int | None,
    report: OnEvent | None = None,
    options: Sequence[str] = (),
) -> Sidecar:
    """Return a web server that is not yet started. `report` gets its events, translated into a
    replica's notices and warnings.

    It reads [web] from the config file itself, including the port if none is given.
    """

    def arguments(port: int | None) -> list[str]:
        listen = [] if port is None else ["--port", str(port)]
        return ["web", app, "--connect", connect, *listen, *options]

    def translate(event: str, fields: dict[str, Any]) -> None:
        if event == "ready":
            # A restart must use the same port, even if this one was picked as a free port.
            sidecar.arguments = arguments(port=fields["address"][1])
        if report is None:
            return
        if event == "ready":
            url = fields["url"]
            sentence = f"For browsers on {url}." + ("" if fields["has_pages"] else NO_PAGES)
            report("notice", {"sentence": sentence, "web": url})
        elif event == "notice":
            report("notice", {"sentence": fields["sentence"]})
        elif event == "output" and json_object(fields["line"]):
            report("output", {"process": "web", "line": fields["line"]})
        elif event == "output":
            line = with_port_settings(fields["line"], PORT_SETTINGS)
            report("warning", {"sentence": f"The web server: {line}"})
        elif event == "exited":
            report("warning", {"sentence": f"The web server {fields['reason']}. Restarting it."})
        elif event == "down":
            report("warning", {"sentence": f"The web server: {ALL_DOWN}"})
        elif event != "stopped":  # structlog's lines have the key "event" too.
            report("output", {"process": "web", "line": json.dumps({"event": event} | fields)})

    sidecar = Sidecar(arguments(port), translate, restart_s=RESTART_S)
    return sidecar


def replica_web_sidecar(
    config: ReplicaConfig,
    address: tuple[str, int],
    port: int | None,
    report: OnEvent,
    config_file: Path | None = None,
    caller: str | None = None,
    processes: int | None = None,
) -> Sidecar:
    """A web server for the replica that serves at `address`, with that replica's credentials."""
    options = [] if config_file is None else ["--config", str(config_file)]
    options += ["--caller", caller] if caller else []
    options += ["--processes", str(processes)] if processes else []
    sidecar = web_sidecar(config.app, certified_address(config, address), port, report, options)
    sidecar.environment = gateway_environment(config)
    return sidecar


def reporting_environment(directory: Path) -> dict[str, str]:
    """Return the variable that makes a sidecar appear in the status and the metrics of the replica
    in this directory.
    """
    return {DIRECTORY_VARIABLE: str(directory.absolute())}


def gateway_environment(config: ReplicaConfig) -> dict[str, str]:
    """The replica's credentials, for a sidecar that acts on behalf of its users."""
    return {
        AUTHORITY_VARIABLE: config.tls_authority,
        TOKEN_VARIABLE: config.token_for("gateway"),
        **reporting_environment(config.directory),
    }


def renew_gateway_token(sidecar: Sidecar, config: ReplicaConfig) -> None:
    """Restart a sidecar with the replica's best token, if its current token no longer lets it act
    for users.

    A token that still works is kept, since a restart disconnects the sidecar's users.
    """
    secret, best = sidecar.environment.get(TOKEN_VARIABLE), config.token_for("gateway")
    roles = {token.secret: token.role for token in config.all_tokens}
    if secret is None or secret == best:
        return
    if roles.get(secret) not in ("gateway", "operator"):
        sidecar.restart("needs another token", {TOKEN_VARIABLE: best})


def certified_address(config: ReplicaConfig, address: tuple[str, int]) -> str:
    """Return the address at which a sidecar reaches its replica. With TLS, the host must be a name
    that the replica's certificate holds.
    """
    host, port = address
    if config.tls_certificate:
        advertised = host_of(config.peer_address) or "localhost"
        host = advertised if is_unspecified(config.host) else config.host
    return address_text((local_host(host), port))
