"""A fork server runs its program as a new interpreter would, and leaves no process behind."""

import json
import os
import signal
import site
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S, wait_until

from leftfold.tools.replicas.fork_server import Fork, ForkServer
from leftfold.tools.replicas.status_file import is_leftfold

PROGRAM = """
import json, os, signal, sys
from leftfold.tools.replicas.fork_server import Invocation, next_fork
Invocation.read(next_fork()).adopt()
os.write(5, json.dumps([sys.argv[1:], dict(os.environ), os.getcwd()]).encode())
os.close(5)
if sys.argv[1] == "wait":
    signal.pause()
sys.exit(3)
"""


@pytest.fixture
def server() -> Iterator[ForkServer]:
    with closing(ForkServer([sys.executable, "-P", "-c", PROGRAM], os.environ.copy)) as server:
        yield server


def run(server: ForkServer, argument: str) -> tuple[Fork, object]:
    server.prepare()
    reading, writing = os.pipe()
    fork = server.fork([argument], {"NAME": argument}, {5: writing})
    os.close(writing)
    with open(reading) as output:
        return fork, json.load(output)


@pytest.mark.campaign
def test_each_fork_has_its_own_invocation(server: ForkServer, tmp_path: Path, monkeypatch):
    server.prepare()
    interpreter = server.pid
    monkeypatch.chdir(tmp_path)

    for argument in ("first", "second"):
        fork, seen = run(server, argument)
        assert seen == [[argument], {"NAME": argument}, str(tmp_path)]
        assert fork.wait(DEADLINE_S) == fork.poll() == 3
    assert server.pid == interpreter


@pytest.mark.campaign
def test_a_killed_server_takes_its_fork_along_and_is_replaced(server: ForkServer):
    fork, _ = run(server, "wait")

    os.kill(server.pid, signal.SIGKILL)
    os.waitid(os.P_PID, server.pid, os.WEXITED | os.WNOWAIT)

    assert fork.wait(DEADLINE_S) == -signal.SIGKILL
    wait_until(lambda: not is_leftfold(fork.pid), "the end of the fork")
    assert run(server, "again")[0].wait(DEADLINE_S) == 3


def test_installing_a_package_replaces_the_server(server: ForkServer, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(site, "getsitepackages", lambda: [str(tmp_path)])
    os.utime(tmp_path, (0, 0))
    server.prepare()
    interpreter = server.pid

    (tmp_path / "library-2.0.dist-info").mkdir()
    server.prepare()

    assert server.pid != interpreter


def test_a_server_that_cannot_import_says_why():
    with closing(ForkServer([sys.executable, "-c", "import absent"], os.environ.copy)) as server:
        server.prepare()
        with pytest.raises(OSError, match="No module named 'absent'"):
            server.fork([], {}, {0: 0})
