"""The help desk of docs/guides/react-app.md, on this machine's ports and with a stand-in for
its login service."""

import json
import re
import secrets
import shlex
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from paths import ROOT
from processes.command import leftfold
from processes.replica import replica
from processes.web_server import web_server
from services.nginx import localized

from leftfold.tools.replicas.local_cluster import free_ports

GUIDE = ROOT / "docs/guides/react-app.md"
FILE_NAME = re.compile(r"(?:#|//) (\w[\w/]*\.\w+)\n")


class LoginHandler(BaseHTTPRequestHandler):
    """It accepts any password. The server's `users` has the user of each cookie."""

    def do_GET(self):
        user = self.server.users.get(self.headers["Cookie"])
        self.send_response(200 if user else 401)
        self.end_headers()
        self.wfile.write((user or "").encode())

    def do_POST(self):
        form = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.server.users.pop(self.headers["Cookie"], None)
        self.send_response(200)
        if self.path == "/auth/login":
            cookie = f"session={secrets.token_hex()}"
            self.server.users[cookie] = re.search(r'name="user"\s+(\w+)', form)[1]
            self.send_header("Set-Cookie", f"{cookie}; HttpOnly; Secure; SameSite=Lax; Path=/")
        self.end_headers()


class HelpDesk(ExitStack):
    """`directory` is the project, below one that has its npm packages."""

    def __init__(self, directory: Path):
        super().__init__()
        self.directory = directory
        self.logins = self.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), LoginHandler))
        self.logins.users = {}
        threading.Thread(target=self.logins.serve_forever).start()
        self.callback(self.logins.shutdown)
        self.port, self.web_port = free_ports("127.0.0.1", 2)
        self.url = f"https://127.0.0.1:{self.port}"
        text = GUIDE.read_text().replace("9000", str(self.logins.server_port))
        self.blocks = re.findall(r"^```(\w+)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)

    def block(self, language: str) -> str:
        return dict(self.blocks)[language]

    def leftfold(self, *arguments: object) -> str:
        done = leftfold(*arguments, cwd=self.directory)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def write_project(self) -> None:
        self.directory.mkdir()
        self.leftfold("new", ".", "--react")
        for _, source in self.blocks:
            if name := FILE_NAME.match(source):
                (self.directory / name[1]).write_text(source)
        (self.directory / "leftfold.toml").write_text(self.block("toml"))
        self.leftfold("types", "desk:app", "--output", "web/app.d.ts")
        self.leftfold("certificates", "tls", "--name", "desk")

    def nginx_configuration(self) -> str:
        written = self.leftfold(
            "deploy", "systemd", "desk:app", "--host", "desk-1", "--backup=beside-data", "--json"
        )
        actual = {
            "listen 443": f"listen 127.0.0.1:{self.port}",
            "desk-1:8000": f"127.0.0.1:{self.web_port}",
            "/etc/ssl/desk-ca": self.directory / "tls/ca",
            "/etc/ssl/desk": self.directory / "tls/desk",
        }
        return localized(json.loads(written)["files"]["nginx.conf"], actual)

    def start(self, data: Path) -> None:
        here = self.directory
        running = self.enter_context(replica(data, "desk:app", app_directory=str(here)))
        self.address = f"127.0.0.1:{running.port}"
        tls = "--tls-certificate=tls/desk.pem", "--tls-key=tls/desk.key"
        self.enter_context(
            web_server(here, self.address, *tls, app="desk:app", cwd=here, port=self.web_port)
        )

    def appoint_agent(self) -> None:
        _, *arguments = shlex.split(self.block("sh"))
        self.leftfold(*arguments, "--connect", self.address)
