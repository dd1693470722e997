"""Runs `leftfold web` for tests, and talks to it without a browser."""

import contextlib
import http.client
import json
import os
import secrets
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from attrs import define, field
from paths import APPS
from websockets.sync.client import ClientConnection, connect

from processes.command import start
from processes.fork_server import Fork
from processes.replica import DEADLINE_S, wait_until

EXCHANGE = "leftfold.actors.exchange:app"
PATIENT_STOP = f"""
from leftfold.runtime.web.http import http_connection
from leftfold.tools.replicas import sidecar

http_connection.STOP_ANSWER_S = http_connection.STOP_S = sidecar.STOP_S = {2 * DEADLINE_S}
sidecar.MISSED_HEARTBEATS_MAX = 1_000
"""
"""For the module of a caller function, if the test holds up a web server that stops or is watched."""


@define(eq=False)
class RunningWebServer:
    """A web server process."""

    process: "Fork | subprocess.Popen[bytes]"
    url: str
    http_port: int = 0

    @property
    def socket_url(self) -> str:
        """The WebSocket URL."""
        return self.url.replace("http", "ws", 1) + "/leftfold"

    @property
    def port(self) -> int:
        """The port that browsers connect to."""
        return int(self.url.rpartition(":")[2])

    def kill(self) -> None:
        """Kill the server with SIGKILL."""
        self.process.kill()
        self.process.wait(DEADLINE_S)


@contextlib.contextmanager
def web_server(
    directory: Path,
    addresses: str,
    *options: str,
    app: str = EXCHANGE,
    cwd: Path = APPS,
    port: int = 0,
) -> Iterator[RunningWebServer]:
    """Run a web server, and stop it when the block exits."""
    log = directory / f"web-{secrets.token_hex(4)}.log"
    arguments = ("web", app, *options, "--connect", addresses, "--port", port)
    with log.open("wb") as output, open(os.devnull) as nothing:
        process = start(arguments, (nothing, output, output), cwd)

    def url() -> str:
        assert process.poll() is None, log.read_text()
        return log.read_text().partition("Ready on ")[2].partition(",")[0]

    try:
        ready_url = wait_until(url, "the web server is ready")
        http_port = log.read_text().partition("HTTP on port ")[2].partition(".")[0]
        yield RunningWebServer(process, ready_url, int(http_port or 0))
        if process.poll() is None:
            process.send_signal(signal.SIGTERM)
            assert process.wait(DEADLINE_S) == 0, log.read_text()
    finally:
        process.kill()
        process.wait(DEADLINE_S)


@define(eq=False)
class PlainBrowser:
    """Speaks a page's protocol, using a different WebSocket library from the web server's."""

    connection: ClientConnection
    session: bytes = field(factory=lambda: secrets.token_bytes(16))

    def hello(self, token: str = "") -> dict[str, Any]:
        """Send the hello message with the session id; returns the response. A web server that has
        only just started says `lost` first, until it has reached the leader."""
        self.send_json(type="hello", version=1, session=self.session.hex(), token=token)
        while (message := self.text())["type"] == "lost":
            pass
        return message

    def send_json(self, **message: Any) -> None:
        """Send a JSON text frame."""
        self.connection.send(json.dumps(message))

    def text(self) -> dict[str, Any]:
        """Receive the next text frame, parsed as JSON."""
        while True:
            frame = self.connection.recv(timeout=DEADLINE_S)
            if isinstance(frame, str):
                return json.loads(frame)

    def bytes(self) -> bytes:
        """Receive the next binary frame."""
        while True:
            frame = self.connection.recv(timeout=DEADLINE_S)
            if isinstance(frame, bytes):
                return frame


@contextlib.contextmanager
def plain_browser(server: RunningWebServer, **options: Any) -> Iterator[PlainBrowser]:
    """Open a WebSocket connection without a browser."""
    with connect(server.socket_url, **options) as connection:
        yield PlainBrowser(connection)


def request(
    server: RunningWebServer, method: str, path: str, body: bytes = b"", **headers: str
) -> tuple[int, Any]:
    """Send a request, and return the status and the JSON body of the response."""
    connection = http.client.HTTPConnection("127.0.0.1", server.http_port, timeout=DEADLINE_S)
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        connection.request(method, path, body, sent)
        response = connection.getresponse()
        return response.status, json.loads(response.read())
    finally:
        connection.close()
