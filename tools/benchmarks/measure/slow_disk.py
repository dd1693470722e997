"""Simulates a slow disk for the servers that a benchmark starts, by delaying each sync."""

import contextlib
import os
import subprocess
from collections.abc import Generator
from pathlib import Path
from unittest.mock import patch

from ....runtime.errors import OperatorError

PRELOADING = """\
import os, sys
if "LD_PRELOAD" not in os.environ:
    os.execve(sys.executable, sys.orig_argv, {{**os.environ, "LD_PRELOAD": {library!r}}})
"""
"""The source of a sitecustomize.py. A replica's processes do not inherit LD_PRELOAD, so this makes
their Python execute itself again with the variable set."""


@contextlib.contextmanager
def slower_syncs(delay_ms: float, directory: Path) -> Generator[None]:
    """Add `delay_ms` to each fdatasync of the programs that are started within the block."""
    if not delay_ms:
        yield
        return
    folder = directory.absolute() / "slow_disk"
    folder.mkdir()
    library = build_library(delay_ms, folder)
    (folder / "sitecustomize.py").write_text(PRELOADING.format(library=library))
    path = os.pathsep.join(filter(None, (str(folder), os.environ.get("PYTHONPATH"))))
    with patch.dict(os.environ, LD_PRELOAD=library, PYTHONPATH=path):
        yield


def build_library(delay_ms: float, folder: Path) -> str:
    """Compile the library that delays each sync, and return its path. Raises OperatorError."""
    library = str(folder / "slow_disk.so")
    source = Path(__file__).with_suffix(".c")
    delay = f"-DDELAY_NS={round(delay_ms * 1e6)}"
    try:
        subprocess.run(["cc", "-shared", "-fPIC", delay, "-o", library, source], check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise OperatorError(f"A slow disk is simulated in C: install gcc. ({error})") from error
    return library
