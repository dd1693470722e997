"""The files of a *kept state*, which is the state from before a release of the app. They are in
`kept/<index of the release>/`.

That directory is laid out like a replica's, so the tools can replay it. It holds hard links to the
last snapshot before the release and to the complete *segments*, or files of the log, after that
snapshot, none of which is ever written again. So nothing is copied, and the journal removes its own
links to these files as usual.

A directory with such a name always holds a complete kept state, because it is built and removed
under temporary names. kept_states.py decides what is kept. The tools list and remove kept states
too, while a replica runs.
"""

import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path

import msgspec
from attrs import frozen

from ..protocol.kept_slots import AppRelease
from ..replica.durable_files import create_directory, replace, sync_directory
from ..replica.identity import IDENTITY_NAME

KEPT_NAME = "kept"
RECORD_NAME = "release.json"
HISTORY_NAME = "0.history"
"""The folder of the history, beside the kept states (history_files.py)."""


@frozen
class KeptState:
    """The content of `release.json`."""

    release: AppRelease
    oldest_ns: int
    """The log time of the oldest data. The files hold nothing that was deleted before this time."""
    until_ns: int = 0
    """When the replica will delete this state, according to the options that it last had."""

    def directory_in(self, replica: Path) -> Path:
        """Return the directory that holds this state's files."""
        return replica / KEPT_NAME / str(self.release.index)

    def __str__(self) -> str:
        return f"state from before build {self.release.build} (entry {self.release.index})"


def read_kept(directory: Path) -> KeptState | None:
    """Return the kept state in this directory, or None if the directory holds none. Raises
    OSError."""
    try:
        return msgspec.json.decode((directory / RECORD_NAME).read_bytes(), type=KeptState)
    except FileNotFoundError, NotADirectoryError, msgspec.DecodeError:
        return None


def list_kept(replica: Path) -> list[KeptState]:
    """Return the kept states of a replica, oldest first. Raises OSError."""
    named = (path for path in (replica / KEPT_NAME).glob("*") if path.name.isdecimal())
    return sorted(filter(None, map(read_kept, named)), key=lambda kept: kept.release.index)


def create_kept(replica: Path, kept: KeptState, files: Sequence[Path]) -> None:
    """Link these snapshots and segments of the replica, durably. Raises OSError."""
    directory = kept.directory_in(replica)
    temporary = directory.with_suffix(".new")
    create_directory(directory.parent, private=True)
    for folder in ("journal", "snapshots"):
        create_directory(temporary / folder)
        for path in files:
            if path.parent.name == folder:
                os.link(path, temporary / folder / path.name)
        sync_directory(temporary / folder)
    replace(temporary / IDENTITY_NAME, (replica / IDENTITY_NAME).read_bytes())
    write_record(temporary, kept)
    temporary.rename(directory)
    sync_directory(directory.parent)


def write_record(directory: Path, kept: KeptState) -> None:
    """Write `release.json`. Raises OSError."""
    replace(directory / RECORD_NAME, msgspec.json.encode(kept) + b"\n")


def remove_kept(replica: Path, kept: KeptState) -> None:
    """Delete a kept state, unless another process is doing so. Raises OSError."""
    directory = kept.directory_in(replica)
    with suppress(FileNotFoundError):
        shutil.rmtree(directory.rename(directory.with_suffix(".old")))
        sync_directory(directory.parent)


def remove_incomplete(replica: Path) -> None:
    """Delete the incomplete kept states that a crash or a failure has left. They have no record of
    when they expire, so they would otherwise stay forever."""
    for path in (replica / KEPT_NAME).glob("*"):
        if path.name == HISTORY_NAME:
            continue
        if path.stem.isdecimal() and (path.suffix or read_kept(path) is None):
            with suppress(FileNotFoundError):
                shutil.rmtree(path)


def file_sizes(directory: Path) -> dict[int, int]:
    """Return the sizes of the snapshots and segments of a kept state, or of a replica and its
    history, by inode."""
    sizes: dict[int, int] = {}
    patterns = ("journal/*.log", "snapshots/*.lfs", f"{KEPT_NAME}/{HISTORY_NAME}/*")
    for path in chain.from_iterable(map(directory.glob, patterns)):
        with suppress(FileNotFoundError):
            info = path.stat()
            sizes[info.st_ino] = info.st_size
    return sizes
