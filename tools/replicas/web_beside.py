"""`leftfold web` as a sidecar of a replica or of a local cluster."""

from collections.abc import Sequence
from typing import Any

from ...runtime.client.credentials import AUTHORITY_VARIABLE, TOKEN_VARIABLE
from ...runtime.replica.config import ReplicaConfig
from .sidecar import OnEvent, Sidecar


def web_sidecar(
    app: str, connect: str, port: int, report: OnEvent | None = None, options: Sequence[str] = ()
) -> Sidecar:
    """A web server, not yet started. `report` gets its events as a replica's notices and warnings."""

    def translate(event: str, fields: dict[str, Any]) -> None:
        if report is None:
            return
        if event == "ready":
            url = fields["url"]
            report("notice", {"sentence": f"For browsers on {url}.", "web": url})
        elif event == "output":
            report("warning", {"sentence": f"The web server: {fields['line']}"})
        elif event == "exited":
            report("warning", {"sentence": f"The web server {fields['reason']}."})

    return Sidecar(["web", app, "--connect", connect, "--port", str(port), *options], translate)


def replica_web_sidecar(config: ReplicaConfig, address: str, port: int, report: OnEvent) -> Sidecar:
    """A web server for the replica that serves at `address`, with that replica's credentials."""
    sidecar = web_sidecar(config.app, address, port, report)
    sidecar.environment = {
        AUTHORITY_VARIABLE: config.tls_authority,
        TOKEN_VARIABLE: config.token_for("gateway"),
    }
    return sidecar
