"""Runs the files of `leftfold deploy systemd` on this machine, with nginx in front.

Each host is a loopback address. Only the addresses, ports and paths in the files are changed.
"""

import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

import uvloop
from attrs import frozen

from ....runtime.errors import OperatorError
from ...replicas.child_process import tied_to_parent
from ...replicas.local_cluster import free_ports
from ..rivals.bank_interface import Server, server

LEFTFOLD = [sys.executable, "-P", "-m", "leftfold.tools"]
NAME, SITE = "site", "site.example"
CLIENT_PORT, PEER_PORT, WEB_PORT, HEALTH_PORT = PORTS = "7700", "7800", "8000", "8080"
NGINX = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
NGINX_MAIN = """\
daemon off;
master_process off;
pid nginx.pid;
events {{ worker_connections 10000; }}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    {site}
}}
"""
"""What a distribution's nginx.conf would provide."""


@frozen
class LocalDeployment:
    """The generated files in a project's directory."""

    project: Path
    hosts: tuple[str, ...]
    ports: dict[str, str]
    """The free port that stands for each of PORTS."""

    @classmethod
    def write(cls, project: Path, app: str, machines: int, *options: str) -> LocalDeployment:
        """Generate the files, and a certificate for the site. Raises OperatorError."""
        hosts = tuple(f"127.0.0.{number}" for number in range(1, machines + 1))
        options += tuple(f"--host={host}" for host in hosts)
        _leftfold(project, "deploy", "systemd", app, "--name", NAME, "--to", "deploy", *options)
        _leftfold(project, "certificates", "public", "--name", SITE)
        ports = map(str, free_ports("127.0.0.1", len(PORTS)))
        return cls(project, hosts, dict(zip(PORTS, ports, strict=True)))

    @property
    def certificates(self) -> Path:
        """The folder with the replicas' certificates and the tokens."""
        return self.project / "deploy/certificates"

    def omit_settings(self, prefix: str) -> None:
        """Remove the replicas' settings whose names begin like this."""
        for file in map(self._settings_of, self.hosts):
            lines = file.read_text().splitlines(keepends=True)
            file.write_text("".join(line for line in lines if not line.startswith(prefix)))

    def start_replicas(self, stack: ExitStack, leftfold: Sequence[str] = LEFTFOLD) -> list[Server]:
        """Start the replicas, and return once they and their web servers are ready."""
        for host in self.hosts:
            file = self._settings_of(host)
            changes = self.ports | {'"::"': f'"{host}"', f"/var/lib/{NAME}": str(file.parent)}
            file.write_text(_replaced(file.read_text(), changes))
        replicas = [self.start_replica(stack, host, leftfold) for host in self.hosts]
        for host, replica in zip(self.hosts, replicas, strict=True):
            self.wait_until_ready(replica, host)
        return replicas

    def start_replica(self, stack: ExitStack, host: str, leftfold: Sequence[str]) -> Server:
        """Start the replica on this host, with this `leftfold` command."""
        return self.start(stack, host, [*leftfold, "run", "--config", str(self._settings_of(host))])

    def wait_until_ready(self, replica: Server, host: str) -> None:
        """Wait until the replica is ready. Raises OperatorError if it does not become so."""

        async def probe() -> None:
            self.probe(host, "/readyz")

        uvloop.run(replica.once_ready(probe, OSError))

    def transfer(self, host: str, replica_id: int, leftfold: Sequence[str]) -> None:
        """Ask on this host for another replica to lead. Raises OperatorError."""
        directory = self._settings_of(host).with_name("data")
        _leftfold(
            self.project, "transfer", str(replica_id), f"--dir={directory}", leftfold=leftfold
        )

    def probe(self, host: str, path: str) -> None:
        """Request a health check of the replica on this host. Raises OSError unless it passes."""
        with closing(HTTPConnection(host, int(self.ports[HEALTH_PORT]))) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise ConnectionError(response.read().decode())

    def _settings_of(self, host: str) -> Path:
        return self.project / "deploy" / host / "leftfold.toml"

    def start_nginx(self, stack: ExitStack, web_port: int) -> tuple[Server, str]:
        """Start nginx before the servers at this port of each host. Returns it and its URL."""
        assert NGINX is not None
        [port] = free_ports("127.0.0.1", 1)
        changes = {
            WEB_PORT: str(web_port),
            "listen 443": f"listen 127.0.0.1:{port}",
            f"/etc/ssl/{NAME}.pem": f"{self.project}/public/{SITE}.pem",
            f"/etc/ssl/{NAME}.key": f"{self.project}/public/{SITE}.key",
            f"/etc/ssl/{NAME}-ca.pem": f"{self.certificates}/ca.pem",
        }
        site = _replaced((self.project / "deploy/nginx.conf").read_text(), changes)
        folder = self.project / f"nginx-{port}"
        folder.mkdir()
        (folder / "nginx.conf").write_text(NGINX_MAIN.format(site=site))
        command = [NGINX, "-e", "stderr", "-p", str(folder), "-c", "nginx.conf"]
        nginx = self.start(stack, folder.name, command)
        wait_for_port(nginx, "127.0.0.1", port)
        return nginx, f"https://127.0.0.1:{port}"

    def start(self, stack: ExitStack, name: str, command: list[str]) -> Server:
        """Run a program in the project's directory, until the stack is closed."""
        return stack.enter_context(server(tied_to_parent(command), self.project / f"{name}.log"))


def wait_for_port(running: Server, host: str, port: int) -> None:
    """Wait until the server listens at this address. Raises OperatorError if it never does."""

    async def connect() -> None:
        socket.create_connection((host, port)).close()

    uvloop.run(running.once_ready(connect, OSError))


def _leftfold(project: Path, *arguments: str, leftfold: Sequence[str] = LEFTFOLD) -> None:
    command = [*leftfold, *arguments]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OperatorError(done.stderr)


def _replaced(text: str, changes: Mapping[str, str]) -> str:
    """Apply the replacements to whole words only, since the cluster's id may contain a port's
    digits."""
    words = "|".join(map(re.escape, changes))
    return re.sub(rf"(?<!\w)({words})(?!\w)", lambda word: changes[word[0]], text)
