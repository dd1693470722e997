"""A temporary directory whose owner was killed is removed only by the next one of the same kind."""

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S, shm_leftovers

from leftfold.runtime.replica.identity import lock_directory
from leftfold.runtime.replica.topology import segment_prefix
from leftfold.shm import Segment
from leftfold.tools.replicas.temporary_directory import temporary_directory

OWNER = """
import sys, time
from leftfold.tools.replicas.temporary_directory import temporary_directory
with temporary_directory("kind") as path:
    print(path, flush=True)
    time.sleep(3600)
"""


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path


def begin_replica(directory: Path) -> None:
    """The files and shared memory of a replica that was killed while it started."""
    directory.mkdir()
    (directory / "identity.json").write_text("{}")
    Segment.create(f"/{segment_prefix(directory)}1-ingress", 4096, 1).close()
    assert shm_leftovers(directory) != []


def test_it_is_removed_on_exit_even_after_an_exception(temporary: Path) -> None:
    with pytest.raises(KeyboardInterrupt), temporary_directory("kind") as path:
        assert path.parent == temporary
        begin_replica(path / "replica")
        raise KeyboardInterrupt

    assert list(temporary.iterdir()) == []
    assert shm_leftovers(path / "replica") == []


def test_abandoned_directories_are_removed_but_those_in_use_are_not(
    temporary: Path,
) -> None:
    owner = subprocess.Popen(
        [sys.executable, "-c", OWNER],
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "TMPDIR": str(temporary)},
    )
    assert owner.stdout is not None
    left = Path(owner.stdout.readline().strip())
    begin_replica(left / "replica")
    (temporary / "kind-of-a-file").write_text("not ours")
    with temporary_directory("kind"), temporary_directory("kind"):
        assert left.exists(), "its owner is running"
    owner.send_signal(signal.SIGKILL)
    owner.wait(DEADLINE_S)
    owner.stdout.close()

    running = lock_directory(left / "replica")
    with temporary_directory("kind"):
        assert left.exists(), "a replica in it is running"
    os.close(running)
    with temporary_directory("other"):
        assert left.exists(), "it is of another kind"
    with temporary_directory("kind") as path:
        assert not left.exists()
        assert path.exists()

    assert shm_leftovers(left / "replica") == []
    assert [child.name for child in temporary.iterdir()] == ["kind-of-a-file"]
