"""`leftfold run` and `leftfold status` with real processes: ready, Ctrl-C, kill -9."""

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import counting
import pytest
from processes.replica import APPS, DEADLINE_S, shm_leftovers, wait_until
from processes.turns import CLUSTER_TURNS
from samples.written_log import WrittenLog

from leftfold.tools.cli import call
from leftfold.tools.commands.parts.run_display import Display
from leftfold.tools.replicas.local_cluster import free_ports
from leftfold.tools.replicas.status_file import is_leftfold

APP = "leftfold.actors.ledger:app"


class Run:
    """One `leftfold run`, with what it prints in files."""

    def __init__(self, directory: Path, *arguments: str, app: str = APP) -> None:
        self.directory = directory
        number = len(list(directory.parent.glob("*.out")))
        self.out = directory.with_suffix(f".{number}.out")
        self.err = directory.with_suffix(f".{number}.err")
        with self.out.open("wb") as out, self.err.open("wb") as err:
            self.process = subprocess.Popen(
                [
                    *(sys.executable, "-P", "-m", "leftfold.tools", "run", app),
                    *("--dir", str(directory), "--port", "0", *arguments),
                ],
                stdout=out,
                stderr=err,
                cwd=APPS,
            )

    def wait_for(self, wanted: str) -> str:
        """Wait until stdout contains this string, and return all of stdout."""

        def matching_output() -> str | None:
            text = self.out.read_text(errors="replace")
            assert self.process.poll() is None or wanted in text, self.err.read_text()
            return text if wanted in text else None

        output: str = wait_until(matching_output, f"{wanted} on stdout")
        return output


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path / "data"
    assert shm_leftovers(tmp_path / "data") == []


def status_of(directory: Path, capsys: pytest.CaptureFixture[str], code: int = 0) -> dict[str, Any]:
    def poll() -> dict[str, Any] | None:
        capsys.readouterr()
        if call(["status", str(directory), "--json"]) != code:
            return None
        report: dict[str, Any] = json.loads(capsys.readouterr().out)
        return report

    report: dict[str, Any] = wait_until(poll, f"status exits with {code}")
    return report


@pytest.mark.long
def test_a_replica_says_that_it_is_ready_and_ctrl_c_stops_it_without_a_traceback(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    running = Run(directory, "--health", "0")
    ready = running.wait_for("Ready on")
    report = status_of(directory, capsys)
    health = re.search(r"Health at (\S+)/livez", running.err.read_text())
    assert health is not None
    with urllib.request.urlopen(f"{health[1]}/leader", timeout=DEADLINE_S) as response:
        assert response.read() == b"leads\n"
    running.process.send_signal(signal.SIGINT)
    code = running.process.wait(DEADLINE_S)

    assert ready.startswith(f"Ready on 127.0.0.1:{report['port']}, data in {directory}")
    for name, process in report["processes"].items():
        assert f"{name} {process['pid']}" in ready
        assert process["alive"]
    assert report["state"] == "ready"
    assert report["indices"]["applied"] == 1
    assert report["hops"]["journal"]["fsync_ns"]["count"] >= 1
    assert code == 0
    assert "Traceback" not in running.err.read_text()
    assert running.err.read_text().endswith("Stopped.\n")
    assert status_of(directory, capsys, code=3)["state"] == "stopped"


@pytest.mark.campaign
def test_status_works_for_a_replica_that_was_killed(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    running = Run(directory)
    running.wait_for("Ready on")
    wait_until(lambda: status_of(directory, capsys)["indices"]["durable"], "the entry is counted")
    pids = [process["pid"] for process in status_of(directory, capsys)["processes"].values()]
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):  # The kernel kills them with the first.
            os.kill(pid, signal.SIGKILL)
    running.process.wait(DEADLINE_S)
    wait_until(lambda: not any(is_leftfold(pid) for pid in pids), "all five are gone")

    report = status_of(directory, capsys, code=3)
    call(["status", str(directory)])

    output = capsys.readouterr().out
    assert not report["alive"]
    assert report["indices"]["durable"] == 1
    assert "dead (it was ready)" in output
    assert "(gone)" in output
    assert len(output.splitlines()) < 10 and "p99.9" not in output

    call(["status", str(directory), "--verbose"])
    verbose = capsys.readouterr().out
    assert verbose.startswith(output) and "p99.9" in verbose and "in use" in verbose


@pytest.mark.long
def test_with_json_every_event_is_an_object(directory: Path) -> None:
    running = Run(directory, "--json")
    running.wait_for('"ready"')
    running.process.terminate()
    code = running.process.wait(DEADLINE_S)

    events = [json.loads(line) for line in running.out.read_text().splitlines()]
    names = [event["event"] for event in events]
    ready = events[names.index("ready")]
    assert code == 0
    assert names[0] == "starting"
    assert names[-1] == "stopped"
    assert ready["address"][0] == "127.0.0.1"
    assert ready["index"] == 1


@pytest.mark.campaign
def test_a_process_that_is_killed_is_named_and_all_four_start_again(tmp_path: Path) -> None:
    """The directory's name is not valid UTF-8."""
    directory = tmp_path / os.fsdecode(b"donn\xe9es")
    running = Run(directory)
    running.wait_for("Ready on")
    pids = json.loads((directory / "replica.json").read_text())["pids"]
    os.kill(pids["journal"], signal.SIGKILL)

    output = wait_until(
        lambda: (
            (running.out.read_text(errors="replace").count("Ready on") == 2)
            and running.err.read_text()
        ),
        "ready again",
    )

    running.process.terminate()
    assert running.process.wait(DEADLINE_S) == 0
    assert "The journal process was killed by signal 9" in output


@pytest.mark.long
def test_a_second_replica_in_the_same_directory_is_refused(directory: Path) -> None:
    first = Run(directory)
    first.wait_for("Ready on")

    second = Run(directory)
    code = second.process.wait(DEADLINE_S)

    first.process.terminate()
    first.process.wait(DEADLINE_S)
    assert code == 1
    assert "is in use by pid" in second.err.read_text()
    assert len(second.err.read_text().splitlines()) == 1


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["--port", "TAKEN"], "Port TAKEN on 127.0.0.1 is in use by another program"),
        (["--port", "0", "--resp", "TAKEN"], "choose another port with --resp."),
        (["--port", "0", "--peer-address", "127.0.0.1:TAKEN"], "with --peer-address."),
        (["--port", "0", "--host", "192.0.2.1"], "192.0.2.1 is not an address of this machine"),
        (["--port", "0", "--host", "no host"], "'no host' is not an address of this machine"),
        (["--port", "0", "--host", "a..b"], "'a..b' is not an address of this machine"),
        (["--port", "0", "--host", ""], "An empty host is not a valid address"),
        (["--port", "0", "--host", "0.0.0.0"], "0.0.0.0 can be reached from other machines"),
        (
            [
                *("--port", "0", "--tls-certificate", "no.pem"),
                *("--tls-key", "no.pem", "--tls-authority", "no.pem"),
            ],
            "no.pem is not a CA certificate",
        ),
        (
            [
                *("--port", "TAKEN", "--cluster", "ab" * 16),
                *("--peer-address", "127.0.0.1:1", "--member", "1=127.0.0.1:1"),
            ],
            "Port TAKEN on 127.0.0.1 is in use by another program",
        ),
    ],
)
def test_a_bad_listener_option_is_a_one_line_error_and_creates_nothing(
    arguments: list[str],
    expected: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = str(server.getsockname()[1])
        code = call(["run", APP, *(argument.replace("TAKEN", port) for argument in arguments)])

    output = capsys.readouterr()
    assert code == 1
    assert output.out == ""
    assert expected.replace("TAKEN", port) in output.err
    assert output.err.count("\n") == 1
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_a_later_start_on_a_port_in_use_says_so_before_it_starts_anything(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first = Run(directory)
    first.wait_for("Ready on")
    first.process.terminate()
    assert first.process.wait(DEADLINE_S) == 0
    before = (directory / "replica.json").read_bytes()

    with socket.create_server(("127.0.0.1", 0)) as server:
        port = str(server.getsockname()[1])
        code = call(["run", APP, "--dir", str(directory), "--port", port])

    output = capsys.readouterr()
    assert code == 1
    assert output.out == ""
    assert output.err.count("\n") == 1
    assert "is in use by another program" in output.err
    assert (directory / "replica.json").read_bytes() == before


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("nowhere:app", "There is no module nowhere"),
        ("leftfold.actors.ledger:ap", "write leftfold.actors.ledger:app"),
        ("leftfold.actors.ledger:Deposit", "is not an App"),
        ("bank.py", "write bank:app"),
        ("bank", "write module:attribute"),
    ],
)
def test_a_missing_app_is_a_one_line_error(
    name: str, expected: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    code = call(["run", name, "--dir", str(tmp_path / "data")])

    output = capsys.readouterr()
    assert code == 1
    assert expected in output.err
    assert len(output.err.splitlines()) == 1
    assert not (tmp_path / "data").exists()


def test_member_without_cluster_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["--dir", str(tmp_path / "data"), "--member", "1=127.0.0.1:7800"]

    assert call(["run", APP, *arguments]) == 1
    assert "give --cluster too" in capsys.readouterr().err
    assert not (tmp_path / "data").exists()


@pytest.mark.long
def test_a_cluster_is_bootstrapped_with_one_command_per_machine(tmp_path: Path) -> None:
    """Each command lists all members; loopback addresses stand in for machines. If a list omits a
    member, the cluster does not form until that is fixed. Later starts need only the directory.
    """
    CLUSTER_TURNS.wait()
    hosts = {id: f"127.0.0.{1 + id}" for id in (1, 2, 3)}
    members = {id: f"{host}:{free_ports(host, 1)[0]}" for id, host in hosts.items()}

    def start(id: int, *listed: int) -> Run:
        named = [word for member in listed for word in ("--member", f"{member}={members[member]}")]
        return Run(
            tmp_path / str(id),
            *("--cluster", "ab" * 16, "--replica", str(id), *named),
            *("--host", hosts[id], "--peer-address", members[id]),
        )

    first, forgetful = start(1, 1, 2, 3), start(3, 1, 3)
    for running in (first, forgetful):
        expected = f"only here 2={members[2]}"
        wait_until(lambda run=running, expected=expected: expected in run.err.read_text(), expected)
    forgetful.process.terminate()
    assert forgetful.process.wait(DEADLINE_S) == 0

    started = [first, start(2, 1, 2, 3), start(3, 1, 2, 3)]
    for running in started:
        running.wait_for("Ready on")
    for running in started:
        running.process.terminate()
    assert [running.process.wait(DEADLINE_S) for running in started] == [0, 0, 0]

    started = [Run(tmp_path / str(id)) for id in hosts]
    for id, running in zip(hosts, started, strict=True):
        assert f"Ready on {hosts[id]}:" in running.wait_for("Ready on")
    for running in started:
        running.process.terminate()
    assert [running.process.wait(DEADLINE_S) for running in started] == [0, 0, 0]
    assert [shm_leftovers(running.directory) for running in started] == [[], [], []]


def test_without_a_terminal_progress_is_printed_as_timestamped_lines(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    display = Display(tmp_path)
    overrun = {"index": 7, "ordinal": 1, "message": 3, "budget_ms": 10, "stack": "X"}
    size, rate = {"index": 9, "of": 9 << 20}, 2.0 * 2**20
    for event, fields in (
        ("restoring", size | {"bytes": 3 << 20, "rate": rate, "left_s": 3.0}),
        ("restoring", size | {"bytes": 9 << 20, "rate": 0.0}),
        ("replaying", {"applied": 100, "last": 1000, "rate": 300.0, "left_s": 3.0}),
        ("overrun", overrun | {"replaying": False}),
        ("output", {"process": "logic", "line": "printed by a [handler]"}),
        ("parked", {"error": "Parked: [the] command."}),
        ("snapshot", {"index": 7, "bytes": 2 << 20, "seconds": 1.5}),
    ):
        display.observe(event, fields, 1_800_000_000.25)

    lines = capsys.readouterr().err.splitlines()
    assert {line[:25] for line in lines} == {"2027-01-15T08:00:00.250Z "}
    assert [line[25:] for line in lines] == [
        "Restoring the snapshot: 3 of 9 MiB, 2 MiB/s, 3 s left.",
        "Replaying: 100 of 1000 entries, 300 entries/s, 3 s left.",
        "The handler at 7.1 (message 3) has been running for more than 10 ms. Its stack:",
        "X",
        "logic: printed by a [handler]",
        "Parked: [the] command.",
        "Snapshot of entry 7: 2.0 MiB in 1.5 s.",
    ]


def test_each_recovery_is_timed_from_its_own_start(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    display = Display(tmp_path)
    for began_s, ready_s in ((100, 105), (200, 204), (300, 301)):
        display.quiet_until_s = began_s + 3
        for now_s, event, fields in (
            (began_s, "restoring", {"bytes": 0, "of": 900}),
            (ready_s, "restoring", {"bytes": 900, "of": 900}),
            (ready_s, "ready", {"address": ("127.0.0.1", 7700), "index": 9}),
        ):
            with monkeypatch.context() as patch:
                patch.setattr("time.monotonic", lambda now_s=now_s: now_s)
                display.observe(event, fields, 1_800_000_000.25)

    output = capsys.readouterr()
    assert [
        line.partition("index 9")[2].partition(" (")[0] for line in output.out.splitlines()
    ] == [
        ", after 5.0 s of recovery",
        ", after 4.0 s of recovery",
        "",
    ]
    assert [line[25:] for line in output.err.splitlines()] == ["Restoring the snapshot."] * 2


def test_an_overrun_during_replay_suggests_skip(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    overrun = {"index": 7, "ordinal": 1, "message": 3, "budget_ms": 10, "stack": "X"}
    Display(tmp_path).observe("overrun", overrun | {"replaying": True}, 0.0)

    assert "start with --skip 7.1" in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.long
def test_a_quarantine_is_reported_at_each_start_and_in_the_status(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`run`, `status` and `stat` all show the actor, key, handler, position and reason. The log has
    cluster version 1, in which an exception quarantines the actor.
    """
    with contextlib.closing(WrittenLog.create(directory, counting.app, "counting:app")) as log:
        log.commands(log.command("alice", counting.Fail()))
    running = Run(directory, app="counting:app")
    running.wait_for("Ready on")
    expected = (
        "Counter 'alice' is quarantined: Counter.fail failed at 3.0: RuntimeError: as asked (A10"
    )
    wait_until(lambda: expected in running.err.read_text(), "the quarantine is reported")
    report = status_of(directory, capsys)
    running.process.terminate()
    assert running.process.wait(DEADLINE_S) == 0

    assert report["quarantined"]["count"] == 1
    assert report["quarantined"]["newest"][0]["key"] == "alice"
    for command, code in (("status", 3), ("stat", 0)):
        assert call([command, str(directory)]) == code
        assert expected in " ".join(capsys.readouterr().out.split())

    again = Run(directory, app="counting:app")
    again.wait_for("Ready on")
    wait_until(lambda: expected in again.err.read_text(), "it is reported again")
    again.process.terminate()
    assert again.process.wait(DEADLINE_S) == 0


def test_status_of_a_directory_without_a_replica_is_an_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(["status", str(tmp_path)]) == 1
    assert "holds no replica" in capsys.readouterr().err


@pytest.mark.long
def test_status_watch_runs_until_ctrl_c(directory: Path) -> None:
    running = Run(directory)
    running.wait_for("Ready on")
    watching = subprocess.Popen(
        [
            *(sys.executable, "-P", "-m", "leftfold.tools", "status", str(directory)),
            *("--watch", "--json"),
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert watching.stdout is not None
    reports = [json.loads(watching.stdout.readline()) for _ in range(2)]
    watching.send_signal(signal.SIGINT)
    _, errors = watching.communicate(timeout=DEADLINE_S)
    running.process.terminate()

    assert running.process.wait(DEADLINE_S) == 0
    assert [report["state"] for report in reports] == ["ready", "ready"]
    assert reports[1]["rates_per_s"].keys() >= {"commands", "entries"}
    assert watching.returncode == 130
    assert errors == ""
