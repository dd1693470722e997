"""Finds the data files of an application, which the log keeps with its sources.

A data file is one of these, if it is stored with the app's modules:

    a file that the modules read while they are imported
    a file with one of SUFFIXES whose name is in a string in the app's code, or the name of its folder,
    or, next to a module in a package, its suffix alone, as in f"{country}.json"

Anyone who can read the log or a backup can read these files. So hidden files, and those whose names
suggest a secret, are never kept. Nor is a file that an error tracker's environment variable names,
such as its key.
"""

import ast
import builtins
import io
import os
import re
import warnings
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Any

from attrs import field, frozen

from ..replica.environment import is_for_trackers
from ..replica.identity import IDENTITY_NAME
from .code_hash import AppModule
from .library_bases import INSTALLED

SUFFIXES = frozenset(
    [
        ".json",
        ".jsonl",
        ".csv",
        ".tsv",
        ".txt",
        ".toml",
        ".yaml",
        ".yml",
        ".ini",
        ".cfg",
        ".xml",
        ".html",
        ".j2",
        ".jinja",
        ".lua",
        ".sql",
        ".dat",
        ".bin",
        ".msgpack",
        ".npy",
    ]
)
CODE_SUFFIXES = frozenset({".py", ".pyc", ".pyi", ".so"})
PRIVATE = re.compile(
    r"(^|/)\.|secret|credential|passw|token|\.(key|pem|p12|env)$|(^|/)leftfold[^/]*\.toml$",
    re.IGNORECASE,
)
"""Matches the files that are never kept: hidden ones, likely secrets, and leftfold's own
configuration."""
FOLDER_FILES_MAX = 1_000
"""The most files that are taken from a folder that the code names."""
WORD_MAX = 255
"""A longer string in the code is not taken for a path."""


@frozen
class DataFiles:
    """A build's files, by their names in the build, which are relative to where its modules are
    imported from."""

    wanted: dict[str, Path]
    """The data files, beginning with the ones that are read at import."""
    others: dict[str, Path]
    """All other files in the app's packages. A build from the log sees their current versions."""
    modules: dict[str, Path] = field(factory=dict[str, Path])
    """The sources that the files belong to, by the names of their modules."""


@contextmanager
def files_read(substitute: Callable[[Path], Path | None] = lambda _: None) -> Generator[list[Path]]:
    """Record the files that Python code opens for reading. `substitute` may return another file to
    open instead. It works by replacing the built-in `open` for the duration of the block."""
    paths: list[Path] = []
    original, is_active = io.open, True

    def recording_open(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
        if is_active and not isinstance(file, int) and ("r" in mode or "+" in mode):
            path = Path(os.fsdecode(file))
            if (other := substitute(path)) is not None:
                file = path = other
            if path.is_file():
                paths.append(path)
        return original(file, mode, *arguments, **options)

    io.open = builtins.open = recording_open
    try:
        yield paths
    finally:
        io.open = builtins.open = original
        is_active = False  # Disable the wrapper, since a module may have kept a reference to it.


def find_data_files(sources: list[AppModule], directory: Path, read: Iterable[Path]) -> DataFiles:
    """Find the files of an app with these modules, which was started in `directory` and has `read`
    these files while it was imported."""
    folders = _folders_of(sources)
    mentioned = {word for source in sources for word in _words(source.file)}
    # First take the files that were read at import, except those in site-packages (INSTALLED).
    wanted: dict[str, Path] = {}
    for path in read:
        for prefix, folder in (*folders.items(), ("", directory)):
            name = name_within(folder, path)
            if name is not None and INSTALLED.isdisjoint(name.split("/")):
                wanted.setdefault(f"{prefix}/{name}".lstrip("/"), path)
                break
    # Then take the files and folders that a string in the code names.
    others: dict[str, Path] = {}
    for prefix, folder in sorted(folders.items()):
        for path in _entries(folder):
            name = f"{prefix}/{path.name}".lstrip("/")
            is_in_package = prefix != ""
            is_named = path.name in mentioned
            is_named_by_suffix = is_in_package and path.suffix in mentioned
            if is_named and name not in folders and path.is_dir():
                wanted |= islice(_files_under(name, path), FOLDER_FILES_MAX)
            elif path.suffix in SUFFIXES and (is_named or is_named_by_suffix):
                wanted[name] = path
            elif is_in_package:
                others[name] = path
    # Finally drop code and folders, and count a wanted file that may be a secret among the others.
    files = {
        name: path
        for name, path in (wanted | others).items()
        if path.suffix not in CODE_SUFFIXES and os.path.isfile(path)
    }
    tracker_files = {
        os.path.realpath(value) for name, value in os.environ.items() if is_for_trackers(name)
    }
    kept = {
        name: path
        for name, path in files.items()
        if name in wanted
        and not PRIVATE.search(name)
        and os.path.realpath(path) not in tracker_files
    }
    unkept = {name: path for name, path in files.items() if name not in kept}
    return DataFiles(kept, unkept, {source.name: source.file for source in sources})


def _folders_of(sources: list[AppModule]) -> dict[str, Path]:
    """Return the folders of these modules and of the packages above them, by their names in the
    build, such as "shop/orders". The name "" is the folder from which the modules are imported."""
    folders = {"/".join(source.package): source.file.parent for source in sources}
    for source in sources:
        # Go up to the folder "", unless only the module's top-level package belongs to the app.
        levels = len(source.package) - 1 if source.root.package else len(source.package)
        for up in range(1, levels + 1):
            folders.setdefault("/".join(source.package[:-up]), source.file.parents[up])
    # The files in site-packages itself do not belong to the app.
    if "" in folders and not INSTALLED.isdisjoint(folders[""].parts):
        del folders[""]
    return folders


def name_within(folder: Path, path: Path) -> str | None:
    """The path relative to the folder, if it is below it. Links within the folder are not followed."""
    for base in (os.path.abspath(folder), os.path.realpath(folder)):
        with suppress(ValueError):
            return Path(os.path.abspath(path)).relative_to(base).as_posix()
    return None


def _entries(folder: Path) -> list[Path]:
    try:
        return sorted(folder.iterdir())
    except OSError:
        return []


def _files_under(name: str, folder: Path) -> Iterator[tuple[str, Path]]:
    """Yield the files with one of SUFFIXES in a folder, at any depth, each with its name in the
    build. The directories of replicas, clusters and virtual environments are skipped."""
    entries = _entries(folder)
    is_foreign = any(path.name in (IDENTITY_NAME, "cluster.json", "pyvenv.cfg") for path in entries)
    if is_foreign or folder.name in INSTALLED:
        return
    for path in entries:
        if path.suffix in SUFFIXES:
            yield f"{name}/{path.name}", path
        elif path.is_dir() and not path.is_symlink() and not path.name.startswith("."):
            yield from _files_under(f"{name}/{path.name}", path)


def _words(file: Path) -> Iterator[str]:
    """The strings in a module that may be a file name, a suffix or a folder name."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(file.read_bytes())
    except SyntaxError, ValueError, RecursionError, MemoryError:
        return
    for node in ast.walk(tree):
        text = node.value if isinstance(node, ast.Constant) else None
        if isinstance(text, str) and len(text) <= WORD_MAX:
            for word in text.split("/"):
                yield word.removeprefix("*")
                # The word may be a package's name, as in importlib.resources.files("shop.tables").
                yield word.rpartition(".")[2]
