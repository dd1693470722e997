"""The files for Compose: the services, and the script that restarts the replicas in turn."""

import json
import os
from pathlib import Path

from .files import IMAGE_USER, RELEASE_SCRIPT, Deployment


def compose_files(deployment: Deployment, folder: Path) -> dict[str, str]:
    """The text of each file in this folder, for an application in the current directory."""
    services = [_replica(deployment, host, folder) for host in deployment.all_hosts]
    if deployment.worker:
        arguments = json.dumps(deployment.worker_arguments)
        stop_s = str(deployment.worker.stop_s)
        services.append(deployment.fill("compose-worker.yaml", arguments=arguments, stop_s=stop_s))
    compose = deployment.fill(
        "compose.yaml",
        user=f"{os.geteuid() or IMAGE_USER}:{os.getegid() or IMAGE_USER}",
        services="".join(services),
        volumes="\n".join(f"  {host}:" for host in deployment.all_hosts),
    )
    files = deployment.container_files("/backups", authority="tls/ca.pem", tokens="access/tokens")
    return files | {"compose.yaml": compose, RELEASE_SCRIPT: deployment.fill("compose-release.sh")}


def _replica(deployment: Deployment, host: str, folder: Path) -> str:
    number = deployment.all_hosts.index(host)
    options: dict[str, object] = {}
    if number == 0:
        options["build"] = {
            "context": os.path.relpath(".", folder),
            "dockerfile": os.path.relpath(folder / "Containerfile"),
        }
    if host in deployment.spare_hosts:
        options["profiles"] = ["spare"]
    if deployment.services:  # For a proxy on the same machine.
        options["ports"] = [
            f"127.0.0.1:{service.port + number}:{service.port}" for service in deployment.services
        ]
    lines = "".join(f"    {name}: {json.dumps(value)}\n" for name, value in options.items())
    return deployment.fill("compose-service.yaml", host=host, options=lines)
