"""A real replica loses no acknowledged command under long and repeated faults: paused processes,
power cuts, failing syncs and kills.

One test sends a real order flow. Each test prints its seed; set LEFTFOLD_SEED to repeat its random
choices.
"""

import os
import random
import re
import signal
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import attrs
import pytest
from campaign_length import SHORT, rounds
from faults.disks import cut_power, failing_calls, loop_disk, mounted
from processes.pauses import pause
from processes.replica import RunningReplica, replica, shm_leftovers, wait_until
from processes.wire_clients import (
    ADD,
    CheckingClient,
    check_totals,
    checking_clients,
    connected,
    port_of,
    total_of,
)
from samples.domain_logs import PITCH, PITCH_ABSENT

from leftfold.actors import exchange
from leftfold.actors.machine.machine import Outputs
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import TransportLimits
from leftfold.runtime.replica.topology import PROCESSES
from leftfold.shm import Counters
from leftfold.tools.demo_traffic.order_flow import read_pitch, to_command
from leftfold.tools.history import fold
from leftfold.tools.history.log_reader import open_history

pytestmark = pytest.mark.campaign

ALL_PROCESSES = ("supervisor", *PROCESSES)
HALT_S = 3.0 if SHORT else 10.0
DISK_BYTES = 96 * 1024 * 1024
SMALL = attrs.evolve(TransportLimits.smallest(), segment_bytes=2 * 1024 * 1024)


@pytest.fixture
def rng() -> random.Random:
    """A random generator whose seed is printed if the test fails."""
    seed = int(os.environ.get("LEFTFOLD_SEED") or random.randrange(2**32))
    print(f"LEFTFOLD_SEED={seed}")
    return random.Random(seed)


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """The replica's directory. The replica must leave nothing in shared memory after the test."""
    yield tmp_path / "replica"
    assert shm_leftovers(tmp_path / "replica") == []


def make_progress(clients: Sequence[CheckingClient], answers: int) -> None:
    """Wait until all clients together have received this many more answers."""

    def answered() -> int:
        for checker in clients:
            if checker.failure is not None:
                raise checker.failure
        return sum(checker.answered for checker in clients)

    goal = answered() + answers
    wait_until(lambda: answered() >= goal, f"{answers} more answers")


def halt(running: RunningReplica) -> None:
    """Stop all five processes with SIGSTOP, the supervisor first."""
    pause(*map(running.pid, ALL_PROCESSES))


# Full rings


@pytest.mark.later_cases_long
@pytest.mark.parametrize("process", ALL_PROCESSES)
def test_no_answer_is_lost_when_a_process_is_stopped_until_the_rings_are_full(
    directory: Path, process: str
) -> None:
    """I12: any process may be paused for ten seconds under load. Afterward all rings drain, and
    every answer is correct."""
    with (
        replica(directory, limits=TransportLimits.smallest()) as running,
        checking_clients(lambda: port_of(directory), count=8, window=256) as clients,
    ):
        make_progress(clients, 1000)
        os.kill(running.pid(process), signal.SIGSTOP)
        threading.Event().wait(HALT_S)  # The duration of the halt is what is tested.
        os.kill(running.pid(process), signal.SIGCONT)
        make_progress(clients, 1000)
        check_totals(running, clients)
        assert running.events("died") == []
        metrics = Counters.read(directory / "counters")
        pauses = metrics["gateway"].counters["pauses"]
        waits = metrics["logic"].counters["waits_for_space"]
        print(f"{process} halted: the gateway paused {pauses} times, logic waited {waits} times")
        if process in ("consensus", "journal", "logic"):
            assert pauses, "ingress was never full, so the test proved nothing"
        assert running.stop() == 0


# Power cuts


def test_no_acknowledged_command_is_lost_in_a_power_cut(tmp_path: Path, rng: random.Random) -> None:
    """Five times, all processes are paused and the disk image is copied. A replica on the copy must
    have every acknowledged command."""
    image, disk = tmp_path / "image", tmp_path / "disk"
    serving = disk / "replica"
    with checking_clients(lambda: port_of(serving), count=4) as clients:
        with loop_disk(image, disk, DISK_BYTES), replica(serving, limits=SMALL) as running:
            for cut in range(5):
                make_progress(clients, rng.randrange(1, 2000))
                halt(running)
                acknowledged = {checker.key: checker.answered for checker in clients}
                copy, mount_point = tmp_path / f"image {cut}", tmp_path / f"disk {cut}"
                cut_power(image, copy)
                check_copy(copy, mount_point, acknowledged)
                copy.unlink()
                for process in reversed(ALL_PROCESSES):
                    os.kill(running.pid(process), signal.SIGCONT)
            # After the last power cut the clients continue with the copy, which has every
            # acknowledged command.
            make_progress(clients, rng.randrange(1, 2000))
            halt(running)
            copy, mount_point = tmp_path / "last image", tmp_path / "last disk"
            cut_power(image, copy)
            running.end()
        with mounted(mount_point, "-o", "loop", str(copy)):
            serving = mount_point / "replica"
            with replica(serving, limits=SMALL) as running:
                make_progress(clients, 500)
                check_totals(running, clients)
                assert running.stop() == 0


def check_copy(copy: Path, mount_point: Path, acknowledged: dict[str, int]) -> None:
    """Start a replica on the copy, and assert that it has every acknowledged command."""
    with (
        mounted(mount_point, "-o", "loop", str(copy)),
        replica(mount_point / "replica", limits=SMALL) as other,
    ):
        with connected(other) as client:
            for key, answered in acknowledged.items():
                if answered:  # Without an answer, the client's counter need not exist.
                    assert client.read(key)["commands"] >= answered
        assert other.stop() == 0


@pytest.mark.long
def test_a_write_that_was_only_in_the_page_cache_is_synced_before_its_answer(
    tmp_path: Path,
) -> None:
    """I4: the journal is killed between write and sync. The client repeats its command and gets an
    answer; then the power is cut."""
    image, disk, log = tmp_path / "image", tmp_path / "disk", tmp_path / "strace"
    with loop_disk(image, disk, DISK_BYTES):
        with replica(disk / "replica", limits=SMALL) as running, connected(running) as client:
            request = 1
            client.ask(request, ADD, amount=1)
            for _ in range(10):
                request += 1
                kill_before_sync(running, client.session, request, log)
                with connected(running, client.session) as again:
                    reply = again.ask(request, ADD, amount=1)
                if died_in_a_batch(log):
                    break
            else:
                raise AssertionError("strace never killed the journal between a batch and its sync")
            assert total_of(reply) == {"value": request, "commands": request}
            halt(running)
            cut_power(image, tmp_path / "copy")
        with (
            mounted(tmp_path / "other", "-o", "loop", str(tmp_path / "copy")),
            replica(tmp_path / "other" / "replica", limits=SMALL) as running,
            connected(running, client.session) as client,
        ):
            assert client.ask(request, ADD, amount=1) == reply
            assert client.read() == {"value": request, "commands": request}
            assert running.stop() == 0


def kill_before_sync(running: RunningReplica, session: bytes, request: int, log: Path) -> None:
    """Send a command, and kill the journal when it enters its next sync."""
    journal, generation = running.pid("journal"), running.status()["generation"]
    # OPEN is logged too, but is durable before strace attaches, so the next batch has the command.
    with (
        connected(running, session) as client,
        failing_calls(journal, "fdatasync:signal=SIGKILL:when=1", log),
    ):
        client.command(request, ADD, "a", amount=1)
        running.wait_for("ready", generation + 1)


def died_in_a_batch(log: Path) -> bool:
    """Whether the last write before that sync was a batch of entries, and not zeros that prepare a
    segment."""
    calls = [line.split(maxsplit=1)[1] for line in log.read_text().splitlines()]
    assert any("SIGKILL" in line for line in calls), calls
    # If another thread's call comes in between, strace prints a call as unfinished and then
    # resumed.
    matches = [re.match(r"(?:<\.\.\. )?pwrite.* = (\d+)$", line) for line in calls]
    writes = [int(match[1]) for match in matches if match]
    return bool(writes) and writes[-1] <= 2 * 4096  # With O_DIRECT a batch fills whole blocks.


@pytest.mark.long
def test_a_failed_sync_stops_the_replica_and_loses_no_acknowledged_command(
    directory: Path, tmp_path: Path
) -> None:
    """It prints one message, does not restart, and never retries the sync. The next start serves
    again."""
    log = tmp_path / "strace"
    with checking_clients(lambda: port_of(directory), count=4) as clients:
        with replica(directory) as running:
            make_progress(clients, 500)
            with failing_calls(running.pid("journal"), "fdatasync:error=EIO:when=1", log):
                assert running.process.wait(60) == 1
            messages = [line for line in running.output().splitlines() if not line.startswith("[")]
            assert len(messages) == 1, running.output()
            assert "Cannot sync" in messages[0] and "Input/output error" in messages[0]
            assert len(running.events("starting")) == 1
            assert running.status()["state"] == "failed"
            calls = log.read_text().splitlines()
            failed = next(number for number, line in enumerate(calls) if "INJECTED" in line)
            assert not [line for line in calls[failed + 1 :] if "sync(" in line]
        with replica(directory) as running:
            make_progress(clients, 500)
            check_totals(running, clients)
            assert running.stop() == 0


# Killed processes


def test_no_answer_is_lost_in_a_hundred_random_kills(directory: Path, rng: random.Random) -> None:
    """Any of the five processes may be killed at any moment, even while it starts or replays the
    log."""
    deaths = dict.fromkeys(ALL_PROCESSES, 0)
    with checking_clients(lambda: port_of(directory), count=4) as clients:
        running = RunningReplica(directory, "counting:app")
        try:
            while sum(deaths.values()) < rounds(100):
                if rng.random() < 0.8:
                    make_progress(clients, rng.randrange(1, 400))
                else:  # The replica may be starting, replaying, or just ready.
                    threading.Event().wait(rng.random())
                victim = rng.choice(ALL_PROCESSES)
                if not kill_if_running(running, victim):
                    continue
                deaths[victim] += 1
                if victim == "supervisor":
                    running.end()
                    running = RunningReplica(directory, "counting:app")
                assert running.process.poll() is None, running.output()
            make_progress(clients, 100)
            check_totals(running, clients)
            assert running.stop() == 0
        finally:
            running.end()
    print(f"deaths: {deaths}; {sum(checker.answered for checker in clients)} answers, all correct")


def kill_if_running(running: RunningReplica, victim: str) -> bool:
    """Kill the process with SIGKILL. Return False if it is being restarted."""
    pid = running.status().get("pids", {}).get(victim)
    if pid is None:
        return False
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        return False
    return True


# A real order flow


@pytest.mark.long
@pytest.mark.skipif(not PITCH.exists(), reason=PITCH_ABSENT)
def test_a_real_order_flow_has_the_same_answers_and_state_after_kills(directory: Path) -> None:
    """Every answer, and the digest after recovery, match an offline replay of the log."""
    actions = [to_command(action) for action in read_pitch(PITCH)]
    app = exchange.app
    commands = [
        (app.encode_key(type(command), key), *app.encode(command)) for key, command in actions
    ]
    middle = len(commands) // 2
    replies: list[frames.Reply] = []
    with replica(directory, "leftfold.actors.exchange:app") as running:
        session = os.urandom(16)
        ask_all(running, session, commands[:middle], replies)
        running.kill("logic")
        ask_all(running, session, commands, replies)
        generation = running.wait_for("ready", 2)["generation"]
        running.kill("consensus")
        digest = running.wait_for("ready", generation + 1)["digest"]

        history = open_history(directory)
        machine = fold.new_machine(history, app)
        folded: dict[int, frames.Reply] = {}
        outputs, decoder = Outputs(), frames.Decoder()
        for entry, body in history.entries(1, history.last):
            fold.apply(machine, entry, body, outputs)
            for _, _, slot in slots.slots_of(memoryview(bytes(outputs.egress))):
                for frame in decoder.receive(bytes(slot)):
                    if isinstance(frame, frames.Reply) and frame.request:
                        folded.setdefault(frame.request, frame)
            outputs.egress.clear()
        assert len(replies) == len(commands)
        assert replies == [folded[number] for number in range(1, len(commands) + 1)]
        assert {reply.status for reply in replies} <= {Status.OK, Status.REJECTED}
        assert digest == machine.digest
        before = machine.state_digest()
        assert running.stop() == 0
    history = open_history(directory)
    assert fold.fold(history, app, machine.state.index).state_digest() == before
    print(f"{len(commands)} commands of {PITCH.name}, state {before.hex()[:16]}")


def ask_all(
    running: RunningReplica,
    session: bytes,
    commands: Sequence[tuple[bytes, int, bytes]],
    replies: list[frames.Reply],
) -> None:
    """Send the unanswered commands, 500 at a time and across restarts, and append the replies in
    order."""
    deadline = time.monotonic() + 60
    while len(replies) < len(commands):
        assert time.monotonic() < deadline
        try:
            with connected(running, session) as client:
                while len(replies) < len(commands):
                    done = len(replies)
                    burst = range(done + 1, min(len(commands), done + 500) + 1)
                    client.send(
                        b"".join(
                            frames.command(id, session, number, number - done, key, body)
                            for number in burst
                            for key, id, body in [commands[number - 1]]
                        )
                    )
                    for number in burst:
                        reply = client.receive()
                        assert isinstance(reply, frames.Reply) and reply.request == number
                        replies.append(reply)
        except OSError, KeyError:
            continue
