"""Generates the files of `leftfold deploy` for Docker Compose: the services, the release script,
and the proxy's configuration.
"""

import json
import os
from pathlib import Path

from .files import IMAGE_USER, RELEASE_SCRIPT, Deployment
from .nginx import nginx_files
from .routes import ROUTES_PORT, routes_values, uvicorn_arguments
from .services import WEB

WEB_CERTIFICATE = "web"
"""The name, before .pem and .key, of the links to a replica's own certificate and key. All replicas
share one config file, so it must find each replica's files under the same name.
"""
DOCKER_NETWORKS = ("172.16.0.0/12", "192.168.0.0/16")
"""Docker's default pools. A proxy on the host connects from the gateway of one of their networks."""


def compose_files(deployment: Deployment, folder: Path) -> dict[str, str]:
    """Return the text of each file to write in `folder`, by name. The app is in the current
    directory.
    """
    services = [_replica(deployment, host, folder) for host in deployment.all_hosts]
    if deployment.worker:
        arguments = json.dumps(deployment.worker_arguments)
        stop_s = str(deployment.worker.stop_s)
        services.append(deployment.fill("compose-worker.yaml", arguments=arguments, stop_s=stop_s))
    if deployment.mirror:
        services += [
            deployment.fill("compose-mirror.yaml", number=str(number), host=host)
            for number, host in enumerate(deployment.hosts, 1)
        ]
    volumes = list(deployment.all_hosts)
    if deployment.runs_routes:
        services += [_routes(deployment, host) for host in deployment.hosts]
        volumes.append("routes")
    compose = deployment.fill(
        "compose.yaml",
        user=f"{os.geteuid() or IMAGE_USER}:{os.getegid() or IMAGE_USER}",
        services="".join(services),
        volumes="\n".join(f"  {volume}:" for volume in volumes),
    )
    certificate = f"tls/{WEB_CERTIFICATE}" if deployment.site else ""
    files = deployment.container_files(
        "/backups", certificate, authority="tls/ca.pem", tokens="access/tokens"
    )
    # Without a site, the web servers speak plain HTTP to the operator's own proxy.
    if deployment.site:
        files |= _nginx_files(deployment)
    return files | {"compose.yaml": compose, RELEASE_SCRIPT: deployment.fill("compose-release.sh")}


def _nginx_files(deployment: Deployment) -> dict[str, str]:
    numbers = range(len(deployment.hosts))
    web_servers = [("127.0.0.1", WEB.port + number) for number in numbers]
    routes_servers = [("127.0.0.1", ROUTES_PORT + number) for number in numbers]
    return nginx_files(deployment, web_servers, routes_servers)


def _routes(deployment: Deployment, host: str) -> str:
    number = deployment.hosts.index(host)
    return deployment.fill(
        "compose-routes.yaml",
        number=str(number + 1),
        arguments=json.dumps(uvicorn_arguments(deployment)),
        published_port=str(ROUTES_PORT + number),
        **routes_values(deployment),
    )


def _replica(deployment: Deployment, host: str, folder: Path) -> str:
    number = deployment.all_hosts.index(host)
    options: dict[str, object] = {}
    if number == 0:  # Only the first replica's service builds the image.
        options["build"] = {
            "context": os.path.relpath(".", folder),
            "dockerfile": os.path.relpath(folder / "Containerfile"),
        }
    if host in deployment.spare_hosts:
        options["profiles"] = ["spare"]
    if deployment.services:  # Publish the ports, for a proxy on the same machine.
        options["ports"] = [
            f"127.0.0.1:{service.port + number}:{service.port}" for service in deployment.services
        ]
    lines = "".join(f"    {name}: {json.dumps(value)}\n" for name, value in options.items())
    return deployment.fill("compose-service.yaml", host=host, options=lines)
