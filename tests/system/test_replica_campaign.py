"""A real replica loses no answered command under long and repeated faults: stopped processes, power
cuts, failing syncs, kills.

One test sends a real order flow. The seed of each test is printed; LEFTFOLD_SEED repeats its random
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
from typing import Any

import attrs
import msgspec
import pytest
from campaign_length import SHORT, rounds
from disks import cut_power, failing_calls, loop_disk, mounted
from domain_logs import PITCH, PITCH_ABSENT
from replica import RunningReplica, leavings, replica, wait_until
from wire_clients import (
    ADD,
    CheckingClient,
    check_totals,
    checking_clients,
    connected,
    port_of,
    total_of,
)

from leftfold.actors import exchange
from leftfold.actors.machine.machine import Outputs
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import TransportLimits
from leftfold.runtime.replica.topology import PROCESSES
from leftfold.shm import Counters
from leftfold.tools.benchmarks import recovery as bench_recovery
from leftfold.tools.history import fold
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.orders.order_flow import read_pitch, to_command

pytestmark = pytest.mark.campaign

FIVE = ("supervisor", *PROCESSES)
HALT_S = 3.0 if SHORT else 10.0
DISK_BYTES = 96 * 1024 * 1024
SMALL = attrs.evolve(TransportLimits.smallest(), segment_bytes=2 * 1024 * 1024)


@pytest.fixture
def rng() -> random.Random:
    """A random generator; its seed is printed with a failure."""
    seed = int(os.environ.get("LEFTFOLD_SEED") or random.randrange(2**32))
    print(f"LEFTFOLD_SEED={seed}")
    return random.Random(seed)


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """The replica's directory. After the test, nothing of the replica may be left in shared
    memory."""
    yield tmp_path / "replica"
    assert leavings(tmp_path / "replica") == []


def make_progress(working: Sequence[CheckingClient], answers: int) -> None:
    """Wait until all clients together have received this many more answers."""

    def answered() -> int:
        for counting in working:
            if counting.failure is not None:
                raise counting.failure
        return sum(counting.answered for counting in working)

    goal = answered() + answers
    wait_until(lambda: answered() >= goal, f"{answers} answers more")


def halt(running: RunningReplica) -> None:
    """Stop all five processes with SIGSTOP, the supervisor first."""
    for process in FIVE:
        os.kill(running.pid(process), signal.SIGSTOP)


# Full rings


@pytest.mark.parametrize("process", FIVE)
def test_no_answer_is_lost_when_a_process_is_stopped_until_the_rings_are_full(
    directory: Path, process: str
) -> None:
    """I12: any process may stand still for ten seconds under load. Afterwards all rings are
    emptied, and every answer is correct."""
    with (
        replica(directory, limits=TransportLimits.smallest()) as running,
        checking_clients(lambda: port_of(directory), count=8, window=256) as working,
    ):
        make_progress(working, 1000)
        os.kill(running.pid(process), signal.SIGSTOP)
        threading.Event().wait(HALT_S)  # The duration of the halt is what is tested.
        os.kill(running.pid(process), signal.SIGCONT)
        make_progress(working, 1000)
        check_totals(running, working)
        assert running.events("died") == []
        figures = Counters.read(directory / "counters")
        pauses = figures["gateway"].counters["pauses"]
        waits = figures["logic"].counters["waits_for_space"]
        print(f"{process} halted: the gateway paused {pauses} times, logic waited {waits} times")
        if process in ("consensus", "journal", "logic"):
            assert pauses, "ingress was never full, so this showed nothing"
        assert running.stop() == 0


# Power cuts


def test_no_answered_command_is_lost_by_a_power_cut(tmp_path: Path, rng: random.Random) -> None:
    """Five times all processes are stopped and the disk's image is copied; a replica on the copy
    must have every answered command."""
    image, disk = tmp_path / "image", tmp_path / "disk"
    serving = disk / "replica"
    with checking_clients(lambda: port_of(serving), count=4) as working:
        with loop_disk(image, disk, DISK_BYTES), replica(serving, limits=SMALL) as running:
            for cut in range(5):
                make_progress(working, rng.randrange(1, 2000))
                halt(running)
                acknowledged = {counting.key: counting.answered for counting in working}
                copy, place = tmp_path / f"image {cut}", tmp_path / f"disk {cut}"
                cut_power(image, copy)
                check_copy(copy, place, acknowledged)
                copy.unlink()
                for process in reversed(FIVE):
                    os.kill(running.pid(process), signal.SIGCONT)
            # After the last power cut the clients continue with the copy, which has every answered
            # command.
            make_progress(working, rng.randrange(1, 2000))
            halt(running)
            copy, place = tmp_path / "last image", tmp_path / "last disk"
            cut_power(image, copy)
            running.end()
        with mounted(place, "-o", "loop", str(copy)):
            serving = place / "replica"
            with replica(serving, limits=SMALL) as running:
                make_progress(working, 500)
                check_totals(running, working)
                assert running.stop() == 0


def check_copy(copy: Path, place: Path, acknowledged: dict[str, int]) -> None:
    """Start a replica on the copy, and assert that it has every acknowledged command."""
    with mounted(place, "-o", "loop", str(copy)), replica(place / "replica", limits=SMALL) as other:
        with connected(other) as client:
            for key, answered in acknowledged.items():
                if answered:  # Without an answer, the client's counter need not exist.
                    assert client.read(key)["commands"] >= answered
        assert other.stop() == 0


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
                raise AssertionError("strace never struck between a batch and its sync")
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
    # OPEN is in the log too, and durable before strace is attached, so the next batch has the
    # command.
    with (
        connected(running, session) as client,
        failing_calls(journal, "fdatasync:signal=SIGKILL:when=1", log),
    ):
        client.command(request, ADD, "a", amount=1)
        running.wait_for("ready", generation + 1)


def died_in_a_batch(log: Path) -> bool:
    """Whether the last write before that sync was a batch of entries, and not zeros that prepare a
    segment."""
    calls = [text.split(maxsplit=1)[1] for text in log.read_text().splitlines()]
    assert any("SIGKILL" in text for text in calls), calls
    # If another thread's call comes in between, strace prints a call as unfinished and then
    # resumed.
    found = [re.match(r"(?:<\.\.\. )?pwrite.* = (\d+)$", text) for text in calls]
    writes = [int(one[1]) for one in found if one]
    return bool(writes) and writes[-1] <= 2 * 4096  # With O_DIRECT a batch is whole blocks.


def test_a_failed_sync_stops_the_replica_and_loses_no_answered_command(
    directory: Path, tmp_path: Path
) -> None:
    """It prints one sentence, does not restart, and never tries a second sync. The next start
    serves again."""
    log = tmp_path / "strace"
    with checking_clients(lambda: port_of(directory), count=4) as working:
        with replica(directory) as running:
            make_progress(working, 500)
            with failing_calls(running.pid("journal"), "fdatasync:error=EIO:when=1", log):
                assert running.process.wait(60) == 1
            sentences = [text for text in running.output().splitlines() if not text.startswith("[")]
            assert len(sentences) == 1, running.output()
            assert "Cannot sync" in sentences[0] and "Input/output error" in sentences[0]
            assert len(running.events("starting")) == 1
            assert running.status()["state"] == "failed"
            calls = log.read_text().splitlines()
            failed = next(at for at, text in enumerate(calls) if "INJECTED" in text)
            assert not [text for text in calls[failed + 1 :] if "sync(" in text]
        with replica(directory) as running:
            make_progress(working, 500)
            check_totals(running, working)
            assert running.stop() == 0


# Killed processes


def test_no_answer_is_lost_in_a_hundred_random_kills(directory: Path, rng: random.Random) -> None:
    """Any of the five processes is killed at any moment, also while it starts or replays the
    log."""
    deaths = dict.fromkeys(FIVE, 0)
    with checking_clients(lambda: port_of(directory), count=4) as working:
        running = RunningReplica(directory, "counting:app")
        try:
            while sum(deaths.values()) < rounds(100):
                if rng.random() < 0.8:
                    make_progress(working, rng.randrange(1, 400))
                else:  # The replica may be starting, replaying, or just ready.
                    threading.Event().wait(rng.random())
                victim = rng.choice(FIVE)
                if not kill_if_there(running, victim):
                    continue
                deaths[victim] += 1
                if victim == "supervisor":
                    running.end()
                    running = RunningReplica(directory, "counting:app")
                assert running.process.poll() is None, running.output()
            make_progress(working, 100)
            check_totals(running, working)
            assert running.stop() == 0
        finally:
            running.end()
    print(f"deaths: {deaths}; {sum(counting.answered for counting in working)} answers, all right")


def kill_if_there(running: RunningReplica, victim: str) -> bool:
    """Kill the process with SIGKILL; returns False if it is just being restarted."""
    pid = running.status().get("pids", {}).get(victim)
    if pid is None:
        return False
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        return False
    return True


def test_the_benchmark_of_recovery_times_works(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It runs at a fiftieth of its size; the test does not judge the times."""
    monkeypatch.setenv("LEFTFOLD_FIGURES", str(tmp_path))
    bench_recovery.main(["--commands", "20000"])
    shown = capsys.readouterr().out
    record: dict[str, Any] = msgspec.json.decode((tmp_path / "recovery.json").read_bytes())
    assert record["commands"] == 20_000
    assert set(record["seconds"]) == set(FIVE)
    for process in FIVE:
        assert process in shown and record["seconds"][process] > 0


# A real order flow


@pytest.mark.skipif(not PITCH.exists(), reason=PITCH_ABSENT)
def test_a_real_order_flow_has_the_same_answers_and_state_after_kills(directory: Path) -> None:
    """Every answer, and the digest after the replay, equal those of a fold of the log."""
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
        running.kill("consensus")
        digest = running.wait_for("ready", running.status()["generation"] + 1)["digest"]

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
    """Send the commands that have no reply yet, 500 at a time, also across restarts; replies are
    appended in order."""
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
        except (OSError, KeyError):
            continue
