"""`leftfold web --processes`: several web servers on one port, alone and beside a replica."""

import asyncio
import contextlib
import http.client
import json
import os
import re
import signal
import socket
from pathlib import Path

import pytest
from processes.command import leftfold, start
from processes.pauses import paused
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import PATIENT_STOP, web_server

from leftfold.runtime.web.http.ports import sockets_of
from leftfold.tools.cli import call
from leftfold.tools.replicas.local_cluster import free_ports
from leftfold.tools.replicas.servers import listening_servers

pytestmark = pytest.mark.campaign

APP = """
from leftfold import Actor, App, command

class Mirror(Actor[str]):
    @command(web=True, allow="users")
    def whoami(self) -> str:
        return str(self.context.caller)

app = App(actors=[Mirror])
"""
LOGIN = """
import os, sys

def who(token):
    print("checked by", os.getpid(), file=sys.stderr, flush=True)
    return f"first {os.getpid()}"
"""
SLOW_IMPORT = """
import pathlib, sys, time

while "--like-parent" in sys.argv and not pathlib.Path("go on").exists():
    pathlib.Path("importing").touch()
    time.sleep(0.01)
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("mirror.py").write_text(APP)
    Path("login.py").write_text(LOGIN)


def children(pid: int) -> set[int]:
    found: set[int] = set()
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):  # The thread has ended.
            found |= set(map(int, file.read_text().split()))
    return found


def send(port: int, token: str = "secret") -> http.client.HTTPConnection:
    link = http.client.HTTPConnection("127.0.0.1", port, DEADLINE_S)
    link.request("POST", "/ask/Mirror/a/whoami", "{}", {"Authorization": f"Bearer {token}"})
    return link


def answer(link: http.client.HTTPConnection) -> str | int:
    """The caller's name, which says what code and which process have served; or else the status."""
    with contextlib.closing(link):
        response = link.getresponse()
        return json.loads(response.read()) if response.status == 200 else response.status


def refuses(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


def test_each_serves_with_the_first_code_and_options_until_the_last_request(tmp_path):
    options = "--processes=2", "--http=0", "--caller=login:who", "--token-file=tokens"
    Path("tokens").write_text("secret")
    Path("login.py").write_text(PATIENT_STOP + LOGIN)
    with (
        contextlib.ExitStack() as cleanup,
        replica(tmp_path / "data", "mirror:app", app_directory=str(tmp_path)) as one,
        web_server(
            tmp_path, f"127.0.0.1:{one.port}", *options, app="mirror:app", cwd=tmp_path
        ) as web,
    ):
        first, second = children(web.process.pid)
        assert b"secret" not in Path(f"/proc/{first}/cmdline").read_bytes()
        with paused(first):
            assert answer(send(web.port)) == answer(send(web.http_port)) == f"first {second}"
            assert answer(send(web.port, "wrong")) == 401

            Path("login.py").write_text(PATIENT_STOP + LOGIN.replace("first", "later"))
            os.kill(second, signal.SIGKILL)
            wait_until(lambda: second not in children(web.process.pid), "it is gone")
            name = answer(send(web.port))  # It waits in the backlog.
            (third,) = children(web.process.pid) - {first}
            assert name == f"first {third}"

        with paused(first, third):
            links = [cleanup.enter_context(contextlib.closing(send(web.port))) for _ in range(10)]
            web.process.terminate()
            wait_until(lambda: is_stopping(first) and is_stopping(third), "both have the signal")
            assert refuses(web.port)
        assert {answer(link) for link in links} <= {f"first {first}", f"first {third}"}
        assert web.process.wait(DEADLINE_S) == 0

    assert not Path(f"/proc/{first}").exists() and not Path(f"/proc/{third}").exists()
    (log,) = (file.read_text() for file in tmp_path.glob("web-*.log"))
    assert log.count("Ready on") == log.count("A page sends only one token") == 1
    assert re.search(r"Process \d of 2 .*Restarting it", log) and f"checked by {third}\n" in log


def is_stopping(pid: int) -> bool:
    pending = re.search(r"ShdPnd:\s*(\w+)", Path(f"/proc/{pid}/status").read_text())[1]
    return bool(int(pending, 16) >> (signal.SIGTERM - 1) & 1)


@pytest.mark.long
def test_a_replica_is_ready_while_one_listens_and_a_new_parent_keeps_the_code():
    def printed(pattern: str):
        return wait_until(lambda: re.search(pattern, out.read_text()), pattern, out.read_text)

    out, data = Path("out"), Path("leftfold-data")
    arguments = ["run", "mirror:app", "--port=0", "--web=0", "--caller=login:who", "--processes=2"]
    with open(os.devnull) as nothing, out.open("w") as file:
        process = start(arguments, (nothing, file, file), Path.cwd())
    try:
        port = int(printed(r"For browsers on http://[\d.]+:(\d+)")[1])
        (parent,) = (pid for pid in children(process.pid) if len(children(pid)) == 2)
        assert listening_servers(data) == {"web": True}

        with paused(parent):  # Otherwise it could replace one before the other has ended.
            for pid in children(parent):
                os.kill(pid, signal.SIGKILL)
        printed("None of its processes is running")
        printed("(?s)For browsers on.*For browsers on")
        assert listening_servers(data) == {"web": True}

        Path("login.py").write_text(LOGIN.replace("first", "later"))
        os.kill(parent, signal.SIGKILL)
        printed("(?s)(For browsers on.*){3}")
        assert answer(send(port)).startswith("first ")
        process.terminate()
        assert process.wait(DEADLINE_S) == 0 and refuses(port)
    finally:
        process.kill()
        process.wait(DEADLINE_S)


@pytest.mark.long
def test_a_proxy_is_refused_rather_than_kept_waiting_until_one_serves():
    Path("login.py").write_text(SLOW_IMPORT + LOGIN)
    port, no_replica = free_ports("127.0.0.1", 2)
    arguments = ["web", "mirror:app", f"--connect=127.0.0.1:{no_replica}", "--processes=2"]
    arguments += [f"--port={port}", "--caller=login:who"]
    out = Path("out")
    with open(os.devnull) as nothing, out.open("w") as file:
        process = start(arguments, (nothing, file, file), Path.cwd())
    try:
        wait_until(Path("importing").exists, "a web server is starting", out.read_text)
        assert refuses(port)

        Path("go on").touch()
        wait_until(lambda: "Ready on" in out.read_text(), "all are ready", out.read_text)
        assert not refuses(port)
    finally:
        process.kill()
        process.wait(DEADLINE_S)


@pytest.mark.parametrize("host", ["127.0.0.1", "::"])
def test_the_sockets_of_a_port_do_not_listen_yet(host):
    (bound,) = asyncio.run(sockets_of(host, 0, ()))
    with bound:
        assert not bound.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)


@pytest.mark.long
def test_a_mistake_is_reported_once():
    command = "web", "mirror:app", "--connect=127.0.0.1:1", "--port=0", "--processes=2"
    os.mkfifo("pipe")

    no_certificate = leftfold(*command, "--tls-certificate=a", "--tls-key=b", cwd=Path.cwd())
    pipe = leftfold(*command, "--token-file=pipe", cwd=Path.cwd())

    assert no_certificate.returncode == pipe.returncode == 1
    assert no_certificate.stderr.count("are not a certificate") == 1
    assert "name a regular file" in pipe.stderr


def test_a_pod_gets_memory_for_each(capsys):
    assert (
        call(
            [
                "deploy",
                "--backup=beside-data",
                "kubernetes",
                "bank:app",
                "--web",
                "--processes=3",
                "--json",
            ]
        )
        == 0
    )

    files = json.loads(capsys.readouterr().out)["files"]
    assert "processes = 3\n" in files["leftfold.toml"]
    assert f"limits: {{memory: {3 * 1024 + 512 + 3 * 256}Mi}}" in files["kubernetes.yaml"]
