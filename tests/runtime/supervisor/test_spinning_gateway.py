"""The watchdog kills a gateway that runs without serving, and never one that waits for others."""

from unittest.mock import Mock

import pytest
from harnesses.stepped_gateway import SteppedGateway
from processes.resp_client import encoded

from leftfold.actors import cache
from leftfold.runtime.replica.running_command import RunningCommand
from leftfold.runtime.supervisor import watchdog as module
from leftfold.runtime.supervisor.watchdog import Watchdog

WRITE = encoded(b"SET", b"key", bytes(3000))


class Watched:
    """A real gateway and its watchdog, to which each poll seems to follow a second of CPU time."""

    def __init__(self, gateway, running):
        self.gateway = gateway
        self.process = Mock(returncode=None)
        self.watchdog = Watchdog(running, Mock(), hung_ms=90_000, spinning_ms=10_000)
        self.spent_ns = 0
        gateway.gateway.heartbeat = running.set_gateway_turns

    def run(self, seconds, *clients, turns=True):
        """Return the verdict after this time."""
        for _ in range(seconds):
            for client in clients:
                client.send()
            if turns:
                self.gateway.turn()
            self.spent_ns += 10**9
            self.watchdog.poll({"gateway": self.process})
        if self.process.kill.called:
            return "killed"
        return "not ready" if self.watchdog.gateway_spins else "ready"


@pytest.fixture
def watched(tmp_path, monkeypatch):
    with SteppedGateway(resp_app=cache.app) as gateway:
        watched = Watched(gateway, RunningCommand.create(tmp_path / "running"))
        monkeypatch.setattr(module, "cpu_time_ns", lambda pid: watched.spent_ns)
        yield watched


def test_a_request_that_never_fits_ends_the_gateway(watched):
    loop = watched.gateway.gateway._loop
    loop.frame_bytes = loop.claim_bytes_max = len(WRITE) // 16 * 8

    assert watched.run(5, watched.gateway.connect(WRITE)) == "not ready"
    assert watched.run(10) == "killed"


def test_a_slow_start_or_one_long_turn_is_forgiven_but_an_endless_one_is_not(watched):
    assert watched.run(60, turns=False) == "ready"
    assert watched.run(1) == "ready"
    assert watched.run(9, turns=False) == "not ready"
    assert watched.run(1) == "ready"
    assert watched.run(10, turns=False) == "killed"


def test_a_gateway_may_wait_for_a_slow_disk_or_a_stuck_handler(watched):
    """Either leaves the ring full, and some requests without an answer."""
    clients = [watched.gateway.connect(WRITE) for _ in range(30)]

    assert watched.run(60, *clients) == "ready"
    assert watched.gateway.gateway.pauses


def test_a_gateway_may_wait_for_a_client_that_does_not_read(watched):
    client = watched.gateway.connect(encoded(b"ECHO", bytes(100_000)) * 30)

    assert watched.run(60, client) == "ready"
    assert len(client.sock.recv(3_000_000)) < 1_000_000, "most replies have had to wait"
