"""A kill or a power cut at any step of a snapshot, or of a rollover to a new log segment, loses no
acknowledged write.

strace stops the journal's snapshot thread or log thread as it enters a chosen system call, so the
moment is exact and everything else keeps running. Then a process is killed, or all are paused and
the underlying disk is copied. In each case the replica restarts, has every acknowledged string
exactly once, and its state matches a replay of the whole log byte for byte. For that replay, the
test hard-links every segment elsewhere before the replica deletes it.
"""

import contextlib
import os
import platform
import shutil
import signal
import subprocess
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import attrs
import msgspec
import pytest
from faults.disks import cut_power, loop_disk, mounted
from paths import APPS
from processes.replica import RunningReplica, replica, shm_leftovers, wait_until
from processes.wire_clients import FrameConnection, connected
from test_replica_snapshots import COUNT, KEEP, control, keep, newest, processes_of, take_snapshot

from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.journal.snapshot_store import list_snapshots
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.snapshot_file import contents
from leftfold.runtime.replica.config import KIB, MIB, TransportLimits
from leftfold.runtime.replica.topology import PROCESSES
from leftfold.tools.history.log_reader import open_history

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(platform.machine() != "x86_64", reason="needs x86-64 system call numbers"),
]

APP = "hoarding:app"
LIMITS = attrs.evolve(
    TransportLimits(),
    frame_bytes_max=64 * KIB,
    entry_bytes_max=128 * KIB,
    persist_bytes=2 * MIB,
    segment_bytes=4 * MIB,
)
TEXT_BYTES = 40_000
DISK_BYTES = 160 * MIB
SYSCALL_NUMBERS = {
    "openat": 257,
    "fdatasync": 75,
    "fadvise64": 221,
    "rename": 82,
    "fsync": 74,
    "unlink": 87,
    "pwritev": 296,
    "pwritev2": 328,
    "ftruncate": 77,
    "fallocate": 285,
}

STEPS = {
    "begun": ("openat", 1),
    "in the middle of the file": ("fdatasync", 2),
    "written and not read back": ("fadvise64", 1),
    "before the rename": ("rename", 1),
    "before the rename is durable": ("fsync", 1),
    "before the oldest is deleted": ("unlink", 1),
    "before a segment is deleted": ("unlink", 2),
    "before the deletion is durable": ("fsync", 2),
    "reported to consensus": None,
}
"""The system call at which the thread is stopped, and which occurrence of it. None means that the
supervisor has been told that the snapshot is verified."""
WITH_CHILD = ("begun", "in the middle of the file")
DEATHS = [(step, victim) for step in STEPS for victim in ("logic", "journal", "supervisor")] + [
    (step, "child") for step in WITH_CHILD
]
ROLL = {
    "its head and first batch are written": ("pwritev", 1),
    "they are synced": ("fdatasync", 1),
    "it is renamed": ("rename", 1),
    "the rename is durable": ("fsync", 1),
    "the previous one is truncated": ("ftruncate", 1),
    "the second batch is written": ("pwritev2", 1),  # C writes it.
    "the second batch is synced": ("fdatasync", 2),
    "the next spare is allocated": ("fallocate", 1),
}
"""The steps of a rollover to a new segment, each with the log thread's next system call. Calls are
counted from an idle moment at which the old segment has no room for a batch."""
ALL_PROCESSES = ("supervisor", *PROCESSES)

Held = tuple[RunningReplica, FrameConnection, int, Callable[[], None]]
"""A replica that is stopped at a step, a client, the number of acknowledged strings, and a function
that lets the replica continue."""


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """The replica's directory. The replica must leave nothing in shared memory after the test."""
    path = tmp_path / "replica"
    yield path
    assert shm_leftovers(path) == []
    wait_until(lambda: processes_of(path) == [], "its processes exit")


@pytest.mark.parametrize(("step", "victim"), DEATHS)
def test_kill_9_at_each_step_of_a_snapshot(
    directory: Path, tmp_path: Path, step: str, victim: str
) -> None:
    with _at(directory, step) as (running, client, kept, release):
        if victim == "child":
            (child,) = processes_of(directory, "snapshot")
            os.kill(child, signal.SIGKILL)
            release()
            wait_until(lambda: "There is no snapshot" in running.output(), "the warning")
            assert running.events("died") == []
            take_snapshot(running)
            running.kill("supervisor")
        else:
            journal = running.pid("journal")
            running.kill(victim)
            # The thread must not continue, and a traced process does not disappear before its
            # tracer.
            wait_until(lambda: _state_of(journal) in "ZX", "the journal was killed as well")
            release()
            if victim != "supervisor":
                running.wait_for("ready", generation=2)
                running.kill("supervisor")
        running.process.wait()
    _check(directory, client.session, kept, warnings=int(victim == "child"))


@pytest.mark.parametrize("step", STEPS)
def test_a_power_cut_at_each_step_of_a_snapshot(tmp_path: Path, step: str) -> None:
    """Unsynced data is lost with the power."""
    _cut_power(tmp_path, lambda directory: _at(directory, step), snapshots=2)


@pytest.mark.parametrize("victim", ["journal", "supervisor"])
@pytest.mark.parametrize("step", ROLL)
def test_kill_9_at_each_step_of_a_new_segment(directory: Path, step: str, victim: str) -> None:
    with _rolling(directory, step) as (running, client, kept, release):
        running.kill(victim)
        if victim == "supervisor":
            running.process.wait()  # By then the kernel has sent SIGKILL to the others.
        release()  # A process with a pending SIGKILL makes no further call.
        if victim == "journal":
            running.wait_for("ready", generation=2)
            running.kill("supervisor")
        running.process.wait()
    _check(directory, client.session, kept, snapshots=1)


@pytest.mark.parametrize("step", ROLL)
def test_a_power_cut_at_each_step_of_a_new_segment(tmp_path: Path, step: str) -> None:
    _cut_power(tmp_path, lambda directory: _rolling(directory, step), snapshots=1)


def _cut_power(
    tmp_path: Path,
    held: Callable[[Path], contextlib.AbstractContextManager[Held]],
    snapshots: int,
) -> None:
    """Pause all processes when the thread reaches its step, and copy the disk. A replica then
    starts from the copy alone."""
    image, disk = tmp_path / "image", tmp_path / "disk"
    with (
        loop_disk(image, disk, DISK_BYTES),
        held(disk / "replica") as (running, client, kept, release),
    ):
        for process in ALL_PROCESSES:
            os.kill(running.pid(process), signal.SIGSTOP)
        cut_power(image, tmp_path / "copy")
        release()
        running.end()
    with mounted(tmp_path / "other", "-o", "loop", str(tmp_path / "copy")) as other:
        _check(other / "replica", client.session, kept, snapshots=snapshots)


@contextlib.contextmanager
def _rolling(directory: Path, step: str) -> Generator[Held]:
    """Hold a replica at a step of the rollover to its second segment, with two more strings in
    flight."""
    call, nth = ROLL[step]
    with replica(directory, APP, limits=LIMITS) as running, connected(running) as client:
        kept = _fill_segment(directory, client)
        os.sync()
        journal = running.pid("journal")
        tracing = _hold(journal, call, nth, directory.with_suffix(".strace"))

        def release() -> None:
            tracing.kill()
            tracing.wait()

        try:
            for request in (kept + 1, kept + 2):
                client.command(request, KEEP, "a", 2, text="x" * TEXT_BYTES)
                if not _answered(client, journal, call):
                    break
                kept += 1
            wait_until(lambda: _is_stopped_at(journal, call), f"the thread reaches {call}")
            yield running, client, kept, release
        finally:
            release()


def _fill_segment(directory: Path, client: FrameConnection) -> int:
    """Add strings until the next one needs a new segment, and return how many were added."""
    kept = 0
    first, spare = directory / "journal/00000001.log", directory / "journal/spare.tmp"
    while True:
        history = open_history(directory)
        if LIMITS.segment_bytes - history.extents[1].end < TEXT_BYTES:
            break
        kept = _keep_more(client, kept, 1)
    wait_until(lambda: _zeroed(first) and _zeroed(spare), "the spare is ready")
    assert open_history(directory).segments.keys() == {1}
    return kept


def _zeroed(path: Path) -> bool:
    """Whether the file has no holes, so that all its space was prepared."""
    with contextlib.suppress(OSError), path.open("rb") as file:
        return os.lseek(file.fileno(), 0, os.SEEK_HOLE) >= LIMITS.segment_bytes
    return False


def _answered(client: FrameConnection, thread: int, call: str) -> bool:
    """Whether a command is answered before the thread stops at its step."""
    client.socket.setblocking(False)
    try:
        return (
            wait_until(
                lambda: "held" if _is_stopped_at(thread, call) else _received(client),
                "an answer or the step",
            )
            != "held"
        )
    finally:
        client.socket.setblocking(True)


def _received(client: FrameConnection) -> str:
    try:
        reply = client.receive()
    except BlockingIOError:
        return ""
    assert isinstance(reply, frames.Reply) and reply.status == Status.OK, reply
    return "answered"


@contextlib.contextmanager
def _at(directory: Path, step: str) -> Generator[Held]:
    """Hold a replica at this step of its third snapshot."""
    held = STEPS[step]
    with replica(directory, APP, limits=LIMITS) as running, connected(running) as client:
        kept = _keep_more(client, 0, 150)
        _link_segments(directory)
        take_snapshot(running)
        kept = _keep_more(client, kept, 150)
        _link_segments(directory)
        take_snapshot(running)
        kept = _keep_more(client, kept, 20)
        _link_segments(directory)
        os.sync()
        tid = _spool_of(running)
        tracing = _hold(tid, *held, directory.with_suffix(".strace")) if held else None

        def release() -> None:
            if tracing is not None:
                tracing.kill()
                tracing.wait()

        try:
            with connected(running) as operator:
                assert control(operator, slots.CONTROL_SNAPSHOT).status == Status.OK
            if held:
                wait_until(lambda: _is_stopped_at(tid, held[0]), f"the thread reaches {held}")
            else:
                wait_until(lambda: len(running.events("snapshot")) == 3, "the third snapshot")
            kept = _keep_more(client, kept, 1)
            yield running, client, kept, release
        finally:
            release()


def _keep_more(client: FrameConnection, kept: int, count: int) -> int:
    for request in range(kept + 1, kept + count + 1):
        reply = keep(client, request, TEXT_BYTES)
        assert isinstance(reply, frames.Reply) and reply.status == Status.OK, reply
    return kept + count


def _check(
    directory: Path, session: bytes, kept: int, warnings: int = 0, snapshots: int = 2
) -> None:
    """Assert that nothing is lost or duplicated, that the next snapshot succeeds, and that the
    state matches the whole log. If a log write was interrupted, one unanswered command may or may
    not be in the log."""
    with replica(directory, APP, limits=LIMITS) as running, connected(running, session) as client:
        assert isinstance(client.opened, frames.Reply)
        assert kept <= client.opened.last_request <= kept + (snapshots == 1)
        kept = client.opened.last_request
        client.send(frames.query(COUNT, session, 1, b"a", msgspec.msgpack.encode({})))
        answer = client.receive()
        assert isinstance(answer, frames.Answer)
        assert msgspec.msgpack.decode(answer.body)["texts"] == kept
        # The texts that fill a segment have over half of the size that a command may have.
        others = [each for each in running.events("warning") if "W501" not in each["sentence"]]
        assert len(others) == warnings, running.output()
        snapshot_directory = directory / "snapshots"
        assert list(snapshot_directory.glob("*.tmp")) == []
        _keep_more(client, kept, 1)
        take_snapshot(running)
        _link_segments(directory)
        client.close()
        assert running.stop() == 0
    _link_segments(directory)
    assert len(list_snapshots(snapshot_directory)) == snapshots
    index = list_snapshots(snapshot_directory)[-1][0]
    assert b"".join(contents(newest(directory))) == _replayed_state(directory, index)


# The whole log, with the deleted segments


def _link_segments(directory: Path) -> None:
    """Hard-link every segment into another directory, where it survives along with all later writes
    to it."""
    shadow = directory.with_suffix(".whole") / "journal"
    shadow.mkdir(parents=True, exist_ok=True)
    for path in (directory / "journal").glob("*.log"):
        with contextlib.suppress(FileExistsError):
            (shadow / path.name).hardlink_to(path)


def _replayed_state(directory: Path, index: int) -> bytes:
    """Replay the log from its first entry, and return the content of a snapshot at `index`."""
    shadow = directory.with_suffix(".whole")
    for name in os.listdir(directory):
        if (directory / name).is_file():
            shutil.copy(directory / name, shadow / name)
    history = open_history(shadow)
    assert history.first == 1 and not history.snapshots
    identity = history.identity
    app = load_app(APP, APPS)
    machine = Machine(app, Limits(**identity.limits), identity.hash_seed)
    for entry, body in history.entries(1, index):
        machine.apply(entry.index, entry.time_ns, entry.kind, body, outputs=Outputs())
    return b"".join(machine.snapshot())


# Stopping a thread


def _spool_of(running: RunningReplica) -> int:
    """The id of the journal's thread that writes snapshots."""
    journal = running.pid("journal")
    (tid,) = {int(name) for name in os.listdir(f"/proc/{journal}/task")} - {journal}
    return tid


def _hold(tid: int, call: str, nth: int, log: Path) -> subprocess.Popen[bytes]:
    """Stop the thread when it enters this system call for the nth time, for as long as the returned
    process lives."""
    if shutil.which("strace") is None:
        pytest.skip("this test needs strace")
    errors = log.with_suffix(".errors")
    inject = f"inject={call}:delay_enter=600000000:when={nth}"
    command = ["strace", "-p", str(tid), "-o", str(log), "-e", f"trace={call}", "-e", inject]
    with errors.open("wb") as file:
        tracing = subprocess.Popen(command, stderr=file)
    wait_until(
        lambda: "attached" in errors.read_text() or tracing.poll() is not None, "strace attaches"
    )
    if "attached" not in errors.read_text():
        pytest.skip(f"strace may not attach here: {errors.read_text().strip()}")
    return tracing


def _state_of(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "X"


def _is_stopped_at(tid: int, call: str) -> bool:
    """Whether the thread is stopped on entry to this system call, and not just passing through
    it."""
    for _ in range(10):
        number = Path(f"/proc/{tid}/syscall").read_text().split()[0]
        if _state_of(tid) != "t" or number != str(SYSCALL_NUMBERS[call]):
            return False
        os.sched_yield()
    return True
