"""a16c190 did not check what handlers call. An app that ran there keeps running, and a new build is
checked."""

import subprocess
import sys
from pathlib import Path

import pytest
from paths import APPS
from processes.replica import replica, wait_until
from stopwatch import Lap
from stores import HERE, unpack

from leftfold import ActorFailed, BlockingClient


@pytest.mark.campaign
def test_an_app_that_reads_the_clock_keeps_running_until_its_next_build(tmp_path: Path) -> None:
    directory = tmp_path / "replica"
    unpack(HERE / "a16c190", "stopwatch", "killed", directory)
    for laps in (3, 4):  # From the log, and from a snapshot of this leftfold.
        with replica(directory, "stopwatch:app") as running:
            with BlockingClient("127.0.0.1", running.port) as client:
                assert client.ask("ann", Lap()).count == laps
            assert running.stop() == 0

    source = (APPS / "stopwatch.py").read_text()
    (tmp_path / "stopwatch.py").write_text(source.replace("= App(", "= App(scratch=[], "))
    check = [
        sys.executable,
        "-m",
        "leftfold.tools",
        "upgrade",
        "--dir=replica",
        "--check",
        "stopwatch:app",
    ]
    result = subprocess.run(check, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "A110" in result.stdout, result
    with (
        replica(directory, "stopwatch:app", app_directory=str(tmp_path)) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        with pytest.raises(ActorFailed, match=r"Runner.lap uses the clock.*context.time_ns"):
            client.ask("ann", Lap())
        wait_until(lambda: "stopwatch.py:28" in running.output(), "the line is reported")
        assert not running.status().get("quarantined")
