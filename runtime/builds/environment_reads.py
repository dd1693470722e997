"""Finds the environment variables that an app's own modules read while they are imported.

A replica's logic process does not inherit them, so the app's author is warned. Reads by libraries,
and later reads by handlers, are not detected.
"""

import os
import sys
import sysconfig
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .code_hash import OWN
from .library_bases import INSTALLED

WRAPPERS = ("Mapping.get", "Mapping.__contains__", "getenv")
"""The functions through which code reads `os.environ`. Their caller counts as the reader."""


@contextmanager
def variables_read(app: str) -> Generator[dict[str, str]]:
    """Record the variables that this app looks up in the block, set or not, each with its
    FILE:LINE."""
    reads: dict[str, str] = {}
    package = app.partition(":")[0].partition(".")[0]
    environ: Any = type(os.environ)
    original = environ.__getitem__
    standard = ("<", sysconfig.get_path("stdlib"))

    def recording_getitem(self: object, key: str) -> str:
        frame = sys._getframe(1)  # pyright: ignore[reportPrivateUsage]
        while frame.f_back and frame.f_code.co_qualname in WRAPPERS:
            frame = frame.f_back
        top = frame.f_globals.get("__name__", "").partition(".")[0]
        file = frame.f_code.co_filename
        is_library = file.startswith(standard) or not INSTALLED.isdisjoint(Path(file).parts)
        if top != OWN and (top == package or not is_library):
            reads.setdefault(os.fsdecode(key), f"{file}:{frame.f_lineno}")
        return original(self, key)

    environ.__getitem__ = recording_getitem
    try:
        yield reads
    finally:
        # If the app has started a machine, this is handler_calls.py's wrapper, which must stay.
        if environ.__getitem__ is recording_getitem:
            environ.__getitem__ = original
