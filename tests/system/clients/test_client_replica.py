"""A client of a real replica learns whether each command was applied, even when processes are
killed or stopped."""

import random
import subprocess
import sys
from pathlib import Path

import pytest
from counting import Add, Read, Total
from processes.cluster_load import load, progress
from processes.pauses import paused
from processes.replica import APPS, replica, wait_until

from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.client.errors import NotApplied, TimedOut, Unknown
from leftfold.tools.replicas.local_cluster import free_ports

CLIENT_SCRIPT = """
import itertools, os, sys
sys.path.append({apps!r})
from counting import Add
from leftfold.runtime.client.blocking_client import BlockingClient
session = bytes.fromhex(sys.argv[2]) if len(sys.argv) > 2 else None
with BlockingClient.connect(sys.argv[1], session=session) as client:
    print(client.session_id.hex(), client.last_request, flush=True)
    for reply in client.ask_many(("a", Add(number)) for number in itertools.count(1)):
        pass
"""


@pytest.mark.long
def test_a_client_that_is_killed_repeatedly_continues_its_session(tmp_path: Path) -> None:
    """Commands are in flight each time; none is applied twice, and the next process learns which
    were applied."""
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    with replica(tmp_path / "r") as running:
        address = f"127.0.0.1:{running.port}"
        session = ""
        with BlockingClient.connect(address) as reader:
            before = reader.ask("a", Add(0))
            for _ in range(4):
                command = [sys.executable, "-c", CLIENT_SCRIPT.format(apps=str(APPS)), address]
                child = subprocess.Popen(
                    [*command, *([session] if session else [])], stdout=subprocess.PIPE, text=True
                )
                assert child.stdout is not None
                session, first_request = child.stdout.readline().split()
                goal = before.commands + rng.randrange(1, 4000)
                wait_until(
                    lambda goal=goal: reader.query("a", Read()).commands > goal,
                    "commands from the child",
                )
                child.kill()
                child.wait()
                child.stdout.close()

                with BlockingClient.connect(
                    address, session=bytes.fromhex(session), keep=True
                ) as after:
                    total = after.query("a", Read())
                    # The n-th request of the killed process added n.
                    applied = after.applied_before - int(first_request)
                    assert total.commands - before.commands == applied > 0
                    assert total.value - before.value == applied * (applied + 1) // 2
                    assert after.resolve(after.applied_before, "a", Add(applied)) == total
                    with pytest.raises(NotApplied):
                        after.resolve(after.applied_before + 1)
                    before = after.ask("a", Add(0))
                    assert before == Total(total.value, total.commands + 1)


@pytest.mark.long
def test_an_unknown_outcome_is_resolved_when_the_replica_resumes(
    tmp_path: Path,
) -> None:
    with (
        replica(tmp_path / "r") as running,
        BlockingClient.connect(f"127.0.0.1:{running.port}") as client,
    ):
        assert client.ask("a", Add(1)) == Total(1, 1)
        with paused(*running.status()["pids"].values()):
            with pytest.raises(Unknown) as unknown:
                client.ask("a", Add(10), deadline_s=0.3)
            with pytest.raises(TimedOut):
                client.query("a", Read(), deadline_s=0.1)
            with pytest.raises(Unknown):
                client.resolve(unknown.value, deadline_s=0.1)
        assert client.resolve(unknown.value) == Total(11, 2)
        assert client.ask("a", Add(100)) == Total(111, 3)


@pytest.mark.campaign
def test_histories_are_linearizable_while_processes_of_the_replica_are_killed(
    tmp_path: Path,
) -> None:
    with (
        replica(tmp_path / "r", "cells:app", port=free_ports("127.0.0.1", 1)[0]) as running,
        load(f"127.0.0.1:{running.port}", tmp_path / "history.jsonl", deadline_s=0.5) as working,
    ):
        for generation, process in enumerate(("logic", "gateway", "journal"), 1):
            progress(working, 50)
            running.kill(process)
            running.wait_for("ready", generation + 1)
        progress(working, 50)
        report = working.finish()
        report.check()
    print(f"{report.answered} answered, {report.unknown} unknown, gap {report.gap_s:.2f} s")


@pytest.mark.long
def test_outcomes_are_resolved_after_several_resumptions(tmp_path: Path) -> None:
    with replica(tmp_path / "r") as running:
        address = f"127.0.0.1:{running.port}"
        with BlockingClient.connect(address, keep=True) as client:
            reply = client.ask("a", Add(7))
            session, number = client.session_id, client.last_request
        for _ in range(2):
            with BlockingClient.connect(address, session=session, keep=True):
                pass
        with BlockingClient.connect(address, session=session) as client:
            assert client.resolve(number, "a", Add(7)) == reply
            # The next number was never used, so its command is applied now.
            assert client.resolve(number + 1, "a", Add(1)).value == 8
