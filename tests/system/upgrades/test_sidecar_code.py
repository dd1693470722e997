"""Only a restart deploys: a web server or a FIX acceptor recovers with the code that it first ran."""

import os
import queue
import shutil
import signal
import socket
from contextlib import contextmanager

import pytest
from processes.replica import DEADLINE_S

from leftfold.tools.replicas.sidecar import Sidecar

pytestmark = pytest.mark.campaign

APP = """
from pathlib import Path
from leftfold import Actor, App, command, fix, setting
from rates.current import RATE

print("loaded", RATE, Path(__file__).with_name("tax.txt").read_text(), setting("fee", 0))

class Member(fix.Session):
    pass

class Cart(Actor[str], allow="anyone"):
    @command(web=True)
    def add(self) -> None: ...

app = App(actors=[Cart, Member])
"""


def write_release(folder, number):
    files = {
        "shop.py": APP,
        "rates/__init__.py": "",
        "rates/current.py": f"RATE = {number}",
        "tax.txt": str(number),
        "logins.py": f"print('loaded', {number})\ndef user_{number}(token): ...",
        "shop.toml": f"[app]\nfee = {number}\n[web]\ncaller = 'logins:user_{number}'",
    }
    (folder / "rates").mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    write_release(tmp_path / "app", 1)
    monkeypatch.chdir(tmp_path / "app")
    return tmp_path / "app"


@contextmanager
def server(command):
    """Yields the sidecar, and a function that returns the releases of what it loads next."""

    def loaded(until="ready"):
        numbers = set()
        while True:
            event, fields = events.get(timeout=DEADLINE_S)
            print(event, fields)
            if event == until:
                return numbers
            assert "exited with" not in fields.get("reason", "")
            if fields.get("line", "").startswith("loaded"):
                numbers.update(map(int, fields["line"].split()[1:]))

    events = queue.Queue()
    with socket.create_server(("127.0.0.1", 0)) as silent_cluster:
        connect = f"--connect=127.0.0.1:{silent_cluster.getsockname()[1]}"
        arguments = [command, "shop:app", connect, "--port=0", "--config=shop.toml"]
        with Sidecar(arguments, lambda *event: events.put(event), restart_s=0.01) as sidecar:
            yield sidecar, loaded


@pytest.mark.long
@pytest.mark.parametrize("command", ["web", pytest.param("fix", marks=pytest.mark.long)])
def test_a_crash_loads_nothing_of_the_release_on_disk(folder, command):
    with server(command) as (sidecar, loaded):
        assert loaded() == {1}
        write_release(folder, 2)
        os.kill(sidecar.pid, signal.SIGKILL)
        assert loaded() == {1}
        shutil.rmtree(folder)
        os.kill(sidecar.pid, signal.SIGKILL)
        assert loaded() == {1}


@pytest.mark.long
def test_code_that_never_served_is_not_kept(folder):
    (folder / "logins.py").write_text("a mistake")
    with server("web") as (_, loaded):
        loaded(until="exited")
        (folder / "logins.py").write_text("print('loaded', 2)\ndef user_1(token): ...")
        assert loaded() == {1, 2}
