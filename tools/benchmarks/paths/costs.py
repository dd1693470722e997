"""Measures what a command-line program costs, and defines the rows that breadth.py prints.

A row compares a *path*, which is something that users do, with its *floor*, the simplest comparable
work.
"""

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
"""A tiny program that runs a command and reports its cost. A process's peak memory starts at its
parent's, so the command must not be a child of the large benchmark process."""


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
    """Call each function RUNS times, and return its lowest result. The functions take turns, so a
    slow phase of the machine affects all alike."""
    rounds = [[run() for run in runs] for _ in range(RUNS)]
    return [min(results) for results in zip(*rounds, strict=True)]
