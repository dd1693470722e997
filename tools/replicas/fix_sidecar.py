"""`leftfold fix` as a sidecar of a replica or of a local cluster.

A *sidecar* is a child process that runs another `leftfold` command (sidecar.py). This one is the
FIX acceptor. It reads [fix] from the config file itself. If it exits or hangs, it is restarted on
the same port.
"""

from pathlib import Path
from typing import Any

from ...runtime.replica.config import ReplicaConfig
from ...runtime.replica.host_address import address_text
from .sidecar import OnEvent, Sidecar
from .web_sidecar import RESTART_S, certified_address, gateway_environment, with_port_settings

PORT_SETTINGS = {"--port": "`port` under [fix]"}


def fix_sidecar(app: str, connect: str, directory: Path, report: OnEvent, *options: str) -> Sidecar:
    """Return an acceptor that is not yet started. `report` gets its events, translated into a
    replica's notices and warnings. The acceptor records its status in the replica's `directory`.
    """
    arguments = ["fix", app, "--connect", connect, "--report-to", str(directory), *options]

    def translate(event: str, fields: dict[str, Any]) -> None:
        if event == "ready":
            host, port = fields["address"]
            # Restart on the same port, even if the system has chosen it.
            sidecar.arguments = [*arguments, "--port", str(port)]
            address = address_text((host, port))
            report("notice", {"sentence": f"For FIX on {address}.", "fix": address})
        elif event == "exited":
            report("warning", {"sentence": f"The FIX acceptor {fields['reason']}. Restarting it."})
        elif event != "stopped":
            level = "warning" if event in ("warning", "output") else "notice"
            line = with_port_settings(fields.get("line", ""), PORT_SETTINGS)
            report(level, {"sentence": f"FIX: {fields.get('sentence') or line}"})

    sidecar = Sidecar(arguments, translate, restart_s=RESTART_S)
    return sidecar


def replica_fix_sidecar(
    config: ReplicaConfig, address: tuple[str, int], report: OnEvent, config_file: Path | None
) -> Sidecar:
    """Return an acceptor for the replica that serves at `address`, with that replica's
    credentials."""
    options = () if config_file is None else ("--config", str(config_file))
    connect = certified_address(config, address)
    sidecar = fix_sidecar(config.app, connect, config.directory, report, *options)
    sidecar.environment = gateway_environment(config)
    return sidecar
