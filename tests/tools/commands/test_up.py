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
from importlib import import_module
from pathlib import Path
from typing import Any

import processes.command
import pytest
from processes.cluster import STEADY, STEADY_FLAGS
from processes.replica import DEADLINE_S, shm_leftovers, wait_until
from processes.turns import CLUSTER_TURNS
from rich.console import Console

from leftfold import ActorFailed, BlockingClient
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.replica.topology import CONSENSUS
from leftfold.shm import Counters
from leftfold.tools.cli import call, cli
from leftfold.tools.commands.up import ClusterRunner, _last_line, show, state
from leftfold.tools.replicas import local_cluster as cluster
from leftfold.tools.replicas.find_cluster import find_cluster
from leftfold.tools.replicas.local_cluster import (
    Layout,
    Member,
    Members,
    free_ports,
    leader_of,
    pids_of,
    send_signal,
)

LEDGER = "leftfold.actors.ledger:app"


class Up:
    """`leftfold up --json`, and the events that it has printed."""

    def __init__(self, directory: Path, app: str = LEDGER, cwd: Path | None = None) -> None:
        CLUSTER_TURNS.wait()
        self.directory = directory
        self.events: list[dict[str, Any]] = []
        self.examined = 0
        """How many events were examined. One read may hold the events that two steps wait for."""
        self.buffer = b""
        self.process = subprocess.Popen(
            [
                *(sys.executable, "-P", "-m", "leftfold.tools", "up"),
                *(app, "--dir", str(directory), "--port", "0"),
                *("--json", "--restart-s", "0.2", "--raft-trace", "--forget-after", "14d"),
                *STEADY_FLAGS,
            ],
            stdout=subprocess.PIPE,
            start_new_session=True,
            cwd=cwd,
        )

    def until(self, condition: Callable[[dict[str, Any]], Any], what: str) -> dict[str, Any]:
        """Return the first event that satisfies the condition, after the one that was last
        returned.
        """
        assert self.process.stdout is not None
        descriptor = self.process.stdout.fileno()
        deadline = time.monotonic() + DEADLINE_S
        while time.monotonic() < deadline:
            while self.examined < len(self.events):
                event = self.events[self.examined]
                self.examined += 1
                if condition(event):
                    return event
            if not select.select([descriptor], [], [], 1.0)[0]:
                continue
            chunk = os.read(descriptor, 65536)
            assert chunk, f"it exited before {what}: {self.events[-5:]}"
            *lines, self.buffer = (self.buffer + chunk).split(b"\n")
            self.events += [json.loads(line) for line in lines]
        raise AssertionError(f"timed out waiting until {what}: {self.events[-5:]}")

    def all_follow(self) -> dict[str, Any]:
        """Wait for the state in which one replica leads and two follow it, with the same log."""

        def settled(event: dict[str, Any]) -> bool:
            if event["event"] != "state":
                return False
            roles = sorted(member["role"] for member in event["replicas"])
            lags = {member["lag"] for member in event["replicas"]}
            return roles == ["follower", "follower", "leader"] and lags == {0}

        return self.until(settled, "one leads and two follow")


@contextmanager
def up(directory: Path, *app: Any) -> Generator[Up]:
    """Start `leftfold up`, and stop it when the block exits, even after a failure."""
    running = Up(directory, *app)
    try:
        yield running
    finally:
        if running.process.poll() is None:
            running.process.send_signal(signal.SIGINT)
        running.process.communicate()


def newest_term(state: dict[str, Any]) -> int:
    """The highest term that a replica knows."""
    return max(member["term"] for member in state["replicas"])


def leftfold(*arguments: str) -> str:
    """Run one command, and return its output."""
    with redirect_stdout(io.StringIO()) as printed:
        assert call(arguments) == 0, printed.getvalue()
    return printed.getvalue()


@pytest.mark.long
def test_an_operators_commands_find_the_cluster_in_the_current_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with up(tmp_path / cluster.DEFAULT_DIRECTORY) as running:
        running.all_follow()
        addresses = Layout.load(cluster.DEFAULT_DIRECTORY).addresses
        assert find_cluster().addresses() == addresses
        for command in ("parked", "effects", "streams", "quarantined"):
            assert json.loads(leftfold(command, "--json"))
        assert json.loads(leftfold("status", "--json"))["state"] == "ready"
        wait_until(lambda: "forgets after 14" in leftfold("status"), "the period is set")
        assert "entry" in leftfold("snapshot")
    assert find_cluster().is_stopped
    readers = ["state Ledger main --at=1", "log", "log stat", "replay", "diff --from=1"]
    for arguments in [*map(str.split, readers), ["sql", "select 1"]]:
        past = processes.command.leftfold(*arguments, cwd=tmp_path)
        assert "Using leftfold-cluster/replica-" in past.stderr, arguments
    traced = processes.command.leftfold("trace", cwd=tmp_path)  # It may have no timings to show.
    assert "replica-" in traced.stdout or "leftfold-cluster has no command" in traced.stderr


@pytest.mark.long
def test_up_starts_a_cluster_that_supports_transfer_kill_pause_and_restart(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "cluster"
    with up(directory) as running:
        first = running.all_follow()
        options = ("--dir", str(directory))
        listed = json.loads(leftfold("members", *options, "--json"))
        assert [member["kind"] for member in listed["members"]] == ["voter"] * 3
        # If the machine stalled for a moment, another replica may lead.
        running.until(lambda event: event.get("leader") == listed["leader"], "they agree on it")

        assert call(["up", LEDGER, "--dir", str(directory)]) == 1
        assert "is already running, with replica 1, 2, 3" in capsys.readouterr().err
        assert call(["status", str(directory)]) == 0
        assert f"Using {directory}/replica-" in capsys.readouterr().err

        target = next(
            member["id"] for member in first["replicas"] if member["id"] != listed["leader"]
        )
        assert f"Replica {target} leads" in leftfold("transfer", str(target), *options)
        led = running.until(
            lambda event: event["event"] == "state" and event["leader"] == target,
            "the next leader leads",
        )
        next_term = newest_term(led)

        assert "is ready again" in leftfold("kill", str(target), "--wait", *options)
        assert state(Layout.load(directory))["replicas"][target - 1]["phase"] == "ready"
        running.until(
            lambda event: event.get("replica") == target and "signal 9" in event["text"], "it died"
        )
        running.until(
            lambda event: event.get("replica") == target and "is ready" in event["text"],
            "it is back",
        )
        after = running.all_follow()
        assert newest_term(after) > next_term

        assert "has resumed" in leftfold("pause", str(after["leader"]), "--seconds", "5", *options)
        running.all_follow()

        layout = Layout.load(directory)
        running.process.send_signal(signal.SIGINT)
        assert running.process.wait(DEADLINE_S) == 0
        assert not any(pids_of(replica) for replica in layout.replicas.values())
        assert [shm_leftovers(replica.directory) for replica in layout.replicas.values()] == [
            [],
            [],
            [],
        ]
        assert not any(member["alive"] for member in state(layout)["replicas"])
        assert {member["phase"] for member in state(layout)["replicas"]} == {"stopped"}
        for replica in layout.replicas.values():
            trace = (replica.directory / "raft-trace.jsonl").read_text()
            begun = json.loads(trace.partition("\n")[0])
            assert (begun["what"], begun["voters"]) == ("start", [1, 2, 3])
            options_kept = json.loads((replica.directory / "start.json").read_text())
            assert options_kept["election_ms"] == STEADY["election_ms"]

    with up(directory) as again:
        assert again.all_follow()["commit"] >= after["commit"]
        again.process.terminate()
        assert again.process.wait(DEADLINE_S) == 0
        assert not any(pids_of(replica) for replica in layout.replicas.values())


@pytest.mark.long
def test_a_handlers_failure_is_announced_and_its_traceback_is_kept(tmp_path, monkeypatch):
    directory = tmp_path / "cluster"
    (tmp_path / "dividing_app.py").write_text(
        "from leftfold import Actor, App, command\n"
        "class Divider(Actor[str]):\n"
        "    @command\n"
        "    def divide(self, by: int) -> int:\n"
        "        return 1 // by\n"
        "app = App(actors=[Divider])\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    divider = import_module("dividing_app").Divider
    with up(directory, "dividing_app:app", tmp_path) as running:
        running.all_follow()
        addresses = ",".join(f"{host}:{port}" for host, port in Layout.load(directory).addresses)
        with BlockingClient.connect(addresses) as client, pytest.raises(ActorFailed):
            client.at(divider, "a").divide(0)
        said = running.until(lambda event: "failed" in event.get("text", ""), "it is reported")

    assert "Divider.divide failed: ZeroDivisionError" in said["text"]
    assert str(directory / "output.txt") in said["text"]
    output = (directory / "output.txt").read_text()
    assert 'dividing_app.py", line 5, in Divider.divide' in output
    assert f"leftfold replay {directory}/replica-" in output


@pytest.mark.long
def test_a_replica_that_cannot_start_with_new_code_says_why(tmp_path: Path) -> None:
    directory, module = tmp_path / "cluster", tmp_path / "shown_app.py"
    module.write_text("from leftfold.actors.ledger import app\n")
    with up(directory, "shown_app:app", tmp_path) as running:
        running.all_follow()
        module.write_text("import no_such_library\n")
        leftfold("kill", "1", "--dir", str(directory))
        exited = running.until(lambda event: "exited with" in event.get("text", ""), "it exits")

    assert exited["replica"] == 1
    assert "needs no_such_library, which is not installed" in exited["text"]


def test_the_live_view_has_a_line_for_each_replica_including_a_dead_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    layout = Layout.bootstrap(tmp_path / "cluster", LEDGER, 3, 0)
    leader, dead = 3, 0
    metrics = {1: (0, 7, 1_234, 1_230), 2: (leader, 7, 1_234, 1_234), 3: (leader, 6, 1_000, 999)}
    for id, (role, term, commit, applied) in metrics.items():
        directory = layout.replicas[id].directory
        Counters.create(directory / "counters", schema())
        counters = Counters.attach(directory / "counters", CONSENSUS).counters
        counters["role"].set(role)
        counters["term"].set(term)
        counters["commit_index"].set(commit)
        counters["applied_index"].set(applied)
        pids = {"supervisor": dead if id == 3 else id}
        status = "starting" if id == 1 else "ready"
        (directory / "replica.json").write_text(json.dumps({"pids": pids, "state": status}))
    monkeypatch.setattr(cluster, "is_leftfold", lambda pid: pid != dead)

    console = Console(file=io.StringIO(), record=True, width=200)
    console.print(show(layout, ["replica 3  was killed by signal 9"], console.width))
    title, headings, *rows, notice = console.export_text().splitlines()

    assert title == f"{LEDGER} in {layout.directory}; Ctrl-C stops all replicas"
    assert headings.split() == ["replica", "address", "role", "term", "committed", "applied", "lag"]
    addresses = [f"{host}:{port}" for host, port in layout.addresses]
    assert [row.split() for row in rows] == [
        ["1", addresses[0], "starting", "7", "1,234", "1,230", "4"],
        ["2", addresses[1], "leader", "7", "1,234", "1,234", "0"],
        ["3", addresses[2], "dead", "6", "1,000", "999", "235"],
    ]
    assert notice == "replica 3  was killed by signal 9"

    narrow = Console(file=io.StringIO(), record=True, width=60)
    narrow.print(show(layout, ["an old message"] * 20 + ["a long one " * 10 + "end"], 60))
    lines = narrow.export_text().splitlines()
    assert lines[-1].endswith("end") and len(lines) < 24


@pytest.mark.long
def test_a_replica_that_lost_its_directory_is_not_recreated(tmp_path: Path) -> None:
    layout = Layout.bootstrap(tmp_path / "cluster", LEDGER, 3, 0)
    with up(layout.directory) as running:
        running.all_follow()
    shutil.rmtree(layout.replicas[2].directory)
    with up(layout.directory) as running:
        notice = running.until(lambda event: event.get("replica") == 2, "the remedy is printed")
        assert "has lost its directory, and its votes with it" in notice["text"]
        assert "--replace 2" in notice["text"]
        running.until(lambda event: "leads term" in event.get("text", ""), "the others agree")
        assert not layout.replicas[2].directory.exists()


@pytest.mark.campaign
def test_a_sole_replica_that_lost_its_directory_is_not_recreated(tmp_path: Path) -> None:
    layout = Layout.bootstrap(tmp_path / "cluster", LEDGER, 1, 0)
    shutil.rmtree(layout.replicas[1].directory)
    with up(layout.directory) as running:
        running.until(
            lambda event: "no other replica has" in event.get("text", ""), "the remedy is printed"
        )
        assert running.process.wait(DEADLINE_S) == 1


def test_a_chosen_port_is_reserved_until_a_server_takes_it() -> None:
    (port,) = free_ports("127.0.0.3", 1)

    with socket.socket() as probe, pytest.raises(OSError, match="in use"):
        probe.bind(("127.0.0.3", port))
    socket.create_server(("127.0.0.3", port)).close()


def test_a_port_in_use_is_an_error_and_creates_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (port,) = free_ports("127.0.0.3", 1)
    with socket.create_server(("127.0.0.3", port)):
        assert call(["up", LEDGER, "--dir", str(tmp_path / "new"), "--port", str(port)]) == 1

    assert f"Port {port} on 127.0.0.3 is in use" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_a_replica_joins_a_running_cluster_with_one_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Once removed, it exits with an explanation. A join that cannot listen uses up no id."""
    directory = tmp_path / "cluster"
    with up(directory) as running:
        running.all_follow()
        layout = Layout.load(directory)
        replica = layout.add(4, 0)
        host, port = layout.addresses[0]
        with socket.create_server((replica.host, 0)) as taken:
            port_taken = str(taken.getsockname()[1])
            location = ("--dir", str(replica.directory), "--peer-address", replica.peer_address)
            assert call(["join", f"{host}:{port}", *location, "--port", port_taken]) == 1
        assert "is in use by another program" in capsys.readouterr().err
        assert not replica.directory.exists()

        def join(*options: str) -> subprocess.Popen[str]:
            return subprocess.Popen(
                [
                    *(sys.executable, "-P", "-m", "leftfold.tools", "join", f"{host}:{port}"),
                    *("--dir", str(replica.directory), "--peer-address", replica.peer_address),
                    *("--port", "0", f"--end-with={os.getpid()}", *options),
                ],
                stderr=subprocess.PIPE,
                text=True,
            )

        joining = join()
        location = ("--dir", str(directory))

        def kinds() -> dict[int, str]:
            membership = json.loads(leftfold("members", *location, "--json"))
            return {member["id"]: member["kind"] for member in membership["members"]}

        wait_until(lambda: kinds().get(4) == "voter", "the new member is a voter")
        joining.kill()
        joining.communicate(timeout=DEADLINE_S)
        wait_until(lambda: not pids_of(replica), "all of its processes are gone")
        shutil.rmtree(replica.directory)
        joining = join()
        _, errors = joining.communicate(timeout=DEADLINE_S)
        assert joining.returncode == 1 and "replace it with --replace 4" in errors
        joining = join("--replace", "4")
        wait_until(lambda: kinds().get(5) == "voter", "it is back, under a new id")
        assert [*kinds()] == [1, 2, 3, 5]
        wait_until(
            lambda: json.loads(leftfold("members", *location, "--json"))["settled"],
            "its promotion is committed",
        )
        leftfold("members", "remove", "5", *location)
        assert 5 not in kinds()
        _, errors = joining.communicate(timeout=DEADLINE_S)
        assert joining.returncode == 1
        assert "Replica 5 " in errors and "remove its directory" in errors


@pytest.mark.long
def test_a_learner_is_added_catches_up_is_promoted_and_votes(tmp_path: Path) -> None:
    """A quorum is three of four voters, so the new member's vote is needed while the leader is
    stopped.
    """
    directory = tmp_path / "cluster"
    options = ("--dir", str(directory))

    def members(*arguments: str) -> dict[int, dict[str, Any]]:
        membership = json.loads(leftfold("members", *arguments, *options, "--json"))
        return {
            member["id"]: member | {"lacks": membership["last"] - member["match"]}
            for member in membership["members"]
        }

    with up(directory) as running:
        running.all_follow()
        layout = Layout.load(directory)
        replica = layout.add(4, 0)
        notice = leftfold("members", "add", replica.peer_address, *options)
        assert f"--peer-address {replica.peer_address}" in notice
        assert "round trip: " in notice and "sync: " in notice
        assert members()[4]["kind"] == "joining"
        assert 4 not in members("remove", "4")
        assert members("add", replica.peer_address, "--learner")[5]["kind"] == "learner"
        host, port = layout.addresses[0]
        joining = subprocess.Popen(
            [
                *(sys.executable, "-P", "-m", "leftfold.tools", "join", f"{host}:{port}"),
                *("--dir", str(replica.directory), "--peer-address", replica.peer_address),
                *("--port", "0", f"--end-with={os.getpid()}", "--learner"),
            ]
        )
        wait_until(lambda: 6 in members(), "it replaces the member that was added for it")
        assert [*members()] == [1, 2, 3, 6]
        wait_until(lambda: not members()[6]["lacks"], "it has caught up")
        assert members()[6]["kind"] == "learner"
        assert members("promote", "6")[6]["kind"] == "voter"

        leader = wait_until(lambda: leader_of(layout), "a leader")
        send_signal(layout.replicas[leader], signal.SIGSTOP)
        try:
            wait_until(lambda: leader_of(layout) not in (0, leader), "the others agree")
        finally:
            send_signal(layout.replicas[leader], signal.SIGCONT)
        joining.terminate()
        assert joining.wait(DEADLINE_S) == 0


def test_the_app_defaults_to_the_one_in_the_config_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    assert call(["up"]) == 1
    assert "as in `leftfold up shop:app`" in capsys.readouterr().err

    (tmp_path / "leftfold.toml").write_text('[run]\napp = "unwritten:app"\n')
    assert call(["up"]) == 1
    assert "There is no module unwritten" in capsys.readouterr().err


@pytest.mark.parametrize(
    "command",
    [
        ("work",),
        ("export", "--to", "x"),
        ("import", "--from", "x"),
        ("deploy", "systemd"),
        ("types",),
    ],
)
def test_every_command_that_needs_an_app_takes_the_one_in_the_config_file(
    command, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "leftfold.toml").write_text(f'[run]\napp = "{LEDGER}"\n')

    def app_of(*given):
        return cli.parse_args([*command, *given], exit_on_error=False)[1].arguments["app"]

    assert app_of() == LEDGER
    assert app_of("other:app") == "other:app"


def announced(directory, *events):
    """What `up` says about these events of replica 1."""
    runner = ClusterRunner(Members(Layout.bootstrap(directory, LEDGER, 1, 0)), 1.0, as_json=True)
    try:
        for event in events:
            runner._report(1, event)
    finally:
        runner.output.close()
    return "\n".join(runner.lines)


def test_up_shows_the_warnings_that_run_shows_but_not_its_routine_events(tmp_path):
    text = announced(
        tmp_path / "cluster",
        {"event": "lost", "events": 3},
        {"event": "warning", "sentence": "The disk is nearly full."},
        {"event": "overrun", "budget_ms": 10},
        {"event": "overrun", "budget_ms": 10, "is_build_change": True},
        {"event": "quarantined", "new": 0, "ended": 1, "count": 0, "newest": []},
        {"event": "snapshot", "index": 1, "bytes": 1, "seconds": 1},
        {"event": "replaying", "applied": 1, "last": 2},
    )

    assert [line.partition("replica 1  ")[2] for line in text.splitlines()] == [
        "3 messages were dropped: the output could not keep up.",
        "The disk is nearly full.",
        f"has been in one handler for 10 ms (stack in {tmp_path}/cluster/output.txt)",
        f"is converting its state for another build (stack in {tmp_path}/cluster/output.txt)",
        "Quarantined actors are back in service.",
    ]


def test_a_replica_that_stops_after_repeated_crashes_keeps_the_reason(tmp_path):
    member = Member(LEDGER, Layout.bootstrap(tmp_path / "cluster", LEDGER, 1, 0).replica(1))
    event = json.dumps({"event": "parked", "error": "logic died three times at entry 7"})
    with subprocess.Popen(["echo", event], stdout=subprocess.PIPE) as member.process:
        assert len([*member.events()]) == 1

    assert member.failure == "logic died three times at entry 7"


def test_the_directory_of_one_replica_is_refused_with_the_way_to_start_it(tmp_path: Path) -> None:
    restored = Layout.bootstrap(tmp_path / "cluster", LEDGER, 1, 0).directory / "replica-1"

    with pytest.raises(OperatorError, match=r"one replica.*`leftfold run .*replica-1`"):
        Layout.bootstrap(restored, LEDGER, 3, 0)


def test_a_replica_that_fails_with_its_directory_gone_has_a_reason(tmp_path):
    assert _last_line(tmp_path / "gone/output.txt") == "the cluster's directory was removed"
