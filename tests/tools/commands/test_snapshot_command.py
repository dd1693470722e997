"""`leftfold snapshot`: a running replica writes its state, and the command waits until it is done."""

import io
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from processes.command import leftfold
from processes.replica import replica, shm_leftovers, wait_until
from processes.wire_clients import ADD, connected

from leftfold.runtime.journal.snapshot_store import snapshot_name
from leftfold.runtime.protocol.snapshot_file import check
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.replicas.snapshot_request import take_snapshot
from leftfold.tools.terminal import progress_bar as progress


def snapshot(*arguments: object) -> "subprocess.CompletedProcess[str]":
    return leftfold("snapshot", *arguments)


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    path = tmp_path / "replica"
    yield path
    assert shm_leftovers(path) == []


@pytest.mark.long
def test_the_snapshot_of_a_running_replica_is_valid_when_the_command_exits(
    directory: Path,
) -> None:
    with replica(directory) as running:
        with connected(running) as client:
            client.ask(1, ADD, amount=5)
        first = snapshot("--dir", directory, "--json")
        assert first.returncode == 0, first.stderr
        written = json.loads(first.stdout)
        path = directory / "snapshots" / snapshot_name(written["index"])
        assert check(path).index == written["index"] >= open_history(directory).last
        assert (written["bytes"], written["new"]) == (path.stat().st_size, True)

        again = snapshot("--address", f"127.0.0.1:{running.port}", "--json")
        assert json.loads(again.stdout)["new"] is False
        assert json.loads(again.stdout)["index"] == written["index"]
        assert "nothing was applied since" in snapshot("--dir", directory).stdout

        with connected(running) as client:
            assert client.ask(1, ADD, amount=6).status == 0
        second = snapshot("--dir", directory)
        assert second.returncode == 0, second.stderr
        assert "Snapshot of entry" in second.stdout and "bytes" in second.stdout
        wait_until(lambda: len(list(directory.glob("snapshots/*.lfs"))) == 2, "two are kept")
        running.stop()

    stopped = snapshot("--dir", directory)
    assert stopped.returncode == 1
    assert f"No replica runs in {directory}" in stopped.stderr


@pytest.mark.campaign
def test_a_failed_snapshot_is_reported_and_the_replica_keeps_serving(directory: Path) -> None:
    with replica(directory) as running:
        with connected(running) as client:
            client.ask(1, ADD, amount=5)
        # Block the snapshot's temporary path with a directory.
        index = open_history(directory).last
        for at in range(index, index + 50):
            (directory / "snapshots" / f"{snapshot_name(at)}.tmp").mkdir(parents=True)

        process = snapshot("--dir", directory)

        assert process.returncode == 1
        assert "failed" in process.stderr and len(process.stderr.splitlines()) == 2, process.stderr
        for at in range(index, index + 50):
            (directory / "snapshots" / f"{snapshot_name(at)}.tmp").rmdir()
        with connected(running) as client:
            client.ask(1, ADD, amount=5)
        assert snapshot("--dir", directory).returncode == 0
        running.stop()


def test_without_a_terminal_progress_prints_lines_with_rate_and_time_left(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    written = io.StringIO()
    monkeypatch.setattr("sys.stderr", written)
    clock = iter([100.0, 100.1, 106.0, 107.0, 112.0, 125.0])
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: next(clock)))

    with progress.progress("copying", 4_000, "bytes") as advance:
        for done in (100, 1_200, 1_300, 2_400, 5_000):
            advance(done)

    assert written.getvalue().splitlines() == [
        "copying: 1.2k of 4k bytes, 200 bytes/s, 14 s left",
        "copying: 2.4k of 4k bytes, 200 bytes/s, 8 s left",
        "copying: 5k bytes, 200 bytes/s",
    ]


def test_a_snapshot_on_another_machine_shows_its_time_and_no_bytes(monkeypatch):
    written = io.StringIO()
    monkeypatch.setattr("sys.stderr", written)
    monkeypatch.setattr(progress, "PLAIN_INTERVAL_S", 0)
    monkeypatch.setattr(progress, "WAITING_INTERVAL_S", 0.001)

    def control(_):
        """The snapshot ends once any progress is shown."""
        index, running = (7, None) if written.getvalue() else (0, 7)
        status = {"index": index, "running": running, "file_bytes": 100}
        return SimpleNamespace(body=json.dumps({"index": 7, "new": True, "snapshot": status}))

    take_snapshot(SimpleNamespace(control=control), None)

    assert written.getvalue().endswith(" s so far\n")
