"""Replicas and clients of the latest release interoperate with the current ones."""

import itertools
import json
import os
import platform
import runpy
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from processes.cluster import Cluster
from processes.replica import DEADLINE_S, RunningReplica, wait_until
from stored_cases import LATEST
from stores import HERE, unpack_code

from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.release import VERSION
from leftfold.runtime.protocol.slots import CONTROL_SNAPSHOT, CONTROL_STATUS
from leftfold.tools.cli import call

CLIENT = """
import signal, sys, time
from app import Move, Where
from clumsy import Stumble
from leftfold import BlockingClient

def stop(number, frame):
    global is_running
    is_running = False

is_running, done = True, 0
signal.signal(signal.SIGTERM, stop)
with BlockingClient.connect(sys.argv[1], connect_s=30, deadline_s=60) as client:
    while is_running:
        client.ask("k", Move(1, 0, None))
        time.sleep(0.002)  # Leave the cores to the replicas that start.
        done += 1
        if done % 50:
            continue
        # One is rejected and one fails: these messages are replicated too.
        for key, command in (("k", Move(99, 0, None)), (f"clumsy {done % 5000}", Stumble())):
            try:
                client.ask(key, command)
            except Exception:
                pass
            else:
                sys.exit(f"{command} was answered")
        print(done, flush=True)
    print(done, client.query("k", Where()).moves)
"""
"""Runs until SIGTERM, then prints how many commands were acknowledged and how many were applied."""


STUMBLE_TWICE = """
import sys
from clumsy import Stumble
from leftfold import ActorFailed, BlockingClient

with BlockingClient.connect(sys.argv[1], connect_s=30, deadline_s=60) as client:
    for _ in range(2):
        try:
            client.ask("stays in service", Stumble())
        except ActorFailed:
            print("failed")
"""


def environment(release: Path | None) -> dict[str, str]:
    """The environment for a process that runs an unpacked release, or the current code if None."""
    return os.environ | ({"PYTHONPATH": str(release)} if release else {})


class Work:
    """A client that generates load from its own process."""

    def __init__(self, release: Path | None, addresses: list[tuple[str, int]], log: Path) -> None:
        self.log = log
        joined_addresses = ",".join(f"{host}:{port}" for host, port in addresses)
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-c", CLIENT, joined_addresses],
                cwd=HERE,
                env=environment(release),
                stdout=output,
                stderr=output,
            )

    def acknowledged(self) -> int:
        """The number of acknowledged commands in the client's output so far."""
        assert self.process.poll() is None, self.log.read_text()
        return max(
            (int(line) for line in self.log.read_text().split("\n") if line.isdigit()), default=0
        )

    def wait_for_more(self, commands: int = 100) -> None:
        """Wait until this many more commands have been acknowledged."""
        wanted = self.acknowledged() + commands
        wait_until(lambda: self.acknowledged() >= wanted, "more acknowledgements")

    def check(self) -> None:
        """Stop the client, and assert that every acknowledged command was applied once."""
        self.process.terminate()
        assert self.process.wait(DEADLINE_S) == 0, self.log.read_text()
        acknowledged, applied = self.log.read_text().splitlines()[-1].split()
        assert acknowledged == applied != "0"

    def end(self) -> None:
        self.process.kill()
        self.process.wait()


class CliReplica(RunningReplica):
    """A replica started by `leftfold run`, from a release or from the current code."""

    def __init__(
        self,
        release: Path | None,
        directory: Path,
        *options: str,
        app: str = "clumsy:app",
        folder: Path = HERE,
    ) -> None:
        self.directory = directory
        self.log = directory.with_suffix(".log")
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [
                    sys.executable,
                    "-m",
                    "leftfold.tools",
                    "run",
                    app,
                    "--dir",
                    str(directory),
                    *options,
                ],
                cwd=folder,
                env=environment(release),
                stdout=log,
                stderr=log,
            )


class Mixed(Cluster):
    """Three replicas, each running a release or the current code."""

    folder = HERE
    """Where the replicas that start from now on find the app."""

    def bootstrap(self, id: int) -> None:
        """Do nothing: `leftfold run` bootstraps the member."""

    def start(self, id: int, release: Path | None = None, **changed: Any) -> RunningReplica:
        host, port = self.serves[id]
        members = [
            f"--member={member}={address}" for member, address in self.initial_members.items()
        ]
        self.replicas[id] = CliReplica(
            release,
            self.path(id),
            *("--host", host, "--port", str(port), "--peer-address", self.peers[id]),
            *("--cluster", self.cluster_id.hex(), "--replica", str(id), *members),
            app=self.app,
            folder=self.folder,
        )
        return self.replicas[id]


@pytest.fixture
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The latest release, unpacked. Tests share it, so that its modules are compiled only once."""
    directory = tmp_path_factory.getbasetemp() / "release"
    return directory if directory.exists() else unpack_code(LATEST, directory)


@pytest.fixture
def cleanup() -> Iterator[list[Any]]:
    """Processes in this list are stopped after the test."""
    processes: list[Any] = []
    yield processes
    for process in reversed(processes):
        process.end()


@pytest.mark.campaign
@pytest.mark.parametrize("old", ["client", "replica"])
def test_a_client_and_a_replica_of_two_releases_work_together(
    old: str, release: Path, tmp_path: Path, cleanup: list[Any]
) -> None:
    """Either the client or the replica runs the older release."""
    running = CliReplica(release if old == "replica" else None, tmp_path / "one", "--port", "0")
    cleanup.append(running)
    work = Work(
        release if old == "client" else None, [("127.0.0.1", running.port)], tmp_path / "work"
    )
    cleanup.append(work)
    work.wait_for_more()
    work.check()


@pytest.mark.long
def test_status_shows_the_release_of_each_member_of_a_mixed_cluster(
    release: Path, tmp_path: Path, cleanup: list[Any], capsys: pytest.CaptureFixture[str]
) -> None:
    """It makes no difference whether the replica that is asked is an old one or a new one."""
    running = Mixed(tmp_path, "clumsy:app")
    cleanup.append(running)
    for id in running.initial_members:
        running.start(id, release if id == 1 else None)
    running.wait_ready()
    python = platform.python_version()
    number = runpy.run_path(str(release / "leftfold/runtime/protocol/release.py"))["VERSION"]
    old = {"id": 1, "release": number, "python": python}
    expected = [old, *({"id": id, "release": VERSION, "python": python} for id in (2, 3))]

    def printed(*command: object) -> str:
        call([*map(str, command)])
        return capsys.readouterr().out

    def shown(*command: object) -> list[dict[str, Any]]:
        members = json.loads(printed(*command, "--json"))["members"] or []
        return [{name: member[name] for name in old} for member in members]

    connect = "--connect={}:{}".format(*running.serves[1])
    for command in (("status", running.path(1)), ("status", running.path(2)), ("members", connect)):
        wait_until(lambda command=command: shown(*command) == expected, f"{command} shows all")

    running.kill(3)
    lines = (
        f"replica 1: leftfold {old['release']} on Python {old['python']}\n"
        f"replica 2: leftfold {VERSION} on Python {python}\n"
        "replica 3: not reached, so the release is unknown\n"
    )
    wait_until(lambda: lines in printed("status", running.path(2)), "replica 3 is missed")
    wait_until(lambda: lines in printed("members", connect), "`members` says the same")
    assert f"ran leftfold {VERSION} on Python {python}\n" in printed("status", running.path(3))


@pytest.mark.campaign
@pytest.mark.long
def test_a_leader_whose_logic_is_frozen_hands_over_to_a_replica_of_a_release(
    release: Path, tmp_path: Path, cleanup: list[Any]
) -> None:
    running = Mixed(tmp_path, "clumsy:app")
    cleanup.append(running)
    for id in running.initial_members:
        running.start(id, None if id == 1 else release)
    running.wait_ready()
    work = Work(release, running.addresses, tmp_path / "work")
    cleanup.append(work)
    work.wait_for_more()
    running.transfer(1)
    os.kill(running.replicas[1].pid("logic"), signal.SIGSTOP)
    wait_until(lambda: "takes over as the leader" in running.replicas[1].output(), "a handover")
    work.wait_for_more()
    work.check()


@pytest.mark.campaign
def test_a_rolling_restart_upgrades_three_replicas_of_a_release(
    release: Path, tmp_path: Path, cleanup: list[Any]
) -> None:
    """It runs under load and with snapshots. No client waits long, and no command is lost or
    applied twice."""
    running = Mixed(tmp_path, "clumsy:app")
    cleanup.append(running)
    for id in running.initial_members:
        running.start(id, release)
    running.wait_ready()
    assert str(release) in Path(f"/proc/{running.replicas[1].pid('logic')}/maps").read_text()
    work = Work(release, running.addresses, tmp_path / "work")
    cleanup.append(work)
    work.wait_for_more()
    for id in running.initial_members:
        assert running.stop(id) == 0
        work.wait_for_more()
        running.start(id)
        running.wait_ready(id)
        work.wait_for_more()
        try:
            running.control(id, CONTROL_SNAPSHOT)
        except OperatorError as refused:
            # The last restart logs the first build, which starts a snapshot of the earlier entries.
            assert "already being written" in str(refused)
        work.wait_for_more()
    wait_until(
        lambda: all(
            running.control(id, CONTROL_STATUS)["rules"] == NEWEST for id in running.initial_members
        ),
        "the cluster reaches the newest version",
    )
    addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
    command = [sys.executable, "-B", "-c", STUMBLE_TWICE, addresses]
    assert subprocess.check_output(command, cwd=HERE, text=True).split() == ["failed"] * 2
    work.wait_for_more()
    work.check()
    running.agree()
    assert all(map(running.alive, running.initial_members))


@pytest.mark.long
def test_a_replica_can_go_back_while_a_voter_has_the_previous_release(
    release: Path, tmp_path: Path, cleanup: list[Any]
) -> None:
    """It has led meanwhile, and has written a snapshot as it stopped."""
    running = Mixed(tmp_path, "clumsy:app")
    cleanup.append(running)
    for id in running.initial_members:
        running.start(id, release)
    running.wait_ready()
    work = Work(release, running.addresses, tmp_path / "work")
    cleanup.append(work)
    for code in None, release:
        assert running.stop(1) == 0
        running.start(1, code)
        running.wait_ready(1)
        running.transfer(1)
        work.wait_for_more()
    work.check()
    running.agree()


CLUB = """
from pydantic import BaseModel, Field
from leftfold import Actor, App, command, event

@event
class Joined(BaseModel):
    name: str = Field(min_length=1)

class Club(Actor[str]):
    members: int = 0

    @command
    def join(self, name: str) -> int:
        self.members += 1
        self.context.emit(Joined(name=name))
        return self.members

app = App(actors=[Club])
"""


@pytest.mark.long
def test_a_rolling_restart_activates_the_build_that_no_longer_holds_pydantic(
    release: Path, tmp_path: Path, cleanup: list[Any], capsys: pytest.CaptureFixture[str]
) -> None:
    """In 0.12.0, pydantic's sources were a part of such a build, and so of its name."""
    running = Mixed(tmp_path, "club:app")
    cleanup.append(running)
    running.folder = tmp_path / "project"
    running.folder.mkdir()
    (running.folder / "club.py").write_text(CLUB)
    connect = "--connect=" + ",".join(f"{host}:{port}" for host, port in running.addresses)
    counts = itertools.count(1)

    def join() -> None:
        capsys.readouterr()
        assert call(["call", "Club", "main", "join", "name=ann", connect]) == 0
        assert capsys.readouterr().out.split() == [str(next(counts))]

    def active() -> set[tuple[str, int]]:
        statuses = [running.control(id, CONTROL_STATUS) for id in running.initial_members]
        return {(status["build"], status["rules"]) for status in statuses}

    for id in running.initial_members:
        running.start(id, release)
    running.wait_ready()
    join()
    ((old_build, _),) = active()
    running.folder = tmp_path / "upgraded project"
    running.folder.mkdir()
    (running.folder / "club.py").write_text(CLUB.replace("[Club]", "[Club], scratch=[]"))
    for id in running.initial_members:
        assert running.stop(id) == 0
        running.start(id)
        running.wait_ready(id)
        join()
        running.transfer(id)
        join()
    wait_until(lambda: {rules for _, rules in active()} == {NEWEST}, "the newest version")
    ((new_build, _),) = active()
    assert new_build != old_build
    join()

    assert call(["upgrade", "--back", connect]) == 0
    wait_until(lambda: active() == {(old_build, NEWEST)}, "the stored build is active again")
    join()
    running.agree()
