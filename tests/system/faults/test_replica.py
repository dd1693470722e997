"""A real replica answers each command exactly once, even when its processes are killed, and stops
and starts as its operator expects.

Each test runs a supervisor and its four processes in their own directory. Clients check every
answer (wire_clients.py), processes are killed with kill -9, and every wait is for a condition. The
longer tests are in test_replica_campaign.py.
"""

import contextlib
import json
import os
import pty
import pwd
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import attrs
import pytest
from counting import Add, Read
from processes.pauses import pause
from processes.replica import (
    DEADLINE_S,
    RunningReplica,
    read_metric,
    refusal,
    replica,
    shm_leftovers,
    wait_until,
)
from processes.wire_clients import (
    ADD,
    ADD_LATER,
    DAWDLE,
    EXIT,
    FAIL,
    CheckingClient,
    checking_clients,
    connected,
    make_progress,
    port_of,
    total_of,
)

from leftfold import BlockingClient, DiskFull
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.replica.config import TransportLimits
from leftfold.runtime.replica.topology import PROCESSES
from leftfold.tools.cli import call
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.replicas.status_file import is_leftfold

YEAR_S = 365 * 86_400.0


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """The replica's directory. The replica must leave nothing in shared memory after the test."""
    path = tmp_path / "replica"
    yield path
    assert shm_leftovers(path) == []
    wait_until(lambda: not processes_of(path), "its processes exit, including a snapshot's child")


def processes_of(directory: Path) -> list[int]:
    """The ids of a replica's running processes, each of which has the directory in its title."""
    pids: list[int] = []
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            title = (entry / "cmdline").read_bytes() if entry.name.isdecimal() else b""
            if title.startswith(b"leftfold: ") and os.fsencode(directory) in title:
                pids.append(int(entry.name))
    return pids


def finish_all(clients: list[CheckingClient]) -> None:
    """Wait until every client has all its answers, each of them correct."""
    for checker in clients:
        checker.finish()


# Answers


@pytest.mark.long
def test_a_repeated_command_gets_the_same_answer_even_after_restarts(directory: Path) -> None:
    """Commands are durable, and so are their answers, until the client confirms that it has
    them."""
    with replica(directory) as running, connected(running) as client:
        first = client.ask(1, ADD, amount=5)
        assert total_of(first) == {"value": 5, "commands": 1}
        assert client.ask(1, ADD, amount=5) == first
        assert client.read() == {"value": 5, "commands": 1}
        with connected(running, client.session) as other:
            # After a connection was lost, the client gets its answers on the next one.
            assert isinstance(other.opened, frames.Reply) and other.opened.last_request == 1
            assert other.ask(1, ADD, amount=5) == first
        running.kill("logic")
        running.wait_for("ready", generation=2)
        with connected(running, client.session) as second:
            assert second.ask(1, ADD, amount=5) == first
        client.close()
        assert running.stop() == 0

    with replica(directory) as running, connected(running, client.session) as third:
        assert isinstance(third.opened, frames.Reply) and third.opened.last_request == 1
        assert third.ask(1, ADD, amount=5) == first
        assert third.read() == {"value": 5, "commands": 1}
        assert total_of(third.ask(2, ADD, amount=1)) == {"value": 6, "commands": 2}
        assert third.ask(1, ADD, amount=5).status == Status.ANSWER_FORGOTTEN
        assert third.read() == {"value": 6, "commands": 2}


# Killed processes


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("process", PROCESSES)
def test_no_answer_is_lost_when_one_process_is_killed(directory: Path, process: str) -> None:
    """All four processes are restarted. Every answer is correct and arrives once."""
    with replica(directory) as running, checking_clients(lambda: port_of(directory)) as clients:
        make_progress(clients)
        old = {name: running.pid(name) for name in PROCESSES}
        running.kill(process)
        status = running.wait_for("ready", generation=2)
        assert not set(old.values()) & {status["pids"][name] for name in PROCESSES}
        make_progress(clients)
        finish_all(clients)
        for checker in clients:
            with connected(running) as client:
                assert client.read(checker.key) == {
                    "value": checker.total,
                    "commands": checker.asked,
                }
        assert [death["process"] for death in running.events("died")] == [process]
        client.close()
        assert running.stop() == 0


@pytest.mark.long
def test_the_ports_stay_reserved_while_the_gateway_is_replaced(directory: Path) -> None:
    """The kernel may give a port that can be bound to any outgoing connection."""
    with replica(directory, "leftfold.actors.cache:app", port=0, resp_port=0) as running:
        before = running.status()
        pause(running.process.pid)
        running.kill("gateway")
        wait_until(lambda: not is_leftfold(before["pids"]["gateway"]), "the gateway is gone")
        for port in (before["port"], before["resp_port"]):
            with socket.socket() as other, pytest.raises(OSError, match="in use"):
                other.bind(("127.0.0.1", port))
        running.process.send_signal(signal.SIGCONT)
        after = running.wait_for("ready", generation=2)
    assert (after["port"], after["resp_port"]) == (before["port"], before["resp_port"])


@pytest.mark.campaign
def test_killing_the_supervisor_ends_all_processes_and_the_next_start_recovers(
    directory: Path,
) -> None:
    with checking_clients(lambda: port_of(directory)) as clients:
        with replica(directory) as running:
            make_progress(clients)
            running.kill("supervisor")
            wait_until(lambda: not processes_of(directory), "the four processes to exit")
            assert running.process.wait(DEADLINE_S) == -signal.SIGKILL
            assert shm_leftovers(directory) == []
        with replica(directory) as running:
            make_progress(clients)
            finish_all(clients)
            assert running.stop() == 0
    applied = {checker.key: checker.total for checker in clients}
    with replica(directory) as running, connected(running) as client:
        assert {key: client.read(key)["value"] for key in applied} == applied


# Stopping


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGHUP])
def test_sigint_and_sighup_let_the_replica_answer_accepted_commands_and_stop(
    directory: Path, signal_number: signal.Signals
) -> None:
    """Accepted commands are answered, all others are not applied, and the exit code is 0."""
    answered = 0
    with replica(directory) as running, connected(running) as client:
        client.send(
            b"".join(
                frames.command(ADD, client.session, request, request, b"a", b"\x81\xa6amount\x01")
                for request in range(1, 3001)
            )
        )
        running.process.send_signal(signal_number)
        with contextlib.suppress(ConnectionError):
            while True:
                frame = client.receive()
                if isinstance(frame, frames.Reply):
                    answered += 1
                    assert frame.request == answered
                    assert total_of(frame)["value"] == answered
        assert running.process.wait(DEADLINE_S) == 0
        assert running.status()["state"] == "stopped"

    with replica(directory) as running, connected(running, client.session) as again:
        assert isinstance(again.opened, frames.Reply)
        assert again.opened.last_request == answered


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("hears_of_it", [True, False])
def test_a_closed_terminal_stops_the_replica_cleanly(directory: Path, hears_of_it: bool) -> None:
    """Every write to the terminal fails then, also before the kernel's SIGHUP has arrived."""
    run = ["-m", "leftfold.tools", "run", "leftfold.actors.ledger:app", "--port=0", "--dir"]
    pid, terminal = pty.fork()
    if pid == 0:
        signal.signal(signal.SIGHUP, signal.SIG_DFL if hears_of_it else signal.SIG_IGN)
        os.execv(sys.executable, [sys.executable, *run, str(directory)])
    record = directory / "replica.json"
    wait_until(lambda: record.exists() and '"ready"' in record.read_text(), "it is ready")
    os.close(terminal)
    if not hears_of_it:
        os.kill(pid, signal.SIGTERM)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
    assert json.loads(record.read_text())["state"] == "stopped"


@pytest.mark.long
def test_a_second_signal_stops_the_replica_immediately(directory: Path) -> None:
    """A handler that runs for an hour delays the first stop, but not the second."""
    with replica(directory, drain_s=3600.0) as running, connected(running) as client:
        client.ask(1, ADD, amount=1)
        client.command(2, DAWDLE, "a", seconds=3600.0)
        wait_until(lambda: running.events("overrun"), "the handler runs")
        running.process.send_signal(signal.SIGTERM)
        running.wait_for("draining")
        assert running.process.poll() is None
        running.process.send_signal(signal.SIGTERM)
        assert running.process.wait(DEADLINE_S) == 0


@pytest.mark.long
def test_a_signal_during_startup_stops_the_replica_immediately(directory: Path) -> None:
    """No client has been served yet, so there is nothing to drain, however long the drain timeout
    is."""
    with replica(directory, drain_s=3600.0) as running, connected(running) as client:
        client.command(1, DAWDLE, "a", seconds=3600.0)
        wait_until(lambda: running.events("overrun"), "the handler runs")
        running.kill("logic")
        wait_until(lambda: running.status()["generation"] == 2, "the second generation starts")
        running.process.send_signal(signal.SIGTERM)
        assert running.process.wait(DEADLINE_S) == 0


# Refused starts


@pytest.mark.long
def test_a_second_start_in_the_same_directory_is_refused(directory: Path) -> None:
    with replica(directory) as running, connected(running) as client:
        client.ask(1, ADD, amount=1)
        message = refusal(directory)
        assert f"in use by pid {running.process.pid}" in message
        assert running.status()["state"] == "ready"
        assert total_of(client.ask(2, ADD, amount=1))["value"] == 2


@pytest.mark.long
def test_a_start_with_a_bad_option_prints_one_line_and_changes_nothing(
    directory: Path, tmp_path: Path
) -> None:
    """The options are a port in use, an unknown module, and the directory of another app."""
    with replica(directory) as running, connected(running) as client:
        client.ask(1, ADD, amount=1)
        client.close()
        assert running.stop() == 0

    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        message = refusal(directory, port=port)
    assert f"Port {port}" in message and "--port" in message

    message = refusal(directory, app_directory=str(tmp_path))
    assert "no module counting" in message

    message = refusal(directory, app="leftfold.actors.ledger:app")
    assert "counting:app" in message and "leftfold.actors.ledger:app" in message

    with replica(directory) as running, connected(running) as client:
        assert client.read()["value"] == 1


@pytest.mark.long
def test_a_start_in_an_unwritable_directory_names_the_directory() -> None:
    """If the test runs as root, the replica runs as the user nobody, since root may write
    everywhere."""
    parent = Path(tempfile.mkdtemp())
    try:
        directory = parent / "replica"
        directory.mkdir(mode=0o555)
        parent.chmod(0o755)
        as_nobody: list[str] = []
        if os.geteuid() == 0:
            setpriv = shutil.which("setpriv")
            if setpriv is None:
                pytest.skip("root may write everywhere, and there is no setpriv to become nobody")
            nobody = pwd.getpwnam("nobody")
            as_nobody = [
                setpriv,
                f"--reuid={nobody.pw_uid}",
                f"--regid={nobody.pw_gid}",
                "--clear-groups",
            ]
            probe = [
                *as_nobody,
                sys.executable,
                "-c",
                "import leftfold.runtime.supervisor.supervisor",
            ]
            if subprocess.run(probe, capture_output=True, check=False).returncode:
                pytest.skip("the user nobody cannot read this installation")
        from processes.replica import RUNNER

        config = RunningReplica.configured(directory, "counting:app")
        result = subprocess.run(
            [*as_nobody, sys.executable, "-c", RUNNER, config.to_json()],
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
            cwd="/",
        )
        assert result.returncode == 1
        assert result.stderr.count("\n") == 1 and str(directory) in result.stderr
        assert "Permission denied" in result.stderr
        assert list(directory.iterdir()) == []
    finally:
        shutil.rmtree(parent)


@pytest.mark.long
def test_a_replica_serves_with_any_clock_and_log_time_never_goes_back(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The clock is right, a year ahead, right again, and a year behind. The session stays valid,
    and the operator is told."""
    with replica(directory) as running, connected(running) as client:
        client.ask(1, ADD, amount=1)
        client.close()
        assert running.stop() == 0
    before = log_times(directory)
    warnings = ("entry is 365 days old", "Log time is 365 days ahead", "Log time is 730 days ahead")
    for request, offset_s in enumerate((YEAR_S, 0, -YEAR_S), 2):
        with (
            replica(directory, wall_offset_s=offset_s) as running,
            connected(running, client.session) as client,
        ):
            assert total_of(client.ask(request, ADD, amount=1))["value"] == request
            client.close()
            if offset_s < 0:
                for command in ("status", "doctor"):
                    call([command, str(directory), "--json"])
                    assert warnings[-1] in capsys.readouterr().out
            assert running.stop() == 0
            assert warnings[request - 2] in running.output()
    times = log_times(directory)
    assert times == sorted(times)
    assert times[-1] - before[-1] > 0.99 * YEAR_S * 1e9


def log_times(directory: Path) -> list[int]:
    """The log time of every entry."""
    history = open_history(directory)
    return [header.time_ns for header, _ in history.entries(history.first, history.last)]


# A full disk


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """An 8 MiB file system."""
    mount_point = tmp_path / "disk"
    mount_point.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", str(mount_point)]
    if os.geteuid() or subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("a small disk needs permission to mount")
    try:
        yield mount_point
    finally:
        # A child of logic may still be exiting: the kernel kills it when logic is gone, and nothing
        # waits for it.
        umount = ["umount", str(mount_point)]
        wait_until(
            lambda: not subprocess.run(umount, capture_output=True, check=False).returncode,
            "the disk is free",
        )


@pytest.mark.long
def test_a_replica_with_a_full_disk_refuses_commands_and_loses_nothing(small_disk: Path) -> None:
    """Another program fills the disk: commands are refused, but queries are answered, also those
    of a new client. Once there is space again, commands are accepted."""
    limits = attrs.evolve(TransportLimits.smallest(), segment_bytes=2 * 1024 * 1024)
    with checking_clients(lambda: port_of(small_disk)) as clients:
        with replica(small_disk, limits=limits) as running, connected(running) as client:
            make_progress(clients)
            filler = small_disk / "somebody-elses"
            # All at once: if the file grew more slowly than the log, the disk would be full before
            # the replica refuses commands.
            with contextlib.suppress(OSError), filler.open("wb") as file:
                usage = os.statvfs(small_disk)
                with contextlib.suppress(OSError):
                    os.posix_fallocate(file.fileno(), 0, usage.f_bavail * usage.f_frsize)
                file.seek(0, os.SEEK_END)
                while True:
                    file.write(bytes(64 * 1024))
            wait_until(
                lambda: read_metric(small_disk, "consensus", "refused") > 0, "commands are refused"
            )
            assert client.read(clients[0].key)["commands"] > 0
            assert running.status()["state"] == "ready"
            newcomer = BlockingClient.connect(f"127.0.0.1:{running.port}", caller="ann")
            assert newcomer.query(clients[0].key, Read()).commands > 0
            with pytest.raises(DiskFull):
                newcomer.ask("new", Add(1))
            warning = wait_until(lambda: running.events("warning"), "the warning")[0]["sentence"]
            assert "nearly full" in warning and "Free some space" in warning
            filler.unlink()
            make_progress(clients)
            with newcomer:
                assert newcomer.ask("new", Add(1)).commands == 1
            finish_all(clients)
            client.close()
            assert running.stop() == 0
        with replica(small_disk, limits=limits) as running, connected(running) as client:
            for checker in clients:
                assert client.read(checker.key) == {
                    "value": checker.total,
                    "commands": checker.asked,
                }
    assert shm_leftovers(small_disk) == []


# Commands that misbehave


@pytest.mark.long
def test_a_command_that_crashes_logic_stops_the_replica_until_it_is_skipped(
    directory: Path,
) -> None:
    with replica(directory) as running, connected(running) as client:
        client.ask(1, ADD, amount=1)
        client.command(2, EXIT, "a")
        assert running.process.wait(DEADLINE_S) == 3
        record = json.loads((directory / "replica.json").read_text())
        assert record["state"] == "parked"
        assert len(running.events("died")) == 3
    history = open_history(directory)
    position = (
        next(
            index
            for index in reversed(range(history.last + 1))
            if starts_with_command(directory, index, EXIT)
        ),
        0,
    )
    position_string = f"{position[0]}.{position[1]}"
    assert position_string in record["error"] and f"message {EXIT}" in record["error"]
    message = refusal(directory)
    assert message == record["error"]
    assert f"--skip {position_string}" in message and "--retry" in message

    with (
        replica(directory, skip=(position,)) as running,
        connected(running, client.session) as client,
    ):
        skipped = client.ask(2, EXIT)
        assert skipped.status == Status.SKIPPED
        assert total_of(client.ask(3, ADD, unanswered=2, amount=1)) == {"value": 2, "commands": 2}
        generation = running.wait_for("ready")["generation"]
        running.kill("logic")
        running.wait_for("ready", generation + 1)
        client.close()
        assert running.stop() == 0
    with replica(directory) as running, connected(running, client.session) as client:
        assert client.ask(2, EXIT) == skipped
        assert client.read() == {"value": 2, "commands": 2}
        client.close()
        assert running.stop() == 0


def starts_with_command(directory: Path, index: int, message: int) -> bool:
    """Whether an entry's first slot is a command of this message."""
    return any(
        header.kind == 0
        and int.from_bytes(body[4:6], "little") == 3
        and int.from_bytes(body[6:8], "little") == message
        for header, body in open_history(directory).entries(index, index)
    )


@pytest.mark.campaign
def test_a_slow_handler_is_reported_with_its_stack(directory: Path) -> None:
    with replica(directory, handler_budget_ms=100) as running, connected(running) as client:
        client.ask(1, ADD, amount=1)
        client.command(2, DAWDLE, "a", seconds=1.0)
        overruns = wait_until(lambda: running.events("overrun"), "the overrun report")
        slow = client.receive()
        assert isinstance(slow, frames.Reply) and slow.status == Status.OK
        assert len(overruns) == 1
        assert (overruns[0]["index"], overruns[0]["ordinal"]) == (slow.index, slow.ordinal)
        assert overruns[0]["message"] == DAWDLE
        assert "in dawdle" in overruns[0]["stack"]
        assert running.events("died") == []


@pytest.mark.long
def test_an_endless_handler_is_reported_during_the_replay(directory: Path) -> None:
    """Its command was in the log before it ran, so every start replays it before clients are
    served."""
    with replica(directory, handler_budget_ms=100) as running, connected(running) as client:
        client.command(1, DAWDLE, "a", seconds=3600.0)
        wait_until(lambda: running.events("overrun"), "the handler runs")

    restarted = RunningReplica(directory, "counting:app", handler_budget_ms=100)
    try:
        # The second event in the output: the first was reported before the restart.
        overruns = wait_until(
            lambda: restarted.events("overrun")[1:], "a report of the stuck replay"
        )
        assert overruns[0]["replaying"]
        assert overruns[0]["message"] == DAWDLE
        assert "in dawdle" in overruns[0]["stack"]
        assert restarted.stop() == 0
    finally:
        restarted.end()

    skip = ((overruns[0]["index"], overruns[0]["ordinal"]),)
    with replica(directory, skip=skip) as running, connected(running) as client:
        assert total_of(client.ask(1, ADD, "b", amount=1))["value"] == 1


@pytest.mark.long
def test_an_actor_whose_handler_raises_stays_in_service(directory: Path) -> None:
    with replica(directory) as running, connected(running) as client:
        client.ask(1, ADD, "a", amount=1)
        failed = client.ask(2, FAIL, "a")
        assert failed.status == Status.FAILED
        assert failed.body.endswith(b"RuntimeError: as asked")
        assert total_of(client.ask(3, ADD, "a", amount=1))["value"] == 2
        assert total_of(client.ask(4, ADD, "b", amount=1))["value"] == 1
        assert running.events("died") == []
        running.kill("consensus")
        running.wait_for("ready", generation=2)
        with connected(running, client.session) as again:
            assert total_of(again.ask(5, ADD, "a", amount=1))["value"] == 3
            assert total_of(again.ask(6, ADD, "b", amount=1))["value"] == 2


# Time


@pytest.mark.campaign
def test_a_timer_fires_while_no_commands_arrive(directory: Path) -> None:
    with replica(directory) as running, connected(running) as client:
        set_at = client.ask(1, ADD_LATER, amount=5, delay_ns=300_000_000).index
        wait_until(
            lambda: read_metric(directory, "logic", "applied_index") > set_at, "the timer's entry"
        )
        assert client.read() == {"value": 5, "commands": 0}


@pytest.mark.long
def test_a_timer_fires_after_a_restart(directory: Path) -> None:
    with replica(directory) as running, connected(running) as client:
        client.ask(1, ADD_LATER, amount=5, delay_ns=2_000_000_000)
        running.kill("gateway")
        running.wait_for("ready", generation=2)
        with connected(running) as again:
            wait_until(lambda: again.read()["value"] == 5, "the timer fires")


@pytest.mark.long
def test_an_idle_replica_records_its_digest_and_then_writes_nothing(directory: Path) -> None:
    with replica(directory, idle_digest_ms=1) as running, connected(running) as client:
        before = client.ask(1, ADD, amount=1).index + 1
        wait_until(
            lambda: read_metric(directory, "journal", "durable_index") >= before,
            "the journal is quiet",
        )
        iterations = read_metric(directory, "gateway", "turns")
        batches = read_metric(directory, "journal", "batches")
        # Each idle iteration of the gateway's loop takes 0.1 s, or two Raft ticks.
        wait_until(
            lambda: read_metric(directory, "gateway", "turns") > iterations + 15,
            "15 idle iterations",
        )
        assert read_metric(directory, "journal", "batches") - batches <= 1
        assert client.read()["value"] == 1
        assert client.ask(2, ADD, amount=1).index == before + 1
