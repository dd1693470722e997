"""What a command costs, and the rows in which breadth.py compares a path with its floor."""

import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from ....runtime.errors import OperatorError

LEFTFOLD = (sys.executable, "-P", "-m", "leftfold.tools")


class Cost(NamedTuple):
    """Of a process and the children that it has waited for."""

    cpu_s: float
    peak_mib: float
    """Of the largest one."""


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
    with (directory / output).open("wb") as stdout, tempfile.TemporaryFile() as stderr:
        process = subprocess.Popen(command, cwd=directory, stdout=stdout, stderr=stderr)
        cost = reap(process)
        if process.returncode:
            stderr.seek(0)
            raise OperatorError(f"{shlex.join(command)} has failed: {stderr.read().decode()}")
    return cost


def reap(process: subprocess.Popen[bytes]) -> Cost:
    """Wait for a process, and return what it has cost."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return Cost(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)
