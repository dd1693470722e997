"""A process that hangs is replaced, and a member whose logic hangs does not keep the leadership."""

import json
import os
import signal
import socket
import time
from pathlib import Path

import pytest
import redis
from apps.stalling import Look, Work
from processes.cluster import LEADER, STEADY, cluster
from processes.replica import DEADLINE_S, read_metric, replica, wait_until

from leftfold import BlockingClient
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.slots import CONTROL_SNAPSHOT, CONTROL_TRANSFER
from leftfold.tools.commands.members import members
from leftfold.tools.replicas.admin_client import AdminClient
from leftfold.tools.replicas.health import Health, health_of

pytestmark = pytest.mark.campaign


def handovers_by(member) -> int:
    return str(member.events("warning")).count("takes over")


def make_leader(running, id):
    before = handovers_by(running.replicas[id])
    term = running.counters(running.leader())["term"]

    def has_led():
        if handovers_by(running.replicas[id]) > before:
            return True
        if running.counters(id)["role"] == LEADER and running.counters(id)["term"] > term:
            return True
        try:
            running.control(running.leader(), CONTROL_TRANSFER, to=id)
        except OperatorError:  # The leader has just changed.
            return False
        return time.sleep(0.05)

    wait_until(has_led, f"replica {id} leads", running.output)


@pytest.mark.long
def test_clients_are_answered_whenever_the_leader_dies_next_to_a_frozen_member(tmp_path, capsys):
    with (
        cluster(tmp_path, "stalling:app", hung_ms=3_600_000) as running,
        BlockingClient.connect(running.addresses, deadline_s=60) as client,
    ):
        count = client.ask("a", Work()).n
        running.agree()
        frozen = max({1, 2, 3} - {running.leader()})
        healthy = {1, 2, 3} - {frozen}
        os.kill(running.replicas[frozen].pid("logic"), signal.SIGSTOP)
        client.ask_many([("b", Work("x" * 60_000))] * 300)  # More than its rings hold.
        wait_until(lambda: not health_of(running.path(frozen)).is_serving, "it is not ready")
        wait_until(
            lambda: "makes no progress" in health_of(running.path(frozen)).description, "why"
        )
        members(address=",".join(f"{host}:{port}" for host, port in running.addresses), json=True)
        lags = {each["id"]: each["lag"] for each in json.loads(capsys.readouterr().out)["members"]}
        assert lags[frozen] > 0

        make_leader(running, frozen)  # As if it had won an election.
        silences_s = []
        for _ in range(2):
            assert client.ask("a", Work()).n == (count := count + 1)
            leader = running.leader(healthy)
            began_s = time.monotonic()
            running.kill(leader)
            assert client.ask("a", Work()).n == (count := count + 1)
            silences_s.append(time.monotonic() - began_s)
            running.start(leader)
            running.wait_ready(leader)
        handovers = handovers_by(running.replicas[frozen])
        print(f"{handovers} handovers; the longest silence took {max(silences_s):.2f} s")
        assert handovers and max(silences_s) <= 30

        os.kill(running.replicas[frozen].pid("logic"), signal.SIGCONT)
        running.agree()
        wait_until(lambda: health_of(running.path(frozen)).is_serving, "it is ready again")


@pytest.mark.long
def test_a_leader_that_hands_over_does_not_tell_redis_clients_that_their_writes_failed(tmp_path):
    with cluster(tmp_path, "leftfold.actors.cache:app", resp_port=0, **STEADY) as running:
        frozen = running.leader()
        address = "127.0.0.1", running.replicas[frozen].status()["resp_port"]
        with socket.create_connection(address, DEADLINE_S) as client:
            client.sendall(b"INCR visits\r\n")
            assert client.recv(100) == b":1\r\n"
            os.kill(running.replicas[frozen].pid("logic"), signal.SIGSTOP)
            client.sendall(b"INCR visits\r\n")
            answer = client.recv(100)
        os.kill(running.replicas[frozen].pid("logic"), signal.SIGCONT)
        leader = running.replicas[running.leader({1, 2, 3} - {frozen})]
        with redis.Redis(port=leader.status()["resp_port"]) as cache:
            assert (answer, cache.get("visits")) == (b"", b"2")


@pytest.mark.later_cases_long
@pytest.mark.parametrize("process", ["gateway", "consensus", "journal", "logic"])
def test_a_frozen_process_is_reported_and_replaced(tmp_path, process):
    with (
        replica(tmp_path / "data", "stalling:app", hung_ms=2_000) as running,
        BlockingClient(port=running.port) as client,
    ):
        client.ask("a", Work())
        generation = running.status()["generation"]
        os.kill(running.pid(process), signal.SIGSTOP)
        running.wait_for("ready", generation + 1)
        assert f"The {process} process has not run for 2 s, and is killed." in running.output()
        assert client.query("a", Look()).n == 1


@pytest.mark.long
def test_a_gateway_that_spins_is_not_ready_and_is_replaced(tmp_path):
    with replica(
        tmp_path / "data", "spinning_gateway:app", resp_port=0, spinning_ms=2_000
    ) as running:
        status = running.status()
        wait_until(lambda: read_metric(running.directory, "gateway", "turns"), "it serves")
        os.kill(running.pid("gateway"), signal.SIGWINCH)

        unready = Health(True, False, False, "the gateway runs without serving")
        wait_until(lambda: health_of(running.directory) == unready, "not ready", running.output)
        running.wait_for("ready", status["generation"] + 1)

        assert "The gateway process has run for 2 s without serving" in running.output()
        wait_until(lambda: health_of(running.directory).is_serving, "it is ready again")
        with redis.Redis("127.0.0.1", status["resp_port"]) as cache:
            assert cache.incr("visits") == 1


@pytest.mark.long
def test_a_snapshot_whose_writer_hangs_is_written_by_another(tmp_path):
    with (
        replica(tmp_path / "data", "stalling:app", hung_ms=10_000) as running,
        BlockingClient(port=running.port) as client,
    ):
        client.ask_many((f"{key:0900}", Work()) for key in range(50_000))
        logic = running.pid("logic")
        children = Path(f"/proc/{logic}/task/{logic}/children")
        with AdminClient(("127.0.0.1", running.port)) as admin:
            admin.control(CONTROL_SNAPSHOT)
        os.kill(int(wait_until(children.read_text, "a writer")), signal.SIGSTOP)
        wait_until(lambda: running.events("snapshot"), "a snapshot", running.output)
        assert "has made no progress for 20 s, and is killed" in running.output()
        assert "the writer process hung" in running.output()
        assert not running.events("died"), "an idle process does not count as hung"
