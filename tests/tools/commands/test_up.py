"""`leftfold up` and the commands for a running cluster, end to end."""

import io
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from typing import Any

import pytest
from replica import DEADLINE_S, leavings, wait_until
from rich.console import Console

from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.replica.topology import CONSENSUS
from leftfold.shm import Counters
from leftfold.tools.cli import call
from leftfold.tools.commands.up import show, state
from leftfold.tools.replicas import local_cluster as cluster
from leftfold.tools.replicas.local_cluster import (
    Layout,
    free_ports,
    leader_of,
    pids_of,
    send_signal,
)

LEDGER = "leftfold.actors.ledger:app"


class Up:
    """`leftfold up --json`, and what it has said."""

    def __init__(self, directory: Path, app: str = LEDGER, cwd: Path | None = None) -> None:
        self.directory = directory
        self.said: list[dict[str, Any]] = []
        self.heard = 0
        """How much of it was looked at: what came in one piece may hold what two steps wait for."""
        self.buffer = b""
        self.process = subprocess.Popen(
            [
                *(sys.executable, "-P", "-m", "leftfold.tools", "up"),
                *(app, "--dir", str(directory), "--port", "0"),
                *("--json", "--restart-s", "0.2", "--raft-trace"),
            ],
            stdout=subprocess.PIPE,
            start_new_session=True,
            cwd=cwd,
        )

    def until(self, condition: Callable[[dict[str, Any]], Any], what: str) -> dict[str, Any]:
        """Read on, from where the last step found what it waited for, until it has said such a
        thing."""
        assert self.process.stdout is not None
        descriptor = self.process.stdout.fileno()
        deadline = time.monotonic() + DEADLINE_S
        while time.monotonic() < deadline:
            while self.heard < len(self.said):
                event = self.said[self.heard]
                self.heard += 1
                if condition(event):
                    return event
            if not select.select([descriptor], [], [], 1.0)[0]:
                continue
            piece = os.read(descriptor, 65536)
            assert piece, f"it ended before {what}: {self.said[-5:]}"
            *lines, self.buffer = (self.buffer + piece).split(b"\n")
            self.said += [json.loads(line) for line in lines]
        raise AssertionError(f"in vain: {what}: {self.said[-5:]}")

    def all_follow(self) -> dict[str, Any]:
        """The state in which one leads and two follow it, with the same log."""

        def settled(event: dict[str, Any]) -> bool:
            if event["event"] != "state":
                return False
            roles = sorted(one["role"] for one in event["replicas"])
            lags = {one["lag"] for one in event["replicas"]}
            return roles == ["follower", "follower", "leader"] and lags == {0}

        return self.until(settled, "one leads and two follow")


@contextmanager
def up(directory: Path, *app: Any) -> Generator[Up]:
    """Start `leftfold up`, and end it when the block ends, even after a failure."""
    running = Up(directory, *app)
    try:
        yield running
    finally:
        if running.process.poll() is None:
            running.process.send_signal(signal.SIGINT)
        running.process.communicate()


def newest_term(state: dict[str, Any]) -> int:
    """The highest term that a replica knows."""
    return max(one["term"] for one in state["replicas"])


def leftfold(*arguments: str) -> str:
    """One command; what it printed."""
    with redirect_stdout(io.StringIO()) as printed:
        assert call(arguments) == 0, printed.getvalue()
    return printed.getvalue()


def test_a_cluster_in_one_command_and_everything_one_can_do_to_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "cluster"
    with up(directory) as running:
        first = running.all_follow()
        where = ("--dir", str(directory))
        listed = json.loads(leftfold("members", *where, "--json"))
        assert [one["kind"] for one in listed["members"]] == ["voter"] * 3
        # If the machine stood still for a moment, another replica may lead.
        running.until(lambda event: event.get("leader") == listed["leader"], "they agree on it")

        assert call(["up", LEDGER, "--dir", str(directory)]) == 1
        assert "is already running, with replica 1, 2, 3" in capsys.readouterr().err
        assert call(["status", str(directory)]) == 1
        assert f"name one of {directory}/replica-1, " in capsys.readouterr().err

        target = next(one["id"] for one in first["replicas"] if one["id"] != listed["leader"])
        assert f"Replica {target} leads" in leftfold("transfer", str(target), *where)
        led = running.until(
            lambda event: event["event"] == "state" and event["leader"] == target,
            "the next leader leads",
        )
        next_term = newest_term(led)

        leftfold("kill", str(target), *where)
        running.until(
            lambda event: event.get("replica") == target and "signal 9" in event["text"], "it died"
        )
        running.until(
            lambda event: event.get("replica") == target and "is ready" in event["text"],
            "it is back",
        )
        after = running.all_follow()
        assert newest_term(after) > next_term

        assert "has resumed" in leftfold("pause", str(after["leader"]), "--seconds", "1", *where)
        running.all_follow()

        layout = Layout.load(directory)
        running.process.send_signal(signal.SIGINT)
        assert running.process.wait(DEADLINE_S) == 0
        assert not any(pids_of(place) for place in layout.replicas.values())
        assert [leavings(place.directory) for place in layout.replicas.values()] == [[], [], []]
        assert not any(one["alive"] for one in state(layout)["replicas"])
        for place in layout.replicas.values():
            trace = (place.directory / "raft-trace.jsonl").read_text()
            begun = json.loads(trace.partition("\n")[0])
            assert (begun["what"], begun["voters"]) == ("start", [1, 2, 3])

    with up(directory) as again:
        assert again.all_follow()["commit"] >= after["commit"]
        again.process.terminate()
        assert again.process.wait(DEADLINE_S) == 0
        assert not any(pids_of(place) for place in layout.replicas.values())


def test_a_replica_that_new_code_keeps_from_starting_says_why(tmp_path: Path) -> None:
    directory, module = tmp_path / "cluster", tmp_path / "shown_app.py"
    module.write_text("from leftfold.actors.ledger import app\n")
    with up(directory, "shown_app:app", tmp_path) as running:
        running.all_follow()
        module.write_text("import no_such_library\n")
        leftfold("kill", "1", "--dir", str(directory))
        ended = running.until(lambda event: "exited with" in event.get("text", ""), "it ends")

    assert ended["replica"] == 1
    assert "needs no_such_library, which is not installed" in ended["text"]


def test_the_live_view_has_a_line_for_each_replica_the_dead_one_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    layout = Layout.bootstrap(tmp_path / "cluster", LEDGER, 3, 0)
    leader, dead = 3, 0
    figures = {1: (0, 7, 1_234, 1_230), 2: (leader, 7, 1_234, 1_234), 3: (leader, 6, 1_000, 999)}
    for id, (role, term, commit, applied) in figures.items():
        directory = layout.replicas[id].directory
        Counters.create(directory / "counters", schema())
        counters = Counters.attach(directory / "counters", CONSENSUS).counters
        counters["role"].set(role)
        counters["term"].set(term)
        counters["commit_index"].set(commit)
        counters["applied_index"].set(applied)
        pids = {"supervisor": dead if id == 3 else id}
        (directory / "replica.json").write_text(json.dumps({"pids": pids}))
    monkeypatch.setattr(cluster, "is_leftfold", lambda pid: pid != dead)

    paper = Console(file=io.StringIO(), record=True, width=200)
    paper.print(show(layout, ["replica 3  was killed by signal 9"]))
    title, headings, *rows, said = paper.export_text().splitlines()

    assert title == f"{LEDGER} in {layout.directory}; Ctrl-C stops all replicas"
    assert headings.split() == ["replica", "address", "role", "term", "committed", "applied", "lag"]
    addresses = [f"{host}:{port}" for host, port in layout.addresses]
    assert [row.split() for row in rows] == [
        ["1", addresses[0], "follower", "7", "1,234", "1,230", "4"],
        ["2", addresses[1], "leader", "7", "1,234", "1,234", "0"],
        ["3", addresses[2], "dead", "6", "1,000", "999", "235"],
    ]
    assert said == "replica 3  was killed by signal 9"


@pytest.mark.campaign
def test_a_replica_whose_directory_is_gone_is_not_started_as_another_one(tmp_path: Path) -> None:
    layout = Layout.bootstrap(tmp_path / "cluster", LEDGER, 3, 0)
    with up(layout.directory) as running:
        running.all_follow()
    shutil.rmtree(layout.replicas[2].directory)
    with up(layout.directory) as running:
        said = running.until(lambda event: event.get("replica") == 2, "what is to be done")
        assert "has lost its directory, and its votes with it" in said["text"]
        assert "--replace 2" in said["text"]
        running.until(lambda event: "leads term" in event.get("text", ""), "the others agree")
        assert not layout.replicas[2].directory.exists()


def test_nor_is_the_only_one(tmp_path: Path) -> None:
    layout = Layout.bootstrap(tmp_path / "cluster", LEDGER, 1, 0)
    shutil.rmtree(layout.replicas[1].directory)
    with up(layout.directory) as running:
        running.until(
            lambda event: "no other replica has" in event.get("text", ""), "what is to be done"
        )
        assert running.process.wait(DEADLINE_S) == 1


def test_a_new_cluster_on_a_port_in_use_is_a_sentence_and_nothing_is_made(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (port,) = free_ports("127.0.0.3", 1)
    with socket.create_server(("127.0.0.3", port)):
        assert call(["up", LEDGER, "--dir", str(tmp_path / "new"), "--port", str(port)]) == 1

    assert f"Port {port} on 127.0.0.3 is in use" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


@pytest.mark.campaign
def test_a_replica_joins_a_running_cluster_with_one_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """When another command removes it again, it stops with a sentence. If it cannot serve, the
    cluster loses no id."""
    directory = tmp_path / "cluster"
    with up(directory) as running:
        running.all_follow()
        layout = Layout.load(directory)
        place = layout.add(4, 0)
        host, port = layout.addresses[0]
        with socket.create_server((place.host, 0)) as taken:
            port_taken = str(taken.getsockname()[1])
            where = ("--dir", str(place.directory), "--peer-address", place.peer_address)
            assert call(["join", f"{host}:{port}", *where, "--port", port_taken]) == 1
        assert "is in use by another program" in capsys.readouterr().err
        assert not place.directory.exists()

        def join(*options: str) -> subprocess.Popen[str]:
            return subprocess.Popen(
                [
                    *(sys.executable, "-P", "-m", "leftfold.tools", "join", f"{host}:{port}"),
                    *("--dir", str(place.directory), "--peer-address", place.peer_address),
                    *("--port", "0", f"--end-with={os.getpid()}", *options),
                ],
                stderr=subprocess.PIPE,
                text=True,
            )

        joining = join()
        where = ("--dir", str(directory))

        def kinds() -> dict[int, str]:
            found = json.loads(leftfold("members", *where, "--json"))
            return {one["id"]: one["kind"] for one in found["members"]}

        wait_until(lambda: kinds().get(4) == "voter", "the new one counts")
        joining.kill()
        joining.communicate(timeout=DEADLINE_S)
        wait_until(lambda: not pids_of(place), "all of its processes are gone")
        shutil.rmtree(place.directory)
        joining = join()
        _, errors = joining.communicate(timeout=DEADLINE_S)
        assert joining.returncode == 1 and "replace it with --replace 4" in errors
        joining = join("--replace", "4")
        wait_until(lambda: kinds().get(5) == "voter", "it is back, under a new id")
        assert [*kinds()] == [1, 2, 3, 5]
        leftfold("members", "remove", "5", *where)
        assert 5 not in kinds()
        _, errors = joining.communicate(timeout=DEADLINE_S)
        assert joining.returncode == 1
        assert "Replica 5 " in errors and "remove its directory" in errors


@pytest.mark.campaign
def test_a_learner_is_added_catches_up_is_promoted_and_votes(tmp_path: Path) -> None:
    """Three of four voters must agree: so while the leader is stopped, the new member's vote is
    needed."""
    directory = tmp_path / "cluster"
    where = ("--dir", str(directory))

    def members(*arguments: str) -> dict[int, dict[str, Any]]:
        found = json.loads(leftfold("members", *arguments, *where, "--json"))
        return {
            one["id"]: one | {"lacks": found["last"] - one["match"]} for one in found["members"]
        }

    with up(directory) as running:
        running.all_follow()
        layout = Layout.load(directory)
        place = layout.add(4, 0)
        said = leftfold("members", "add", place.peer_address, *where)
        assert f"--peer-address {place.peer_address}" in said
        assert members()[4]["kind"] == "joining"
        assert 4 not in members("remove", "4")
        assert members("add", place.peer_address, "--learner")[5]["kind"] == "learner"
        host, port = layout.addresses[0]
        joining = subprocess.Popen(
            [
                *(sys.executable, "-P", "-m", "leftfold.tools", "join", f"{host}:{port}"),
                *("--dir", str(place.directory), "--peer-address", place.peer_address),
                *("--port", "0", f"--end-with={os.getpid()}", "--learner"),
            ]
        )
        wait_until(lambda: 6 in members(), "it takes the place that was made for it")
        assert [*members()] == [1, 2, 3, 6]
        wait_until(lambda: not members()[6]["lacks"], "it has caught up")
        assert members()[6]["kind"] == "learner"
        assert members("promote", "6")[6]["kind"] == "voter"

        leader = leader_of(layout)
        send_signal(layout.replicas[leader], signal.SIGSTOP)
        try:
            wait_until(lambda: leader_of(layout) not in (0, leader), "the others agree")
        finally:
            send_signal(layout.replicas[leader], signal.SIGCONT)
        joining.terminate()
        assert joining.wait(DEADLINE_S) == 0
