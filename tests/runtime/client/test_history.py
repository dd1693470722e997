"""Clients can record every operation with its outcome, and checking the history of a load detects
commands that were lost or applied twice."""

import asyncio
import json
import os
import random
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from harnesses.gateway_thread import until
from harnesses.scripted_replicas import ScriptedCluster
from linearizability.checker import NEVER, read_history
from processes.cluster_load import cells, load

from leftfold.actors import Rejected
from leftfold.actors.ledger import BalanceOf, Deposit, Withdraw, app
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.client.errors import TimedOut, Unknown
from leftfold.runtime.client.history import Recorder


def lines(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_bytes().splitlines()]


def test_every_operation_is_recorded_with_its_outcome(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    with ScriptedCluster(app, 1) as cluster:
        replica = cluster.replicas[0]
        with BlockingClient.connect(replica.text, history=path) as client:
            client.ask("bank", Deposit("alice", 5))
            with pytest.raises(Rejected):
                client.ask("bank", Withdraw("alice", 50))
            replica.handles_requests = False
            with pytest.raises(Unknown) as unknown:
                client.ask("bank", Deposit("alice", 7), deadline_s=0.05)
            with pytest.raises(TimedOut):
                client.query("bank", BalanceOf("alice"), deadline_s=0.05)
            replica.handles_requests = True
            replica.hang_up()
            client.query("bank", BalanceOf("alice"))
            client.resolve(unknown.value)
            client.query("bank", BalanceOf("alice"))
    records = lines(path)

    steps = [(line["type"], line["f"]) for line in records]
    assert steps == [
        ("invoke", "deposit"),
        ("ok", "deposit"),
        ("invoke", "withdraw"),
        ("fail", "withdraw"),
        ("invoke", "deposit"),
        ("info", "deposit"),
        ("invoke", "balanceof"),
        ("fail", "balanceof"),
        ("invoke", "balanceof"),
        ("ok", "balanceof"),
        ("ok", "deposit"),
        ("invoke", "balanceof"),
        ("ok", "balanceof"),
    ]
    assert records[0]["value"] == {"account": "alice", "cents": 5} and records[0]["key"] == "bank"
    assert records[1]["value"]["cents"] == 5 and records[9]["value"]["cents"] == 12
    times = [line["time"] for line in records]
    assert times == sorted(times)
    first, second = records[0]["process"], records[6]["process"]
    processes = [first] * 6 + [second] * 4 + [first] + [second] * 2
    assert [line["process"] for line in records] == processes
    assert first // 1_000_000 == os.getpid()


def test_concurrent_tasks_are_recorded_as_separate_processes(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"

    async def run(to: str) -> None:
        async with Client.connect(to, history=str(path)) as client:
            for _ in range(3):
                await asyncio.gather(*(client.ask("bank", Deposit("alice", 1)) for _ in range(10)))

    with ScriptedCluster(app, 1) as cluster:
        asyncio.run(run(cluster.text))
    operations = read_history(path.read_bytes().splitlines())

    assert len(operations) == 30 and all(operation.returned_ns != NEVER for operation in operations)
    assert len({operation.process for operation in operations}) == 10


def test_a_cancelled_ask_is_recorded_as_unknown(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"

    async def run(cluster: ScriptedCluster) -> None:
        async with Client.connect(cluster.text, history=path) as client:
            cluster.replicas[0].handles_requests = False
            asking = asyncio.create_task(client.ask("bank", Deposit("alice", 1)))
            while len(cluster.replicas[0].asked) < 2:
                await asyncio.sleep(0.001)
            asking.cancel()
            with pytest.raises(asyncio.CancelledError):
                await asking

    with ScriptedCluster(app, 1) as cluster:
        asyncio.run(run(cluster))
    assert [line["type"] for line in lines(path)] == ["invoke", "info"]


def test_processes_share_one_file_that_has_their_last_operation_after_a_kill(
    tmp_path: Path,
) -> None:
    path = tmp_path / "history.jsonl"
    child = (
        "import os, sys\n"
        "from leftfold.actors.ledger import Deposit\n"
        "from leftfold.runtime.client.history import Recorder\n"
        "recorder = Recorder(sys.argv[1])\n"
        "for cents in range(500):\n"
        "    recorder.invoke('bank', Deposit('alice', cents)).answered(None)\n"
        "recorder.invoke('bank', Deposit('alice', 500))\n"
        "os.kill(os.getpid(), 9)\n"
    )
    children = [subprocess.Popen([sys.executable, "-c", child, str(path)]) for _ in range(2)]
    assert [process.wait(60) for process in children] == [-9, -9]
    operations = read_history(path.read_bytes().splitlines())

    assert len(operations) == 1002
    assert sum(operation.returned_ns == NEVER for operation in operations) == 2
    assert len({operation.process for operation in operations}) == 2


def test_the_description_of_operations_is_configurable(tmp_path: Path) -> None:
    recorder = Recorder(
        tmp_path / "history.jsonl",
        describe=lambda message: ("add", message.cents),
        outcome=lambda message, reply: reply.cents,
        first_process=70,
    )
    with (
        ScriptedCluster(app, 1) as cluster,
        BlockingClient.connect(cluster.text, history=recorder) as client,
    ):
        client.ask("bank", Deposit("alice", 5))
        client.ask("bank", Deposit("alice", 6))
    recorder.close()

    records = [(line["process"], line["f"], line["value"]) for line in lines(recorder.path)]
    assert records == [(70, "add", 5), (70, "add", 5), (70, "add", 6), (70, "add", 11)]


def cluster_of_cells(replicas: int) -> ScriptedCluster:
    cluster = ScriptedCluster(cells.app, replicas)
    cluster.fold.start_term()
    return cluster


def test_a_load_with_leader_changes_and_disconnects_passes_the_check(
    tmp_path: Path,
) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    history = tmp_path / "history.jsonl"
    with (
        cluster_of_cells(3) as cluster,
        load(cluster.text, history, deadline_s=0.1, patience_s=0.1) as working,
    ):
        progress = working.report
        for step in range(25):
            old = cluster.leader
            if step % 5 == 4:
                cluster.leader = None
                before = progress.unknown
                until(lambda before=before: progress.unknown > before, "a request times out")
                # That request may have been sent before the last answer to another one.
                until(lambda: working.silent_s() > 0.1, "the answers have stopped")
            cluster.leader = rng.choice(cluster.replicas)
            if old is not None and rng.random() < 0.5:
                old.hang_up()
            before = progress.answered
            until(lambda before=before: progress.answered > before + 10, "the load resumes")
        report = working.finish()
    report.check()
    assert report.answered > 250 and report.unknown >= 5 and report.gap_s > 0.1


@pytest.mark.parametrize("fault", ["double", "lose"])
def test_the_check_detects_duplicated_and_lost_commands(tmp_path: Path, fault: str) -> None:
    """The test injects the fault by editing the machine's state."""
    with (
        cluster_of_cells(1) as cluster,
        load(cluster.text, tmp_path / "history.jsonl", clients=2) as working,
    ):
        counters = cluster.fold.machine.state.actors[90]
        own = working.workers[0].key.encode()

        def change() -> bool:
            counter = counters.get(own)
            if counter is None or not counter.commands:
                return False
            sign = 1 if fault == "double" else -1
            counter.commands += sign
            counter.value += sign * 5
            return True

        until(lambda: cluster.do(change), "the counter exists")
        report = working.finish()
    with pytest.raises(AssertionError, match="was answered"):
        report.check()
    report.workers.clear()
    with pytest.raises(AssertionError, match="is not linearizable"):
        report.check()
