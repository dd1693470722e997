"""`leftfold run` is ready only after its web server, and stops only after it."""

import contextlib
import http.client
import json
import os
import secrets
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes.command import start
from processes.replica import DEADLINE_S, wait_until
from processes.web_server import PATIENT_STOP

from leftfold.runtime.supervisor.sd_notify import Notifier
from leftfold.tools.replicas import servers as servers_module
from leftfold.tools.replicas.local_cluster import free_ports
from leftfold.tools.replicas.servers import Servers
from leftfold.tools.replicas.sidecar import Sidecar

APP = """
from leftfold import Actor, App, command

class Tally(Actor[str], allow="anyone"):
    count: int = 0

    @command(web=True)
    def add(self) -> int:
        self.count += 1
        return self.count

app = App(actors=[Tally])
"""
SLOW_LOGIN = """
import asyncio, pathlib

async def who(token):
    pathlib.Path("asked").touch()
    while not pathlib.Path("answer").exists():
        await asyncio.sleep(0.01)
    return "ann"
"""


@pytest.fixture
def systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    monkeypatch.chdir(tmp_path)
    name = f"leftfold-test-{secrets.token_hex(8)}"
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices:
        notices.bind(f"\0{name}")
        notices.settimeout(DEADLINE_S)
        yield notices


def expect(systemd: socket.socket, line: bytes) -> None:
    wait_until(lambda: line in systemd.recv(4096).split(), line.decode())


@contextlib.contextmanager
def running(*options: object):
    Path("tally.py").write_text(APP)
    with open(os.devnull) as nothing, open("out", "w") as out:
        process = start(["run", "tally:app", "--port=0", *options], (nothing, out, out), Path.cwd())
    try:
        yield process
    finally:
        process.kill()
        process.wait(DEADLINE_S)
        print(Path("out").read_text())


@pytest.mark.campaign
def test_the_web_server_serves_from_the_ready_signal_to_its_last_request(systemd):
    Path("login.py").write_text(PATIENT_STOP + SLOW_LOGIN)
    port, health = free_ports("127.0.0.1", 2)
    with running("--web", port, "--caller", "login:who", "--health", health) as process:
        expect(systemd, b"READY=1")
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, DEADLINE_S)) as link:
            link.request("POST", "/ask/Tally/a/add", "{}")
            wait_until(Path("asked").exists, "the request has arrived")

            process.terminate()
            wait_until(lambda: not listens(port), "the web server is stopping")
            assert json.loads(Path("leftfold-data/replica.json").read_text())["state"] == "draining"
            wait_until(lambda: probe(health, "/readyz") == (503, "draining"), "probes see the stop")
            assert probe(health, "/leader") == (200, "draining")
            Path("answer").touch()

            response = link.getresponse()
            assert (response.status, response.read()) == (200, b"1")
        assert process.wait(DEADLINE_S) == 0


def probe(port: int, path: str) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, DEADLINE_S)) as link:
        link.request("GET", path)
        response = link.getresponse()
        return response.status, response.read().decode().strip()


def listens(port: int) -> bool:
    with socket.socket() as link:
        return link.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.campaign
@pytest.mark.long
def test_a_web_server_that_cannot_start_does_not_hold_back_the_ready_signal(systemd):
    with (
        socket.create_server(("127.0.0.1", 0)) as taken,
        running("--web", taken.getsockname()[1]),
    ):
        expect(systemd, b"READY=1")
        wait_until(lambda: "Cannot listen" in Path("out").read_text(), "it says why")


def test_nor_does_one_that_hangs(systemd, tmp_path, monkeypatch):
    servers = Servers.expecting(tmp_path, web=True, fix=False)
    notifier = Notifier.from_environment(servers.is_starting)
    notifier.publish("ready")
    servers.watch(Sidecar(["web"]))
    notifier.publish("ready")
    assert systemd.recv(4096) == systemd.recv(4096) == b"STATUS=ready\n"

    monkeypatch.setattr(servers_module, "START_S_MAX", 0)
    notifier.poll()

    assert systemd.recv(4096) == b"READY=1\n"
