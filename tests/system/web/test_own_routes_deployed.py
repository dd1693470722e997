"""The project of docs/guides/own-routes.md works with the files that `leftfold deploy` writes for it:
TLS, tokens, the service's unit and nginx. Only their addresses and paths are changed."""

import os
import re
import shlex
import ssl
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest
from documentation.routes_guide import OWN_PAGE, SECRET, Visitor, deliver, save_project
from processes.replica import DEADLINE_S, wait_until
from services.nginx import localized, nginx

from leftfold.tools.replicas.local_cluster import free_ports

HOST = "127.0.0.1"
PORTS = "443", "7700", "7800", "8000", "8080", "9000"


class Machine(ExitStack):
    """It has the replica, the service and the proxy. The project is the working directory."""

    def __init__(self):
        super().__init__()
        self.ports = dict(zip(PORTS, free_ports(HOST, len(PORTS)), strict=True))
        self.etc = Path("deploy", HOST).absolute()

    def read(self, path):
        text = Path("deploy", path).read_text()
        return re.sub(rf"\b({'|'.join(PORTS)})\b", lambda port: str(self.ports[port[0]]), text)

    def start(self, command, variables):
        process = self.enter_context(subprocess.Popen(command, env=os.environ | variables))
        self.callback(process.terminate)

    def start_replica(self):
        actual = {'"::"': f'"{HOST}"', "/var/lib/vault": self.etc}
        config = self.etc / "leftfold.toml"
        config.write_text(localized(self.read(config), actual))
        self.start([sys.executable, "-P", "-m", "leftfold.tools", "run", f"--config={config}"], {})

    def start_service(self):
        actual = {"/opt/vault/venv": sys.prefix, "/etc/vault": self.etc}
        actual["/etc/vault-routes"] = self.etc.parent / "certificates/routes"
        unit = localized(self.read("vault-routes.service"), actual | {"--host=": f"--host={HOST}"})
        secrets = (self.etc / "routes.env").read_text()
        assignments = " ".join([*re.findall(r"^Environment=(.*)", unit, re.MULTILINE), secrets])
        variables = dict(each.split("=", 1) for each in assignments.split())
        variables |= {"STATE_DIRECTORY": str(self.etc), "PAYMENTS_SECRET": SECRET}
        self.start(shlex.split(re.search(r"^ExecStart=(.*)", unit, re.MULTILINE)[1]), variables)

    def start_proxy(self):
        """Returns a client for the site."""
        actual = {"/etc/ssl/vault-ca": self.etc / "ca", "/etc/ssl/vault": self.etc / HOST}
        text = localized(self.read("nginx.conf"), actual | {"listen ": f"listen {HOST}:"})
        self.enter_context(nginx(self.etc, text))
        tls = ssl.create_default_context(cafile=self.etc / "ca.pem")
        url = f"https://{HOST}:{self.ports['443']}"
        client = httpx.Client(base_url=url, verify=tls, timeout=DEADLINE_S, trust_env=False)
        return self.enter_context(client)


@pytest.mark.long
def test_a_user_pays_uploads_and_downloads_through_nginx(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    save_project(tmp_path)
    deploy = f"deploy systemd --host {HOST} --site vault.example --backup beside-data --to deploy"
    subprocess.run([sys.executable, "-P", "-m", "leftfold.tools", *deploy.split()], check=True)
    content = os.urandom(10 * 1024 * 1024)
    with Machine() as machine:
        machine.start_replica()
        machine.start_service()
        http = machine.start_proxy()
        ann = Visitor(http, "ann")
        wait_until(lambda: http.get("/healthz").status_code == 200, "the web server")
        wait_until(lambda: ann.enter("login").status_code == 401, "the service")

        assert ann.enter("signup").status_code == 200
        assert [deliver(http, "p", "ann", 1).status_code for _ in range(2)] == [200, 200]
        assert ann.upload("large", content + b"!").status_code == 413
        id = ann.upload("a", content).json()
        assert ann.upload("b", b"").status_code == 409
        assert ann.send("GET", f"/files/{id}").content == content
        headers = OWN_PAGE | {"Origin": "https://vault.example"}
        assert ann.send("GET", "/query/App/my_files", headers).json() == {id: "a"}
        assert "<title>Vault</title>" in http.get("/").text

        assert ann.send("POST", "/auth/logout").status_code == 200
        assert ann.files().status_code == 401
