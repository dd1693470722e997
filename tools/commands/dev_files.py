"""The files of a project under `leftfold dev`: which are watched, and which it writes.

It watches leftfold.toml and the Python files under the current directory, except tests. Packages
that are installed elsewhere are not watched. It rewrites only files that `leftfold types` wrote,
and it never deletes data.
"""

import importlib.util
import itertools
import os
import shutil
from collections.abc import Iterable, Iterator
from fnmatch import fnmatch
from pathlib import Path

from ...runtime.replica.durable_files import contents_of
from ...runtime.replica.identity import IDENTITY_NAME, lock_directory
from ...runtime.replica.settings_file import FILE_NAME
from .types import BIGINT_LINE, SIGNATURE

IGNORED = ("venv", "node_modules", "__pycache__", "build", "dist")
TESTS = ("test_*.py", "*_test.py", "tests.py", "conftest.py", "tests", "test")


def is_source(path: Path, app: str) -> bool:
    """Whether saving this file, given relative to the project, should reload the app."""
    if path == Path(FILE_NAME):
        return True
    if path.suffix != ".py" or any(map(_is_ignored, path.parts)):
        return False
    own = app.partition(":")[0].split(".")
    parts = (part for part in path.parts if part.removesuffix(".py") not in own)
    return not any(fnmatch(part, pattern) for part in parts for pattern in TESTS)


def _is_ignored(name: str) -> bool:
    return name in IGNORED or name.startswith(".")


def forget_compiled(sources: Iterable[Path]) -> None:
    """Remove the compiled file of each source: Python considers it up to date if a source is saved
    twice within a second.
    """
    for source in sources:
        Path(importlib.util.cache_from_source(source)).unlink(missing_ok=True)


def type_files(root: Path) -> Iterator[tuple[Path, bool]]:
    """The files that `leftfold types` wrote, each with whether it was given --bigint."""
    for directory, folders, names in os.walk(root):
        folders[:] = itertools.filterfalse(_is_ignored, folders)
        for path in (Path(directory, name) for name in names if name.endswith(".ts")):
            try:
                text = path.read_text(encoding="utf-8")
            except (OSError, ValueError):
                continue
            if text.partition("\n")[0].endswith(SIGNATURE):
                yield path, BIGINT_LINE.format("true") in text


def set_aside(directory: Path) -> Path | None:
    """Empty a data directory into a new one next to it, and return that; None if it has no data.

    The directory itself stays, since it may be a mounted volume. Raises OperatorError if a replica
    is using it.
    """
    if not (directory / IDENTITY_NAME).exists():
        return None
    names = (directory.with_name(f"{directory.name}.{number}") for number in itertools.count(1))
    aside = next(name for name in names if not os.path.lexists(name))
    lock = lock_directory(directory)
    try:
        aside.mkdir(mode=0o700)
        for path in contents_of(directory):
            shutil.move(path, aside)
    finally:
        os.close(lock)
    (aside / ".gitignore").write_text("*\n")
    return aside
