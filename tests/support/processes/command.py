"""Runs a `leftfold` command to its end, in a process of its own that starts quickly
(fork_server.py)."""

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryFile

from processes.fork_server import HASH_SEED, ForkServer, can_fork
from processes.replica import DEADLINE_S

PROGRAM = "from leftfold.tools.__main__ import main; main()"
SERVER = ForkServer("commands")
FIXED = {"PYTHONHASHSEED": str(HASH_SEED), "TZ": "UTC", "LC_ALL": "C.UTF-8"}
"""The server's settings. A command that replays a log with another seed re-executes itself."""
NO_BYTECODE = {"PYTHONDONTWRITEBYTECODE": "1"}
"""For sources that a test rewrites: bytecode could hide a change within the same second."""


def leftfold(
    *arguments: object,
    cwd: Path | None = None,
    typed: str = "",
    variables: Mapping[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run a command with `typed` as its input, and `variables` added to the environment."""
    words = [str(argument) for argument in arguments]
    environment = {**os.environ, **(variables or {}), **FIXED}
    with TemporaryFile("w+") as stdin, TemporaryFile("w+") as stdout, TemporaryFile("w+") as stderr:
        stdin.write(typed)
        stdin.seek(0)
        if can_fork():
            streams = [stream.fileno() for stream in (stdin, stdout, stderr)]
            process = SERVER.start(PROGRAM, words, streams, cwd, environment)
        else:
            command = [sys.executable, "-P", "-c", PROGRAM, *words]
            process = subprocess.Popen(
                command, stdin=stdin, stdout=stdout, stderr=stderr, cwd=cwd, env=environment
            )
        try:
            code = process.wait(DEADLINE_S)
        finally:
            process.kill()
        stdout.seek(0)
        stderr.seek(0)
        return subprocess.CompletedProcess(words, code, stdout.read(), stderr.read())
