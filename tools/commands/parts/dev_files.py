"""The files of a project under `leftfold dev`: which are watched, and which it writes.

It watches leftfold.toml and the Python files under the current directory, except tests. Packages
that are installed elsewhere are not watched. It rewrites only files that `leftfold types` wrote,
and it never deletes data.
"""

import importlib.util
import itertools
import os
import re
import shutil
from collections.abc import Iterable, Iterator
from fnmatch import fnmatch
from pathlib import Path

from ....runtime.replica.durable_files import contents_of
from ....runtime.replica.identity import IDENTITY_NAME, lock_directory
from ....runtime.replica.settings_file import FILE_NAME
from ..types import BIGINT_LINE, SIGNATURE

IGNORED = ("venv", "node_modules", "__pycache__", "build", "dist")
TESTS = ("test_*.py", "*_test.py", "tests.py", "conftest.py", "tests", "test")


def is_source(path: Path, app: str) -> bool:
    """Whether saving this file, given relative to the project, should reload the app."""
    if path == Path(FILE_NAME):
        return True
    if path.suffix != ".py" or any(map(_is_ignored, path.parts)):
        return False
    # A name that looks like a test's still counts as source if it is part of the app's module path.
    app_module_parts = app.partition(":")[0].split(".")
    other_parts = (part for part in path.parts if part.removesuffix(".py") not in app_module_parts)
    return not any(fnmatch(part, pattern) for part in other_parts for pattern in TESTS)


def is_save(path: Path, root: Path, data: Path, app: str, *, is_new: bool) -> bool:
    """Whether a change to this path should reload the app. A folder that is moved into the project
    causes no event for its files, so a new folder is searched for sources."""
    relative = path.relative_to(root)
    if _is_data(path, root, data) or any(map(_is_ignored, relative.parts)):
        return False
    files = itertools.chain([path], _files_under(path) if is_new else ())
    return any(is_source(file.relative_to(root), app) for file in files)


def _is_data(path: Path, root: Path, data: Path) -> bool:
    """Whether the path is in the data directory, or in a data directory that was set aside. A
    replica keeps the sources of other builds there."""
    name = re.compile(rf"{re.escape(data.name)}(\.\d+)?")
    folders = (folder for folder in (path, *path.parents) if root in folder.parents)
    return any(folder.parent == data.parent and name.fullmatch(folder.name) for folder in folders)


def _files_under(folder: Path) -> Iterator[Path]:
    """Yield the files under a folder, except those in ignored folders."""
    for directory, folders, names in os.walk(folder):
        folders[:] = itertools.filterfalse(_is_ignored, folders)
        yield from (Path(directory, name) for name in names)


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
    for path in (file for file in _files_under(root) if file.suffix == ".ts"):
        try:
            text = path.read_text(encoding="utf-8")
        except OSError, ValueError:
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
