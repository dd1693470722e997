"""`leftfold web` as a sidecar of a replica or of a local cluster."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ...runtime.client.credentials import AUTHORITY_VARIABLE, TOKEN_VARIABLE
from ...runtime.replica.config import ReplicaConfig
from ...runtime.replica.settings_file import SettingsFile
from .sidecar import OnEvent, Sidecar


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
    """A web server, not yet started. `report` gets its events as a replica's notices and warnings.

    It reads [web] from the config file itself, including the port if none is given.
    """

    def translate(event: str, fields: dict[str, Any]) -> None:
        if report is None:
            return
        if event == "ready":
            url = fields["url"]
            report("notice", {"sentence": f"For browsers on {url}.", "web": url})
        elif event == "notice":
            report("notice", {"sentence": fields["sentence"]})
        elif event == "output":
            report("warning", {"sentence": f"The web server: {fields['line']}"})
        elif event == "exited":
            report("warning", {"sentence": f"The web server {fields['reason']}."})

    listen = [] if port is None else ["--port", str(port)]
    return Sidecar(["web", app, "--connect", connect, *listen, *options], translate)


def replica_web_sidecar(
    config: ReplicaConfig,
    address: str,
    port: int | None,
    report: OnEvent,
    config_file: Path | None = None,
    caller: str | None = None,
) -> Sidecar:
    """A web server for the replica that serves at `address`, with that replica's credentials."""
    options = [] if config_file is None else ["--config", str(config_file)]
    options += ["--caller", caller] if caller else []
    sidecar = web_sidecar(config.app, address, port, report, options)
    sidecar.environment = {
        AUTHORITY_VARIABLE: config.tls_authority,
        TOKEN_VARIABLE: config.token_for("gateway"),
    }
    return sidecar
