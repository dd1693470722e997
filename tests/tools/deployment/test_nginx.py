"""The files of `leftfold deploy` for the proxy and the app's own routes, under a real nginx."""

import contextlib
import http.client
import json
import os
import re
import shlex
import socket
import ssl
import subprocess
import sys
import threading
import tomllib
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import yaml
from documentation.deployed_bank import manual
from processes.replica import DEADLINE_S, wait_until
from services.nginx import localized, nginx

from leftfold.tools.cli import call
from leftfold.tools.replicas.local_cluster import free_ports

ROUTES = '[routes]\npaths = ["/auth/", "/files/"]\napp = "routes:service"\n'
SERVICE = """
import json, os

async def service(scope, receive, send):
    assert scope["type"] == "http"
    size, more = 0, True
    while more:
        message = await receive()
        size, more = size + len(message["body"]), message["more_body"]
    seen = [scope["scheme"], scope["client"][0], size, os.environ["LEFTFOLD_TOKEN"]]
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": json.dumps(seen).encode()})
"""
VISITOR = "127.0.0.2"
COOKIES = [f"part{number}={'x' * 4000}" for number in range(7)]


@pytest.fixture(autouse=True)
def empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def generated(capsys, *arguments: str) -> dict:
    backup = [] if "--backup" in arguments else ["--backup=beside-data"]
    assert call(["deploy", *arguments, *backup, "--json"]) == 0
    return json.loads(capsys.readouterr().out)


def test_the_command_of_the_manual_names_the_site_and_the_proxy(capsys):
    _, _, *arguments, _, _ = shlex.split(manual("The web server")[0])
    written = generated(capsys, *arguments)

    assert "server_name bank.example;" in written["files"]["nginx.conf"]
    config = written["files"]["bank-1/leftfold.toml"]
    assert 'origin = ["https://bank.example"]' in config
    assert 'trusted-proxy = ["127.0.0.1", "::1", "192.0.2.5"]' in config
    assert not any("is unknown" in warning for warning in written["warnings"])


@pytest.mark.parametrize(
    ("platform", "unknown"),
    [("systemd", ["site", "proxy"]), ("compose", ["site"]), ("kubernetes", ["site", "proxy"])],
)
def test_an_unknown_site_or_proxy_gets_a_warning(platform, unknown, capsys):
    warnings = generated(capsys, platform, "bank:app", "--web")["warnings"]

    assert re.findall(r"The (\w+)'s \w+ is unknown", " ".join(warnings)) == unknown


def test_compose_serves_plain_http_and_trusts_only_loopback_unless_it_has_a_site(capsys):
    plain = generated(capsys, "compose", "bank:app", "--web")["files"]
    public = generated(capsys, "compose", "bank:app", "--web", "--site=bank.example")["files"]

    web = tomllib.loads(plain["leftfold.toml"])["web"]
    assert "nginx.conf" not in plain and "tls-certificate" not in web
    assert web["trusted-proxy"] == ["127.0.0.1", "::1"]
    assert "172.16.0.0/12" in tomllib.loads(public["leftfold.toml"])["web"]["trusted-proxy"]


def test_nginx_waits_for_as_long_as_a_page_may_be_silent(capsys):
    Path("leftfold.toml").write_text("[web]\nsilence-s = 600")

    files = generated(capsys, "systemd", "bank:app")["files"]

    assert "proxy_read_timeout 600s;" in files["nginx.conf"]


@pytest.mark.parametrize("setting", ['silence-s = "1m"', "origin = 1", "processes = 0"])
def test_a_wrong_setting_of_the_web_server_is_named(setting, capsys):
    Path("leftfold.toml").write_text(f"[web]\n{setting}")

    assert call(["deploy", "--backup=beside-data", "systemd", "bank:app"]) == 1
    assert f"leftfold.toml:2: {setting.split()[0]}" in capsys.readouterr().err


class Recorder(BaseHTTPRequestHandler):
    """Stands in for a web server. It crashes on /crash, after it has read the request, and never
    answers /files/slow. /files/stream never ends, and /auth/login sets large cookies."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append((self.path, self.client_address, self.headers))
        self.close_connection = self.path in ("/crash", "/files/slow", "/files/stream")
        if self.path == "/files/stream":
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\ndata: first\n\n")
        if self.path in ("/files/slow", "/files/stream"):
            with contextlib.suppress(OSError):
                self.rfile.read()  # Until nginx hangs up.
        if not self.close_connection:
            self.send_response(200)
            for cookie in COOKIES if self.path == "/auth/login" else ():
                self.send_header("Set-Cookie", cookie)
            self.send_header("Content-Length", "0")
            self.end_headers()

    do_POST = do_GET

    def log_message(self, *arguments):
        pass


class Site(contextlib.ExitStack):
    """nginx with the generated file. No server runs until a test starts it."""

    def __init__(self, platform: str = "systemd", changes: dict[str, str] | None = None):
        super().__init__()
        assert (
            call(
                [
                    "deploy",
                    "--backup=beside-data",
                    platform,
                    "bank:app",
                    "--web",
                    "--site=bank.example",
                    "--to=d",
                ]
            )
            == 0
        )
        self.port, self.routes_port, *self.ports = free_ports("127.0.0.1", 5)
        self.requests = []
        text, certificates = Path("d/nginx.conf").read_text(), Path("d/certificates").absolute()
        addresses = dict.fromkeys(re.findall(r"server (\S+:800\d)", text))
        local = (f"127.0.0.1:{port}" for port in self.ports)
        actual = dict(zip(addresses, local, strict=True))
        actual |= dict.fromkeys(re.findall(r"\S+:900\d", text), f"127.0.0.1:{self.routes_port}")
        actual["listen 443"] = f"listen 127.0.0.1:{self.port}"
        actual["proxy_connect_timeout 2s"] = f"proxy_connect_timeout {DEADLINE_S:.0f}s"
        actual["/etc/ssl/bank-ca"] = certificates / "ca"
        actual["/etc/ssl/bank"] = certificates / "bank-1"
        self.enter_context(nginx(Path.cwd(), localized(text, actual | (changes or {}))))
        self.tls = ssl.create_default_context(cafile=certificates / "ca.pem")

    def serve(self, number: int, certificate: str = "d/certificates/bank-2") -> None:
        self.listen(self.ports[number], certificate)

    def listen(self, port: int, certificate: str) -> None:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(f"{certificate}.pem", f"{certificate}.key")
        server = ThreadingHTTPServer(("127.0.0.1", port), Recorder)
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.requests = self.requests
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.enter_context(server)
        self.callback(server.shutdown)

    @contextlib.contextmanager
    def open(self, method: str, path: str, body=None, headers=None):
        plain = socket.create_connection(("127.0.0.1", self.port), DEADLINE_S, (VISITOR, 0))
        with contextlib.closing(http.client.HTTPConnection("bank.example")) as connection:
            connection.sock = self.tls.wrap_socket(plain, server_hostname="bank-1")
            connection.request(method, path, body, headers or {})
            with connection.getresponse() as response:
                yield response

    def fetch(self, method: str, path: str, body=None, headers=None) -> tuple[int, bytes]:
        with self.open(method, path, body, headers) as response:
            return response.status, response.read()

    def post(self, path: str = "/ask") -> int:
        return self.fetch("POST", path, "{}")[0]


@pytest.mark.long
def test_connections_are_kept_and_the_servers_learn_who_asks():
    with Site() as site:
        site.serve(0)
        assert {site.post() for _ in range(30)} == {200}
        upgrade = {"Upgrade": "websocket", "Connection": "keep-alive, Upgrade"}
        site.fetch("GET", "/leftfold", headers=upgrade | {"X-Forwarded-For": "192.0.2.7"})

    assert len({address for _, address, _ in site.requests}) < 10
    (_, _, plain), *_, (_, _, upgraded) = site.requests
    assert (plain["Connection"], plain["Host"]) == (None, "bank.example")
    assert (upgraded["Connection"], upgraded["Upgrade"]) == ("upgrade", "websocket")
    assert upgraded.get_all("X-Forwarded-For") == [VISITOR]


@pytest.mark.long
def test_a_post_fails_over_only_until_it_is_sent():
    with Site() as site:
        assert site.post() == 502  # Now nginx avoids all three.
        site.serve(2)
        assert [site.post() for _ in range(3)] == [200] * 3
        site.serve(0)
        site.serve(1)
        site.requests.clear()

        assert [site.post(path) for path in ("/crash", "/ask") * 3] == [502, 200] * 3
        assert len(site.requests) == 6


@pytest.mark.campaign
def test_a_request_that_a_route_is_too_slow_for_is_not_repeated():
    Path("leftfold.toml").write_text(ROUTES)
    changes = {
        "proxy_read_timeout 60s": "proxy_read_timeout 600ms",
        "proxy_next_upstream_timeout 30s": "proxy_next_upstream_timeout 300ms",
    }
    with Site(changes=changes) as site:
        site.listen(site.routes_port, "d/certificates/routes/routes")

        status, _ = site.fetch("GET", "/files/slow")

    # On a busy machine, nginx may give up before the server has read the request.
    assert status == 504 and len(site.requests) <= 1


@pytest.mark.long
def test_a_routes_stream_and_its_large_cookies_pass():
    Path("leftfold.toml").write_text(ROUTES)
    cookies = {"Cookie": "; ".join(COOKIES)}
    with Site() as site:
        site.serve(0)
        site.listen(site.routes_port, "d/certificates/routes/routes")

        with site.open("GET", "/files/stream") as stream:
            assert stream.readline() == b"data: first\n"
        with site.open("POST", "/auth/login") as login:
            assert (login.status, login.headers.get_all("Set-Cookie")) == (200, COOKIES)
        for path in "/files/a", "/query":
            assert site.fetch("GET", path, headers=cookies) == (200, b"")


@pytest.mark.campaign
@pytest.mark.long
def test_a_server_with_another_authoritys_certificate_gets_no_request():
    assert call(["certificates", "other", "--name", "bank-1"]) == 0
    with Site() as site:
        site.serve(0, "other/bank-1")

        assert site.post() == 502 and site.requests == []


@pytest.mark.campaign
@pytest.mark.long
def test_the_routes_certificate_cannot_pass_for_a_web_servers():
    Path("leftfold.toml").write_text(ROUTES)
    with Site() as site:
        site.serve(0, "d/certificates/routes/routes")

        assert site.post() == 502 and site.requests == []


@pytest.mark.campaign
@pytest.mark.long
def test_no_post_is_lost_to_a_container_that_is_starting():
    """Docker accepts connections to a published port, and closes them if the container refuses."""

    def hang_up(listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as connection:
                    connection.recv(4096)

    with Site("compose") as site, socket.create_server(("127.0.0.1", site.ports[0])) as docker:
        threading.Thread(target=hang_up, args=[docker], daemon=True).start()
        site.serve(1, "d/certificates/replicas/bank-2/web")

        assert [site.post() for _ in range(3)] == [200] * 3
        docker.shutdown(socket.SHUT_RDWR)
    assert 'tls-certificate = "tls/web.pem"' in Path("d/leftfold.toml").read_text()


@contextlib.contextmanager
def routes_unit(port: int) -> Iterator[None]:
    """Do what systemd does with the unit on the first machine."""
    actual = {"/opt/bank/venv": sys.prefix, "/etc/bank": "d/bank-1", "9000": port}
    actual["/etc/bank-routes"] = "d/certificates/routes"
    unit = localized(Path("d/bank-routes.service").read_text(), actual)
    settings = dict(re.findall(r"^(\w+)=(.*)", unit, re.MULTILINE))
    lines = re.findall(r"^Environment=(.*)", unit, re.MULTILINE)
    lines.append(Path(settings["EnvironmentFile"]).read_text())
    variables = dict(each.split("=") for each in " ".join(lines).split())
    command = shlex.split(settings["ExecStart"].replace("--host=", "--host=127.0.0.1"))
    with subprocess.Popen(command, env=os.environ | variables) as process:
        try:
            with subprocess.Popen(shlex.split(settings["ExecStartPost"])) as waiting:
                try:
                    wait_until(lambda: waiting.poll() == 0, "the service listens")
                finally:
                    waiting.kill()
            yield
        finally:
            process.kill()


@pytest.mark.campaign
@pytest.mark.long
def test_the_apps_own_routes_get_their_paths_their_visitor_and_their_token():
    Path("leftfold.toml").write_text(ROUTES)
    Path("routes.py").write_text(SERVICE)
    upload = bytes(3_000_000)
    with Site() as site, routes_unit(site.routes_port):
        site.serve(0)
        _, seen = site.fetch("POST", "/files/a", upload, {"X-Forwarded-For": "192.0.2.7"})
        assert site.post("/auth/login") == site.post("/authors") == 200

    token = Path("d/certificates/gateway.token").read_text().strip()
    assert json.loads(seen) == ["https", VISITOR, len(upload), token]
    assert [path for path, _, _ in site.requests] == ["/authors"]
    assert Path("d/bank-1/routes.env").stat().st_mode & 0o777 == 0o600
    assert "routes.env" in Path("d/.gitignore").read_text().split()


@pytest.mark.campaign
@pytest.mark.long
def test_containers_of_routes_are_where_the_proxy_looks_and_have_their_token(capsys):
    Path("leftfold.toml").write_text(ROUTES)
    files = generated(capsys, "compose", "bank:app", "--site=bank.example", "--to=d")["files"]
    services = yaml.safe_load(files["compose.yaml"])["services"]
    published = [port for service in services.values() for port in service["ports"]]

    upstreams = set(re.findall(r"server (\S+:\d+)", files["nginx.conf"]))
    assert len(upstreams) == 6 and upstreams <= {port.rpartition(":")[0] for port in published}
    token = Path("d/certificates/gateway.token").read_text()
    assert Path("d", services["routes-3"]["env_file"]).read_text() == f"LEFTFOLD_TOKEN={token}"
    routes = services["routes-3"]
    mounts = dict(volume.split(":")[:2] for volume in routes["volumes"])
    assert {*mounts} == {
        "routes",
        "./leftfold.toml",
        "./certificates/ca.pem",
        "./certificates/routes",
    }
    own_files = {
        f"{mounts['./certificates/routes']}/{file.name}": f"{file.stat().st_uid}:{file.stat().st_gid}"
        for file in Path("d/certificates/routes").iterdir()
    }
    assert own_files == {
        routes["environment"][f"UVICORN_SSL_{kind}FILE"]: routes["user"] for kind in ("CERT", "KEY")
    }

    files = generated(capsys, "kubernetes", "bank:app")["files"]
    secrets = yaml.safe_load(files["kustomization.yaml"])["secretGenerator"]
    assert secrets[-1] == {
        "name": "bank-routes",
        "files": ["certificates/ca.pem", "certificates/gateway.token"],
    }
