"""Counts the function calls of a replica's processes. Python imports this module at startup if this
folder comes first in PYTHONPATH.

Each Python or C function call increments a word in a file that the test maps. Each process has its
own file, in a directory that the test names.
"""

import mmap
import os
import sys
from pathlib import Path
from typing import Any

if sys.orig_argv[-1] == "leftfold.runtime.supervisor.template":
    _words: list[memoryview] = []

    def _begin() -> None:
        path = Path(os.environ["LEFTFOLD_CALLS"], str(os.getpid()))
        path.write_bytes(bytes(8))
        with path.open("r+b") as file:
            _words[:] = [memoryview(mmap.mmap(file.fileno(), 8)).cast("Q")]

    def _count(frame: Any, event: str, argument: Any) -> None:
        if event in ("call", "c_call"):
            _words[0][0] += 1

    _begin()
    os.register_at_fork(after_in_child=_begin)  # All four fork from one interpreter.
    sys.setprofile(_count)
