"""Health over HTTP: the response to load balancers and container platforms in each state."""

import json
import os
import socket
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S, wait_until

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.metrics.definitions import schema
from leftfold.shm import Counters
from leftfold.tools.replicas import health
from leftfold.tools.replicas.health import LEADER, Health, health_of, overload_line
from leftfold.tools.replicas.health_server import serve_health

Publish = Callable[..., None]


@pytest.fixture
def publish(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Publish:
    """Write what a replica writes about itself."""
    monkeypatch.setattr(health, "is_leftfold", lambda pid: pid == os.getpid())
    Counters.create(tmp_path / "counters", schema())

    def write(state: str, *, leader: int = 0, role: int = 0, pid: int = os.getpid()) -> None:
        with Counters.attach(tmp_path / "counters", "consensus") as counters:
            counters.counters["leader"].set(leader)
            counters.counters["role"].set(role)
        new = tmp_path / "new"
        new.write_text(json.dumps({"state": state, "generation": 1, "pids": {"supervisor": pid}}))
        new.replace(tmp_path / "replica.json")

    return write


def test_the_health_in_each_state(tmp_path: Path, publish: Publish) -> None:
    def after(state: str, **fields: int) -> Health:
        publish(state, **fields)
        return health_of(tmp_path)

    with pytest.raises(OperatorError, match="no replica"):
        health_of(tmp_path)
    assert after("starting") == Health(True, False, False, "starting")
    assert after("ready") == Health(True, False, False, "no leader is known")
    assert after("ready", leader=2) == Health(True, True, False, "follows replica 2")
    assert after("ready", leader=1, role=LEADER) == Health(True, True, True, "leads")
    assert after("draining", leader=1, role=LEADER) == Health(True, False, True, "draining")
    assert after("draining", leader=2) == Health(True, False, False, "draining")
    assert after("stopped", pid=1) == Health(False, False, False, "stopped")
    assert after("ready", leader=1, role=LEADER, pid=1) == Health(
        False, False, False, "dead (it was ready)"
    )


def ask(port: int, path: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(
            f"http://127.0.0.1:{port}{path}", timeout=DEADLINE_S
        ) as response:
            return response.status, response.read().decode().strip()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode().strip()


@pytest.mark.campaign
def test_probes_are_answered_from_the_start_to_the_end(
    tmp_path: Path, publish: Publish, capfd: pytest.CaptureFixture[str]
) -> None:
    publish("ready", leader=1, role=LEADER)  # Left by an earlier run with the same pid.
    with serve_health(tmp_path, "127.0.0.1", 0) as port:
        assert ask(port, "/livez") == (200, "starting")
        assert ask(port, "/readyz") == ask(port, "/leader") == (503, "starting")
        publish("ready", leader=2)
        wait_until(lambda: ask(port, "/readyz") == (200, "follows replica 2"), "it follows")
        assert ask(port, "/leader?verbose") == (503, "follows replica 2")
        publish("ready", leader=1, role=LEADER)
        wait_until(lambda: ask(port, "/leader") == (200, "leads"), "it leads")
        with socket.create_connection(("127.0.0.1", port)) as haproxy:
            haproxy.sendall(b"OPTIONS /leader HTTP/1.0\r\n\r\n")
            assert haproxy.recv(12, socket.MSG_WAITALL) == b"HTTP/1.0 200"
        assert ask(port, "/") == (404, "Ask for /livez, /readyz, /leader.")
        with pytest.raises(OperatorError, match=r"Choose another port with --health"):
            serve_health(tmp_path, "127.0.0.1", port).__enter__()
        # Idle connections do not block other probes.
        silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(5)]
        assert ask(port, "/livez") == (200, "leads")
        for connection in silent:
            connection.close()
    assert capfd.readouterr() == ("", "")


def test_an_overload_names_its_queue_only_while_something_waits():
    empty, filled = (overload_line({"overloaded_s": 5, "requests_queued": n}) for n in (0, 2))
    assert empty == "overloaded for 5 s: logic is not keeping up"
    assert filled.startswith(f"{empty}, with 2 requests waiting")
