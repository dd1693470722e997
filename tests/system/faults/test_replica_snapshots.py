"""A real replica keeps its guarantees across snapshots, deletion of old log segments, and recovery
from both.

The clients of wire_clients.py check every answer, so a command that a restored state has lost or
duplicated shows immediately. Restored states are compared, byte for byte, with a replay of the
whole log.
"""

import contextlib
import json
import os
import random
import shutil
import signal
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import attrs
import msgspec
import pytest
from processes.pauses import pause
from processes.replica import (
    APPS,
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
    EXIT,
    FrameConnection,
    check_totals,
    checking_clients,
    connected,
    make_progress,
    port_of,
    total_of,
)

from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.journal.snapshot_store import list_snapshots
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.snapshot_file import contents
from leftfold.runtime.replica.config import KIB, TransportLimits
from leftfold.tools.history.decoding import lines_of
from leftfold.tools.history.log_reader import open_history

KEEP, SPOIL, COUNT = 921, 922, 924
SMALL = attrs.evolve(TransportLimits.smallest(), segment_bytes=256 * KIB)


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """The replica's directory. The replica must leave nothing in shared memory after the test."""
    path = tmp_path / "replica"
    yield path
    assert shm_leftovers(path) == []
    wait_until(lambda: processes_of(path) == [], "its processes exit")


def processes_of(directory: Path, role: str = "") -> list[int]:
    """The process ids of a replica's running processes, including children that write snapshots."""
    pids: list[int] = []
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            title = (entry / "cmdline").read_bytes() if entry.name.isdecimal() else b""
            if title.startswith(f"leftfold: {role}".encode()) and os.fsencode(directory) in title:
                pids.append(int(entry.name))
    return pids


def control(client: FrameConnection, operation: int, request: int = 1) -> frames.Answer:
    """Send an operator's request on a connection that has no other requests."""
    slot = slots.pack_control(slots.Control(operation, client.session, request, b"{}      "))
    client.send(slot)
    answer = client.receive()
    assert isinstance(answer, frames.Answer) and answer.request == request, answer
    return answer


def status_of(running: RunningReplica) -> dict[str, Any]:
    with connected(running) as client:
        status: dict[str, Any] = json.loads(control(client, slots.CONTROL_STATUS).body)
        return status


def snapshots_end(running: RunningReplica, outcomes: int) -> list[dict[str, Any]]:
    """Wait until the supervisor's output reports this many completed or failed snapshots in
    total."""

    def ended() -> list[dict[str, Any]]:
        failed = [
            warning for warning in running.events("warning") if "no snapshot" in warning["sentence"]
        ]
        events = running.events("snapshot") + failed
        return events if len(events) >= outcomes else []

    events: list[dict[str, Any]] = wait_until(ended, f"{outcomes} snapshots", running.output)
    return events


def take_snapshot(running: RunningReplica) -> int:
    """Request a snapshot, wait until it is complete, and return its index."""
    before = len(running.events("snapshot"))
    with connected(running) as client:
        answer = control(client, slots.CONTROL_SNAPSHOT)
    assert answer.status == Status.OK, answer
    index: int = json.loads(answer.body)["index"]
    wait_until(lambda: len(running.events("snapshot")) > before, "the snapshot", running.output)
    assert running.events("snapshot")[-1]["index"] == index
    return index


def restored(running: RunningReplica) -> set[int]:
    """The indexes of the snapshots that this supervisor has reported as restored."""
    return {event["index"] for event in running.events("restoring")}


def newest(directory: Path) -> Path:
    return list_snapshots(directory / "snapshots")[-1][1]


def replayed_state(directory: Path, index: int) -> bytes:
    """Replay the log from the beginning, and return the content of a snapshot at `index`."""
    history = open_history(directory)
    assert history.first == 1, "the log is incomplete"
    identity = history.identity
    counting = load_app("counting:app", APPS)
    machine = Machine(counting, Limits(**identity.limits), identity.hash_seed)
    for entry, body in history.entries(1, index):
        machine.apply(entry.index, entry.time_ns, entry.kind, body, outputs=Outputs())
    return b"".join(machine.snapshot())


def keep(client: FrameConnection, request: int, text_bytes: int) -> frames.Frame:
    """Make the state of `hoarding` larger, with data that does not compress."""
    payload = os.urandom(text_bytes // 2).hex()
    client.command(request, KEEP, "a", 1, text=payload)
    return client.receive()


# Writing and restoring


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "limits", [TransportLimits(), TransportLimits.smallest()], ids=["default", "smallest"]
)
def test_a_replica_recovers_from_a_snapshot_and_the_log_after_it(
    directory: Path, limits: TransportLimits
) -> None:
    """The snapshot is requested under load, and then all processes are killed. No answer is lost or
    repeated, and the state is that of the whole log."""
    with checking_clients(lambda: port_of(directory)) as clients:
        with replica(directory, limits=limits) as running:
            make_progress(clients)
            taken = take_snapshot(running)
            make_progress(clients)
            running.kill("supervisor")
        with replica(directory, limits=limits) as running:
            assert restored(running) == {taken}
            make_progress(clients)
            check_totals(running, clients)
            assert status_of(running)["snapshot"]["index"] == taken
            assert running.stop() == 0
        path = newest(directory)
        index = list_snapshots(directory / "snapshots")[-1][0]
        assert index > taken
        assert b"".join(contents(path)) == replayed_state(directory, index)


@pytest.mark.long
def test_a_session_keeps_the_answers_that_its_client_has_not_confirmed(directory: Path) -> None:
    with replica(directory) as running, connected(running) as client:
        first = client.ask(1, ADD, amount=5)
        second = client.ask(2, ADD, unanswered=2, amount=2)
        take_snapshot(running)
        running.kill("supervisor")
        client.close()
    with replica(directory) as running, connected(running, client.session) as again:
        assert running.events("replaying") == []
        assert isinstance(again.opened, frames.Reply) and again.opened.last_request == 2
        assert again.ask(2, ADD, unanswered=2, amount=2) == second
        assert again.ask(1, ADD, unanswered=1, amount=5) == first
        assert total_of(again.ask(3, ADD, unanswered=2, amount=1))["value"] == 8


@pytest.mark.long
def test_a_clean_stop_takes_a_snapshot_and_the_next_start_replays_nothing(directory: Path) -> None:
    with replica(directory) as running, connected(running) as client:
        last = client.ask(1, ADD, amount=5).index
        client.close()
        assert running.stop() == 0
        assert [event["index"] for event in running.events("snapshot")] == [last]
    with replica(directory) as running, connected(running) as client:
        assert running.events("replaying") == []
        assert restored(running) == {last}
        assert client.read()["value"] == 5
        assert running.status()["index"] == last + 1, "the only new entry starts the term"


@pytest.mark.campaign
def test_a_replica_that_stopped_without_a_snapshot_replays_its_log(directory: Path) -> None:
    with replica(directory, snapshot_at_stop=False) as running, connected(running) as client:
        client.ask(1, ADD, amount=5)
        client.close()
        assert running.stop() == 0
    assert list_snapshots(directory / "snapshots") == []
    with replica(directory) as running, connected(running) as client:
        assert client.read()["value"] == 5


@pytest.mark.campaign
def test_a_second_request_for_a_snapshot_is_rejected_while_the_first_one_runs(
    directory: Path,
) -> None:
    with (
        replica(directory) as running,
        connected(running) as client,
        connected(running) as operator,
    ):
        client.ask(1, ADD, amount=1)
        logic = running.pid("logic")
        pause(logic)
        try:
            first = control(operator, slots.CONTROL_SNAPSHOT, 1)
            second = control(operator, slots.CONTROL_SNAPSHOT, 2)
        finally:
            os.kill(logic, signal.SIGCONT)
        assert json.loads(first.body)["new"] is True
        assert second.status == Status.REJECTED and b"already" in second.body
        (taken,) = snapshots_end(running, 1)
        third = control(operator, slots.CONTROL_SNAPSHOT, 3)
        assert json.loads(third.body) == {"index": taken["index"], "new": False}
        unknown = control(operator, 99, 4)
        assert unknown.status == Status.REJECTED and b"99" in unknown.body


# The log


@pytest.mark.long
def test_old_log_segments_are_deleted_automatically_under_load(directory: Path) -> None:
    """The length of the log triggers snapshots. A segment is deleted once two snapshots cover it.
    The replica survives kill -9 throughout."""
    config: dict[str, Any] = {"limits": SMALL, "snapshot_log_bytes": 300 * KIB}
    journal = directory / "journal"
    with checking_clients(lambda: port_of(directory)) as clients:
        with replica(directory, **config) as running:
            wait_until(
                lambda: not (journal / "00000002.log").exists() and list(journal.glob("*3.log")),
                "the first segments are deleted",
            )
            wait_until(
                lambda: len(list_snapshots(directory / "snapshots")) == 2, "two of three are kept"
            )
            running.kill("supervisor")
        with replica(directory, **config) as running:
            wait_until(
                lambda: not (journal / "00000005.log").exists() and list(journal.glob("*6.log")),
                "more segments are deleted",
            )
            assert open_history(directory).first > 1
            check_totals(running, clients)
            wait_until(
                lambda: (
                    read_metric(directory, "consensus", "log_first_index")
                    == status_of(running)["log"]["first"]
                    > 1
                ),
                "the counter matches the status",
            )
            assert running.stop() == 0
        with replica(directory, **config) as running:
            check_totals(running, clients)


@pytest.mark.long
def test_a_replica_reports_a_damaged_newest_snapshot_and_uses_the_previous_one(
    directory: Path,
) -> None:
    with replica(directory) as running, connected(running) as client:
        client.ask(1, ADD, amount=1)
        before = take_snapshot(running)
        client.ask(2, ADD, amount=2)
        take_snapshot(running)
        client.ask(3, ADD, amount=4)
        client.close()
        running.kill("supervisor")
    path = newest(directory)
    damaged = bytearray(path.read_bytes())
    damaged[-70] ^= 4
    path.write_bytes(damaged)
    with replica(directory) as running, connected(running, client.session) as again:
        (warning,) = running.events("warning")
        assert str(path) in warning["sentence"] and f"entry {before}" in warning["sentence"]
        assert restored(running) == {before}
        assert again.read()["value"] == 7
        assert total_of(again.ask(4, ADD, amount=8))["value"] == 15
        assert path.with_name(path.name + ".damaged").exists()


# Processes killed during a snapshot


def blocked_child(running: RunningReplica) -> int:
    """Pause the journal and start a snapshot, so that its child process blocks. Return the child's
    pid."""
    with connected(running) as operator:
        pause(running.pid("journal"))
        assert control(operator, slots.CONTROL_SNAPSHOT).status == Status.OK
    (child,) = wait_until(lambda: processes_of(running.directory, "snapshot"), "logic has a child")

    def is_blocked() -> bool:
        state = Path(f"/proc/{child}/stat").read_text().rpartition(")")[2].split()[0]
        wchan = Path(f"/proc/{child}/syscall").read_text().split()[0]
        return state == "S" and wchan in ("46", "211")  # sendmsg, on x86-64 and on arm64

    wait_until(is_blocked, "the socket is full")
    return child


@pytest.mark.parametrize("victim", ["child", "logic", "journal", "supervisor"])
@pytest.mark.campaign
@pytest.mark.later_cases_long
def test_kill_9_during_a_snapshot_loses_only_that_snapshot(directory: Path, victim: str) -> None:
    with replica(directory, "hoarding:app") as running, connected(running) as client:
        for request in range(1, 41):
            keep(client, request, 40_000)
        before = take_snapshot(running)
        keep(client, 41, 40_000)
        child = blocked_child(running)
        journal = running.pid("journal")
        if victim == "child":
            os.kill(child, signal.SIGKILL)
            os.kill(journal, signal.SIGCONT)
            warning = snapshots_end(running, 2)[-1]
            assert "by a signal" in warning["sentence"]
            assert running.events("died") == []
            assert isinstance(keep(client, 42, 4_000), frames.Reply)
            assert take_snapshot(running) > before
            running.kill("supervisor")
        elif victim == "supervisor":
            running.kill("supervisor")
        else:
            running.kill(victim)
            running.wait_for("ready", generation=2)
            assert restored(running) == {before}
            wait_until(lambda: child not in processes_of(directory), "the child is gone")
            with connected(running, client.session) as again:
                assert isinstance(keep(again, 42, 4_000), frames.Reply)
            assert take_snapshot(running) > before
            running.kill("supervisor")
        client.close()
    with replica(directory, "hoarding:app") as running, connected(running, client.session) as again:
        again.send(frames.query(COUNT, again.session, 1, b"a", msgspec.msgpack.encode({})))
        answer = again.receive()
        assert isinstance(answer, frames.Answer)
        assert msgspec.msgpack.decode(answer.body)["texts"] == (
            41 if victim == "supervisor" else 42
        )
        assert list((directory / "snapshots").glob("*.tmp")) == []
        again.close()
        assert running.stop() == 0


@pytest.mark.campaign
def test_answers_stay_correct_when_processes_are_killed_during_snapshots(directory: Path) -> None:
    """The next snapshot succeeds, whichever process was killed and whenever."""
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    config: dict[str, Any] = {"limits": SMALL, "snapshot_log_bytes": 40 * KIB}
    with (
        checking_clients(lambda: port_of(directory)) as clients,
        replica(directory, **config) as running,
    ):
        for death in range(4):
            make_progress(clients)
            wait_until(
                lambda: list((directory / "snapshots").glob("*")), "a whole or partial snapshot"
            )
            target = rng.choice(("logic", "journal", "consensus"))
            with contextlib.suppress(ProcessLookupError):
                running.kill(target)
            running.wait_for("ready", generation=death + 2)
        make_progress(clients)
        taken = len(running.events("snapshot"))
        wait_until(lambda: len(running.events("snapshot")) > taken, "one more snapshot")
        check_totals(running, clients)
        assert running.stop() == 0


@pytest.mark.long
def test_a_second_signal_cancels_the_shutdown_snapshot(
    directory: Path,
) -> None:
    """The next start uses the previous snapshot."""
    with replica(directory, "hoarding:app") as running, connected(running) as client:
        for request in range(1, 41):
            keep(client, request, 40_000)
        before = take_snapshot(running)
        keep(client, 41, 4_000)
        pause(running.pid("journal"))
        client.close()
        running.process.send_signal(signal.SIGTERM)
        running.wait_for("snapshotting")
        wait_until(lambda: running.events("snapshotting"), "the snapshotting event")
        assert running.process.poll() is None
        running.process.send_signal(signal.SIGTERM)
        assert running.process.wait(DEADLINE_S) == 0
    with replica(directory, "hoarding:app") as running:
        assert restored(running) == {before}


# State and code that are incompatible


@pytest.mark.long
def test_an_unserializable_actor_is_quarantined_and_the_next_snapshot_succeeds(
    directory: Path,
) -> None:
    with replica(directory, "hoarding:app") as running, connected(running) as client:
        keep(client, 1, 100)
        client.ask(2, SPOIL, "spoilt")
        before = status_of(running)["applied"]
        with connected(running) as operator:
            control(operator, slots.CONTROL_SNAPSHOT)
            (warning,) = snapshots_end(running, 1)
            assert "Hoard" in warning["sentence"] and "spoilt" in warning["sentence"]
            status = json.loads(control(operator, slots.CONTROL_STATUS, 2).body)
            assert status["snapshot"]["index"] == 0 and "Hoard" in status["snapshot"]["failure"]
        assert isinstance(keep(client, 3, 100), frames.Reply)
        wait_until(lambda: running.events("quarantined"), "the quarantine", running.output)
        assert running.events("quarantined")[0]["newest"][0]["code"] == "A106"
        assert take_snapshot(running) > before


SOURCE = """
from leftfold.actors import App, Command, Context, actor, handler, message

STEP = 1

@message(id=1)
class Shown:
    value: int

@message(id=2)
class Push(Command[Shown]):
    pass

@actor(id=1, key=str)
class Counter:
    value: int = 0

    @handler
    def push(self, command: Push, context: Context) -> Shown:
        self.value += STEP
        return Shown(self.value)

app = App(actors=[Counter], name="pushing")
"""
UNSTORABLE = f"{SOURCE}\nimport os, pathlib\nTEXT = pathlib.Path(os.__file__).read_text()\n"
"""The log cannot store this app's sources, since importing it reads a file outside the app."""
PUSH = 2


@pytest.mark.long
def test_new_code_takes_over_after_a_crash_unless_it_is_incompatible(
    directory: Path, tmp_path: Path
) -> None:
    """The log stores the sources, so the old code need not be stopped cleanly."""
    sources = tmp_path / "sources"
    sources.mkdir()
    config = {"app": "pushing:app", "app_directory": str(sources)}
    requests, session = count(1), None
    total = 0
    for source, step in (
        (SOURCE, 1),
        (SOURCE.replace("STEP = 1", "STEP = 10"), 10),
        (
            SOURCE.replace("value: int = 0", "total: int = 0").replace("self.value", "self.total"),
            10,
        ),
        (SOURCE.replace("STEP = 1", "STEP = 100"), 100),
    ):
        shutil.rmtree(sources / "__pycache__", ignore_errors=True)
        (sources / "pushing.py").write_text(source)
        with replica(directory, **config) as running, connected(running, session) as client:
            total += 2 * step
            client.ask(next(requests), PUSH)
            assert total_of(client.ask(next(requests), PUSH))["value"] == total
            warnings = [warning["sentence"] for warning in running.events("warning")]
            assert len(warnings) == ("total: int" in source)
            assert all("would drop stored values: Counter.value" in message for message in warnings)
            running.kill("supervisor")
            session = client.session
            client.close()
        directory.with_suffix(".log").unlink()


@pytest.mark.long
def test_log_entries_of_another_build_must_be_in_a_snapshot_or_accepted_by_the_operator(
    directory: Path, tmp_path: Path
) -> None:
    sources = tmp_path / "sources"
    sources.mkdir()
    config = {"app": "pushing:app", "app_directory": str(sources)}
    saves = count()

    def write(step: int) -> None:
        """Write the app's source, each time with a different comment, which does not change the
        build."""
        shutil.rmtree(sources / "__pycache__", ignore_errors=True)
        source = UNSTORABLE.replace("STEP = 1", f"STEP = {step}")
        (sources / "pushing.py").write_text(f"# {next(saves)}\n{source}")

    write(1)
    with replica(directory, **config) as running, connected(running) as client:
        client.ask(1, PUSH)
        old = status_of(running)["build"]
        running.kill("supervisor")
        client.close()
    write(10)
    message = refusal(directory, **config)
    assert old in message and "--accept-build" in message and "leftfold diff" in message
    assert "Entry 2 and those after it" in message
    assert old in refusal(directory, **config), "nothing of it was replayed"

    write(1)  # The old code takes a snapshot when it stops cleanly.
    with replica(directory, **config) as running, connected(running, client.session) as client:
        assert total_of(client.ask(2, PUSH))["value"] == 2
        client.close()
        assert running.stop() == 0
    write(10)
    with replica(directory, **config) as running, connected(running, client.session) as client:
        assert total_of(client.ask(3, PUSH))["value"] == 12
        assert status_of(running)["build"] != old
        running.kill("supervisor")
        client.close()
    write(100)
    accepted = {**config, "accept_build": True}
    with replica(directory, **accepted) as running, connected(running, client.session) as client:
        assert total_of(client.ask(4, PUSH))["value"] == 202
        (warning,) = running.events("warning")
        assert "as accepted" in warning["sentence"]


@pytest.mark.long
def test_log_entries_that_the_new_code_cannot_read_are_refused_by_name(
    directory: Path, tmp_path: Path
) -> None:
    """They are refused even if the operator accepts the build: the removed message has changed the
    state, and a replay would not change it again."""
    sources = tmp_path / "sources"
    sources.mkdir()
    config = {"app": "pushing:app", "app_directory": str(sources)}
    accepted = {**config, "accept_build": True}

    def write(source: str) -> None:
        shutil.rmtree(sources / "__pycache__", ignore_errors=True)
        (sources / "pushing.py").write_text(source)

    write(UNSTORABLE)
    with replica(directory, **config) as running, connected(running) as client:
        client.ask(1, PUSH)
        take_snapshot(running)
        client.ask(2, PUSH)
        old = status_of(running)["build"]
        running.kill("supervisor")
        client.close()
    history = open_history(directory)
    index = next(  # The second command; after it, status_of() has opened a session.
        line["index"]
        for entry, body in history.entries(history.first, history.last)
        for line in lines_of(entry, body, None)
        if line.get("request") == 2
    )
    for changed, expected in (
        (UNSTORABLE.replace("@message(id=2)", "@message(id=3)"), "message 2, which no handler"),
        (
            UNSTORABLE.replace("    pass", "    by: int"),
            "message 2 (Push) of version 0, which this",
        ),
    ):
        write(changed)
        message = refusal(directory, **accepted)
        assert f"Command {index}.0" in message and expected in message and old in message
        assert f"--skip {index}.0" in message and "start the old code" in message

    with (  # The operator skips the command.
        replica(directory, **accepted, skip=((index, 0),)) as running,
        connected(running, client.session) as client,
    ):
        assert total_of(client.ask(3, PUSH, by=1))["value"] == 2


@pytest.mark.long
def test_a_snapshot_that_the_new_code_cannot_restore_is_refused_and_kept(
    directory: Path, tmp_path: Path
) -> None:
    """No entries of another build follow it; the state itself is incompatible with the code."""
    sources = tmp_path / "sources"
    sources.mkdir()
    config = {"app": "pushing:app", "app_directory": str(sources)}
    (sources / "pushing.py").write_text(UNSTORABLE)
    with replica(directory, **config) as running, connected(running) as client:
        client.ask(1, PUSH)
        client.close()
        assert running.stop() == 0
    original = newest(directory).read_bytes()

    (sources / "pushing.py").write_text(UNSTORABLE.replace("@actor(id=1,", "@actor(id=5,"))
    shutil.rmtree(sources / "__pycache__", ignore_errors=True)
    message = refusal(directory, **config)
    assert "snapshot" in message and "Counter" in message
    assert newest(directory).read_bytes() == original

    (sources / "pushing.py").write_text(UNSTORABLE.replace("value: int = 0", "total: int = 0"))
    shutil.rmtree(sources / "__pycache__", ignore_errors=True)
    message = refusal(directory, **config)
    assert "Counter.value is gone, and the new field total" in message and "@upcast" in message
    assert newest(directory).read_bytes() == original

    (sources / "pushing.py").write_text(UNSTORABLE)
    shutil.rmtree(sources / "__pycache__", ignore_errors=True)
    with replica(directory, **config) as running, connected(running, client.session) as client:
        assert total_of(client.ask(2, PUSH))["value"] == 2
        assert running.events("warning") == []
        client.close()
        assert running.stop() == 0

    without = UNSTORABLE.replace("    value: int = 0\n", "").replace("self.value += STEP", "pass")
    (sources / "pushing.py").write_text(without.replace("Shown(self.value)", "Shown(0)"))
    shutil.rmtree(sources / "__pycache__", ignore_errors=True)
    message = refusal(directory, **config)
    assert 'removed=["Counter.value"]' in message and "--accept-build" in message
    directory.with_suffix(".log").unlink()
    with replica(directory, **config, accept_build=True) as running:
        (warning,) = running.events("warning")
        assert "Counter.value is gone, and its values are dropped" in warning["sentence"]


NOTES = """
import os, pathlib
from leftfold import Actor, App, command, migration

TEXT = pathlib.Path(os.__file__).read_text()

class Note(Actor[str]):
    title: str = ""
    stars: int = 0

    @command
    def touch(self) -> None:
        pass

@migration
def first() -> None:
    pass

app = App(actors=[Note], past_migrations=["older"])
"""


@pytest.mark.long
def test_a_release_without_the_old_sources_skips_no_migration(
    directory: Path, tmp_path: Path
) -> None:
    """A removal that is declared needs no entry, so it is accepted."""
    config = {"app": "notes:app", "app_directory": str(tmp_path)}

    def write(source: str) -> None:
        shutil.rmtree(tmp_path / "__pycache__", ignore_errors=True)
        (tmp_path / "notes.py").write_text(source)

    write(NOTES)
    with replica(directory, **config) as running:
        take_snapshot(running)
        assert running.stop() == 0

    removing = NOTES.replace("    stars: int = 0\n", "").replace(
        "[str])", '[str], removed="stars")'
    )
    write(removing.replace("app =", "@migration\ndef second() -> None:\n    pass\n\napp ="))
    message = refusal(directory, **config)
    assert "the migration second cannot run" in message and "stars" not in message

    write(removing)
    with replica(directory, **config) as running:
        assert running.stop() == 0


@pytest.mark.long
def test_a_skipped_command_stays_skipped_after_a_snapshot_is_restored(directory: Path) -> None:
    with replica(directory) as running, connected(running) as client:
        client.ask(1, ADD, amount=1)
        taken = take_snapshot(running)
        client.command(2, EXIT, "a")
        assert running.process.wait(DEADLINE_S) == 3
    crash = json.loads((directory / "crashes.json").read_text())
    skip = ((crash["index"], crash["ordinal"]),)
    with (
        replica(directory, skip=skip) as running,
        connected(running, client.session) as client,
    ):
        skipped = client.ask(2, EXIT)
        assert skipped.status == Status.SKIPPED
        running.kill("supervisor")
    with replica(directory) as running, connected(running, client.session) as client:
        assert restored(running) == {taken}
        assert client.ask(2, EXIT) == skipped
        assert client.read()["value"] == 1


# The disk limit


@pytest.mark.long
def test_a_replica_that_reaches_its_disk_limit_frees_space_with_snapshots(
    directory: Path,
) -> None:
    """It repeatedly refuses commands until a snapshot frees space, and answers every request."""
    limits = attrs.evolve(SMALL, segment_bytes=128 * KIB)
    config: dict[str, Any] = {"limits": limits, "disk_bytes_max": 1024 * KIB}
    with (
        checking_clients(lambda: port_of(directory)) as clients,
        replica(directory, **config) as running,
    ):
        wait_until(
            lambda: read_metric(directory, "consensus", "refused") > 0, "the first limit is reached"
        )
        wait_until(
            lambda: any(
                "room on disk again" in warning["sentence"] for warning in running.events("warning")
            ),
            "there is room again",
            running.output,
        )
        make_progress(clients, 500)
        check_totals(running, clients)
        assert running.status()["state"] == "ready"
        assert running.stop() == 0
        kept = [path for name in ("journal", "snapshots") for path in (directory / name).iterdir()]
        assert sum(path.stat().st_size for path in kept) < 1400 * KIB


@pytest.mark.long
def test_a_replica_that_cannot_free_space_refuses_commands_and_answers_queries(
    directory: Path,
) -> None:
    """The state itself is too large for the limit. With a higher limit the replica accepts commands
    again."""
    limits = attrs.evolve(TransportLimits(), segment_bytes=16 * 1024 * KIB)
    config: dict[str, Any] = {"limits": limits, "disk_bytes_max": 64 * 1024 * KIB}
    with (
        replica(directory, "hoarding:app", **config) as running,
        connected(running) as client,
    ):
        frame: frames.Frame = client.opened
        request = 0
        while not isinstance(frame, frames.Refused):
            request += 1
            assert request < 3000, "the limit is never reached"
            frame = keep(client, request, 60_000)
        assert frame.reason == slots.REFUSED_DISK_FULL and frame.request == request
        assert "snapshots" in frame.hint and str(directory) in frame.hint
        client.send(frames.query(COUNT, client.session, 1, b"a", msgspec.msgpack.encode({})))
        answer = client.receive()
        while isinstance(answer, frames.Reply):  # There was space for a moment.
            answer = client.receive()
        assert isinstance(answer, frames.Answer) and answer.status == Status.OK
        running.kill("supervisor")
        client.close()
    with (
        replica(directory, "hoarding:app", limits=limits) as running,
        connected(running, client.session) as again,
    ):
        assert isinstance(keep(again, request, 100), frames.Reply)
        again.close()
        assert running.stop() == 0


@pytest.mark.campaign
def test_a_disk_limit_that_is_too_small_for_any_log_is_refused(directory: Path) -> None:
    assert "too small" in refusal(directory, disk_bytes_max=1024)
    with pytest.raises(OperatorError, match="more than 0"):
        RunningReplica.configured(directory, "counting:app", snapshot_log_bytes=0)
