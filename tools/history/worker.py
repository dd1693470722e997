"""Runs part of a replay in a separate process, since two versions of one module cannot be imported
into one process.

The process has the replica's hash seed, time zone and locale (I7), imports the app from the given
sources, and writes no compiled files there.
"""

import os
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import BinaryIO

from ...runtime.replica.identity import Identity
from .fold import environment_of

PROGRAM = """
from leftfold.runtime.start_time import shorten_start
shorten_start()
from leftfold.tools.{}.{} import main
import gc
gc.freeze()
raise SystemExit(main())
"""


def command_for(module: str, folder: str = "history") -> list[str]:
    """The command that runs `main` of a module in one of the folders of tools/."""
    return [sys.executable, "-P", "-c", PROGRAM.format(folder, module)]


def start(
    module: str,
    identity: Identity,
    sources: Path,
    errors: int,
    *arguments: str,
    stdin: int = subprocess.DEVNULL,
) -> "subprocess.Popen[bytes]":
    """Start one of the modules in this folder as a program, in the directory of the sources.

    `errors` is a file descriptor, or subprocess.PIPE.
    """
    return subprocess.Popen(
        [*command_for(module), *arguments],
        env=environment_of(identity) | {"PYTHONDONTWRITEBYTECODE": "1"},
        cwd=sources,
        stdin=stdin,
        stdout=subprocess.PIPE,
        stderr=errors,
    )


def take_stdout() -> BinaryIO:
    """In the worker: the stream for its result. What the app prints from now on is dropped."""
    result = open(os.dup(sys.stdout.fileno()), "wb")  # noqa: SIM115 - it lives as long as the process.
    with open(os.devnull, "wb") as nowhere:
        os.dup2(nowhere.fileno(), sys.stdout.fileno())
    return result


@cache
def take_stdin() -> BinaryIO:
    """In the worker: the stream from its parent. The app reads nothing from it."""
    stream = open(os.dup(sys.stdin.fileno()), "rb")  # noqa: SIM115 - as above.
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), sys.stdin.fileno())
    return stream


def error_text(process: "subprocess.Popen[bytes]", errors: bytes) -> str:
    """Why the process failed."""
    return errors.decode(errors="replace").strip() or f"it exited with code {process.returncode}"
