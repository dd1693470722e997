"""Runs `leftfold` commands, each in a process of its own that starts quickly (fork_server.py).

A command runs in UTC, and with this process's leftfold. A test of anything else, or of the start
itself, runs `python -m leftfold.tools`.
"""

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any

from processes.fork_server import HASH_SEED, Fork, ForkServer, can_fork
from processes.replica import DEADLINE_S

PROGRAM = "from leftfold.tools.__main__ import main; main()"
SERVER = ForkServer("commands")
FIXED = {"PYTHONHASHSEED": str(HASH_SEED), "TZ": "UTC", "LC_ALL": "C.UTF-8"}
"""The server's settings. A command that replays a log with another seed re-executes itself."""
NO_BYTECODE = {"PYTHONDONTWRITEBYTECODE": "1"}
"""For sources that a test rewrites: bytecode could hide a change within the same second."""


def start(
    arguments: Sequence[object],
    streams: Sequence[IO[Any]],
    cwd: Path | None = None,
    variables: Mapping[str, str] | None = None,
) -> "Fork | subprocess.Popen[bytes]":
    """Start a command with these files as stdin, stdout and stderr, and with `variables` added to
    the environment."""
    assert not FIXED.keys() & (variables or {}), "a fork cannot change these"
    words = [str(argument) for argument in arguments]
    environment = {**os.environ, **(variables or {}), **FIXED}
    if can_fork():
        return SERVER.start(PROGRAM, words, streams, cwd, environment)
    stdin, stdout, stderr = streams
    command = [sys.executable, "-P", "-c", PROGRAM, *words]
    return subprocess.Popen(
        command, stdin=stdin, stdout=stdout, stderr=stderr, cwd=cwd, env=environment
    )


def leftfold(
    *arguments: object,
    cwd: Path | None = None,
    typed: str = "",
    variables: Mapping[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run a command to its end, with `typed` as its input."""
    with TemporaryFile("w+") as stdin, TemporaryFile("w+") as stdout, TemporaryFile("w+") as stderr:
        stdin.write(typed)
        stdin.seek(0)
        process = start(arguments, (stdin, stdout, stderr), cwd, variables)
        try:
            code = process.wait(2 * DEADLINE_S)
        finally:
            process.kill()
        stdout.seek(0)
        stderr.seek(0)
        return subprocess.CompletedProcess(arguments, code, stdout.read(), stderr.read())
