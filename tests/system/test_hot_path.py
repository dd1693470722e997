"""A command costs no Python call outside the logic process. The test counts the calls in each
process of a replica under load.

Calls of both Python and C functions are counted (counted/sitecustomize.py). A process that called a
function for each command would make more calls than there are commands.
"""

import os
import subprocess
import sys
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

import pytest
from paths import SUPPORT
from processes.replica import RUNNER, RunningReplica, shm_leftovers

from leftfold.runtime.replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC, PROCESSES
from leftfold.tools.benchmarks.load import frames_load as load
from leftfold.tools.metrics.sample import take_reading

pytestmark = pytest.mark.campaign

LEDGER = "leftfold.actors.ledger:app"
GATEWAY_COUNTERS = SUPPORT / "counted"
COMMANDS = 60_000

INJECT = """
import os
import leftfold.runtime.supervisor.supervisor as supervisor
clean = supervisor.clean_environment
added = {name: os.environ[name] for name in ("PYTHONPATH", "LEFTFOLD_CALLS")}
supervisor.clean_environment = lambda seed: clean(seed) | added
"""


class CountedReplica(RunningReplica):
    """A replica whose processes count their function calls."""

    def __init__(self, directory: Path, calls: Path) -> None:
        self.directory = directory
        self.calls = calls
        self.config = self.configured(directory, LEDGER)
        self.log = directory.with_suffix(".log")
        added = {"PYTHONPATH": str(GATEWAY_COUNTERS), "LEFTFOLD_CALLS": str(calls)}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-c", INJECT + RUNNER, self.config.to_json()],
                stdout=log,
                stderr=log,
                env=os.environ | added,
            )

    def counts(self) -> dict[str, int]:
        """The number of calls of each process so far."""
        pids = self.status()["pids"]
        return {
            name: int.from_bytes((self.calls / str(pids[name])).read_bytes(), "little")
            for name in PROCESSES
        }


@contextmanager
def counted(directory: Path) -> Generator[CountedReplica]:
    (directory / "calls").mkdir()
    running = CountedReplica(directory / "replica", directory / "calls")
    try:
        running.wait_for("ready")
        yield running
    finally:
        running.end()
    assert shm_leftovers(running.directory) == []


def test_only_logic_calls_python_for_each_command(tmp_path: Path) -> None:
    with counted(tmp_path) as running:
        load.prepare("127.0.0.1", running.port)
        load.throughput("127.0.0.1", running.port, commands=COMMANDS // 10, prepared=True)
        before, entries = (
            running.counts(),
            take_reading(running.directory).counter(CONSENSUS, "entries"),
        )
        load.throughput(
            "127.0.0.1", running.port, commands=COMMANDS, window=4096, sessions=16, prepared=True
        )
        after = running.counts()
        entries = take_reading(running.directory).counter(CONSENSUS, "entries") - entries

    per_command = {name: (after[name] - before[name]) / COMMANDS for name in PROCESSES}
    print(f"{entries} entries; calls per command: {per_command}")
    for name in (GATEWAY, CONSENSUS, JOURNAL):
        assert per_command[name] < 1, "it makes a call per command"
    assert per_command[LOGIC] > 1, "the handler is called"
