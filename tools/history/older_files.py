"""Finds and opens the files that a replica keeps beyond its journal (runtime/journal/history_files.py).

A running replica moves files there, and deletes the oldest. So they are opened after the replica's
own, and listed again if one has gone in the meantime.

A *start* is a point from which a replay can begin: a snapshot, or the beginning of the log. The
caller's *reach* is the entries or times that it wants to replay.
"""

from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path
from typing import TypeVar

from attrs import field, frozen

from ...runtime.errors import OperatorError
from ...runtime.journal.history_files import (
    HistoryFiles,
    Start,
    history_directory,
    read_history_files,
)
from ...runtime.replica.config import NS_PER_S
from ...runtime.replica.identity import Identity
from .open_files import LISTINGS_MAX, OpenFile

_Result = TypeVar("_Result")


@frozen
class OlderFiles:
    """Open segments by id, and open snapshots by index, oldest first."""

    segments: dict[int, OpenFile] = field(factory=dict[int, OpenFile])
    snapshots: dict[int, OpenFile] = field(factory=dict[int, OpenFile])
    reach: int | None = None
    """The first entry that they can replay."""
    is_whole: bool = False
    """Whether no older files exist before these."""


def list_history(directory: Path, identity: Identity) -> HistoryFiles:
    """List the files that the history holds now. Raises OperatorError."""
    return _consistently(lambda: read_history_files(directory, identity))


def open_older(directory: Path, identity: Identity, reach: Sequence[int | datetime]) -> OlderFiles:
    """Open the files that a replay of these entries or times needs. If one of those is older than
    the history, open all files. Raises OperatorError."""

    def open_files() -> OlderFiles:
        files = read_history_files(directory, identity)
        if (first := start_before(files, reach)) is None:
            return OlderFiles()
        segments = (segment for segment in files.segments if segment.id >= first.segment_id)
        starts = (start for start in files.starts if start.index >= first.index)
        return OlderFiles(
            {segment.id: OpenFile.open(segment.path) for segment in segments},
            {start.index: OpenFile.open(start.snapshot) for start in starts if start.snapshot},
            first.index + 1,
            is_whole=first is files.starts[0],
        )

    if not reach or not history_directory(directory).exists():
        return OlderFiles()
    return _consistently(open_files)


def start_before(files: HistoryFiles, reach: Sequence[int | datetime]) -> Start | None:
    """Return the newest start before all of these entries or times, or else the oldest start."""
    usable = [start for start in files.starts if all(_precedes(start, at) for at in reach)]
    return usable[-1] if usable else next(iter(files.starts), None)


def _precedes(start: Start, at: int | datetime) -> bool:
    return start.index < at if isinstance(at, int) else start.time_ns < at.timestamp() * NS_PER_S


def _consistently(read: Callable[[], _Result]) -> _Result:
    """Call `read` again until no file disappears while it runs. Raises OperatorError."""
    for _ in range(LISTINGS_MAX):
        try:
            return read()
        except FileNotFoundError:
            continue
        except OSError as error:
            raise OperatorError(f"Cannot read {error.filename}: {error.strerror}.") from None
    raise OperatorError("The running replica removed files while they were being read: try again.")
