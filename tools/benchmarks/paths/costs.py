"""What a command costs, and the rows in which breadth.py compares a path with its floor."""

import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple, TypeVar

from ....runtime.errors import OperatorError

LEFTFOLD = (sys.executable, "-P", "-m", "leftfold.tools")
RUNS = 3
LAUNCHER = """
import os, sys
report, *command = sys.argv[1:]
_, status, usage = os.wait4(os.posix_spawnp(command[0], command, os.environ), 0)
with open(report, "w") as file:
    print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, file=file)
sys.exit(os.waitstatus_to_exitcode(status))
"""
"""A process's peak memory begins at that of its parent, so the parent has to be a small one."""


class Cost(NamedTuple):
    """The cost of a process and of the children that it has waited for."""

    cpu_s: float
    peak_mib: float
    """The peak memory of the largest of these processes."""


T = TypeVar("T", Cost, float)


class Row(NamedTuple):
    """One measurement, next to what it is compared with."""

    path: str
    amount: float
    unit: str
    floor: str
    floor_amount: float


def leftfold(directory: Path, words: str, output: str = os.devnull) -> Cost:
    """Run a command of leftfold in this directory. `output` names a file for its stdout."""
    return cost_of([*LEFTFOLD, *shlex.split(words)], directory, output)


def cost_of(command: list[str], directory: Path, output: str = os.devnull) -> Cost:
    """Run a program to its end. Raises OperatorError if it fails."""
    with (directory / output).open("wb") as stdout, tempfile.NamedTemporaryFile("r") as report:
        launch = [sys.executable, "-I", "-S", "-c", LAUNCHER, report.name, *command]
        done = subprocess.run(
            launch, cwd=directory, stdout=stdout, stderr=subprocess.PIPE, check=False
        )
        if done.returncode:
            raise OperatorError(f"{shlex.join(command)} has failed: {done.stderr.decode()}")
        return Cost(*map(float, report.read().split()))


def best_of_each(*runs: Callable[[], T]) -> list[T]:
    """The lowest of a few results of each. They take turns, so a slow phase affects all alike."""
    rounds = [[run() for run in runs] for _ in range(RUNS)]
    return [min(results) for results in zip(*rounds, strict=True)]
