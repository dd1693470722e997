"""The files of the *history*: the segments and snapshots that recovery no longer needs.

A *segment* is one file of the log. The *journal* is the part of the log that the running replica
still uses. A *kept state* is a saved state from before a release of the app (kept_files.py).

Just before the journal removes such a file, the file is hard-linked into `kept/0.history/`. Only
the tools read these files, so they cost a start no time, and damage to them stops no replica.
Release 0.5 takes a folder of that name for an incomplete kept state, and deletes it. So going back
to that release leaves no data behind that `--forget-after` would miss.

The history has no index that a crash could leave wrong: which entries can be replayed follows from
the files' headers. A file is useless unless it leads up to the journal without a gap. For example,
once the replica has installed a leader's snapshot, its earlier log is useless. kept_history.py
decides how much is kept.
"""

import errno
import os
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

from attrs import define, frozen

from ..errors import OperatorError
from ..protocol import slots, snapshot_file
from ..protocol.snapshot_file import Owner
from ..replica.durable_files import create_directory, sync_directory
from .kept_files import HISTORY_NAME, KEPT_NAME
from .records import BLOCK_BYTES, RECORD_HEADER_BYTES, SegmentHeader, crc_of, decode_record_header
from .segments import read_header
from .snapshot_store import list_snapshots

_Header = TypeVar("_Header")
SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)
"""The errors that mean a shortage of resources, and say nothing about the file being read."""


@frozen
class KeptSegment:
    """A segment of the history."""

    id: int
    path: Path
    size_bytes: int


@frozen
class Start:
    """A point from which the log can be replayed: a snapshot, or the log's beginning."""

    index: int
    """The last entry that it includes; 0 at the log's beginning."""
    time_ns: int
    segment_id: int
    """The first segment that a replay from here reads."""
    segment_ns: int
    """A log time before which that segment holds no entry."""
    log_bytes: int
    """The size of the segments from the starting segment on, without the journal's last."""
    snapshot: Path | None = None
    """The snapshot's file, if it is in the history."""
    snapshot_bytes: int = 0


@define
class HistoryFiles:
    """What a replica's history holds. The lists have the oldest first."""

    starts: list[Start]
    """The points from which a replay can start. They include the replica's own current
    snapshots."""
    segments: list[KeptSegment]
    useless: list[Path]
    """The files from which no replay leads up to the journal."""

    @property
    def size_bytes(self) -> int:
        """The size of the files that are of use."""
        log_bytes = sum(segment.size_bytes for segment in self.segments)
        return log_bytes + sum(start.snapshot_bytes for start in self.starts)


def history_directory(replica: Path) -> Path:
    """Return the history's directory, which exists only once the journal has removed a file."""
    return replica / KEPT_NAME / HISTORY_NAME


def link_into_history(replica: Path, files: Sequence[Path]) -> None:
    """Link these segments or snapshots of the replica, durably. Raises OSError."""
    directory = history_directory(replica)
    create_directory(directory.parent, private=True)
    create_directory(directory)
    for path in files:
        # The link exists already if a crash came between linking the file and removing it.
        (directory / path.name).unlink(missing_ok=True)
        os.link(path, directory / path.name)
    sync_directory(directory)


# This works in three steps: find the segments that lead up to the journal without a gap, find the
# starts among them, and call all other files of the history useless. `snapshots` maps an index to a
# path, and `segments` an id; the `own_` ones are those that the replica still uses.
def read_history_files(replica: Path, owner: Owner, *, give_up: bool = False) -> HistoryFiles:
    """Read the headers of the history and of the replica's own files.

    Raises OSError, and in particular FileNotFoundError if a running replica has just removed one of
    the files. With `give_up`, a file of the history that cannot be read counts as damaged instead.
    """
    directory = history_directory(replica)
    # List the replica's own files first. A file that moves to the history meanwhile is then listed
    # twice, instead of being missed.
    own_snapshots, own_segments = _snapshots(replica / "snapshots"), _segments(replica / "journal")
    snapshots, segments = _snapshots(directory), _segments(directory)
    paths = segments | own_segments
    # The files that count as damaged if they cannot be read.
    expendable = {*segments.values(), *snapshots.values()} if give_up else set[Path]()
    headers = _unbroken_log(paths, max(own_segments, default=0), owner, expendable)
    sizes = {header.segment_id: paths[header.segment_id].stat().st_size for header in headers[:-1]}
    log_bytes = sum(sizes.values())
    candidates = sorted((snapshots | own_snapshots).items())
    starts: list[Start] = []
    # Find the points where a replay can start: the log's beginning, and each intact snapshot whose
    # next entry lies in one of these segments. The candidates are sorted like the segments, so each
    # segment takes its own from the front of the list.
    for header, next_header in zip(headers, [*headers[1:], None], strict=False):
        id = header.segment_id
        # The header has the time of the entry before the segment, or 0 if there was none.
        begin_ns = header.last_time_ns
        if not begin_ns:
            begin_ns = _intact(partial(_first_entry_ns, header=header), paths[id], expendable) or 0
        if header.first == 1 and not starts:
            starts.append(Start(0, begin_ns, id, begin_ns, log_bytes))
        while candidates:
            index, path = candidates[0]
            if next_header is not None and index + 1 >= next_header.first:
                break  # This snapshot continues in a later segment.
            del candidates[0]
            if index + 1 < header.first:
                continue  # The entries that follow this snapshot are gone.
            snapshot = _intact(snapshot_file.read_header, path, expendable)
            if snapshot is None:
                continue
            # A snapshot that the replica still uses is a start, but no file of the history.
            file, file_bytes = (None, 0) if index in own_snapshots else (path, path.stat().st_size)
            starts.append(Start(index, snapshot.time_ns, id, begin_ns, log_bytes, file, file_bytes))
        log_bytes -= sizes.get(id, 0)
    # The history's segments from the oldest start up to the journal's first segment.
    needed = range(starts[0].segment_id, min(own_segments)) if starts else range(0)
    kept = [KeptSegment(id, segments[id], sizes[id]) for id in needed]
    used = {start.snapshot for start in starts} | {segment.path for segment in kept}
    useless = [path for path in (*segments.values(), *snapshots.values()) if path not in used]
    return HistoryFiles(starts, kept, useless)


def _snapshots(directory: Path) -> dict[int, Path]:
    with suppress(FileNotFoundError):
        return dict(list_snapshots(directory))
    return {}


def _segments(directory: Path) -> dict[int, Path]:
    with suppress(FileNotFoundError):
        logs = (path for path in directory.iterdir() if path.suffix == ".log")
        return {int(path.stem): path for path in logs if path.stem.isdecimal()}
    return {}


def _unbroken_log(
    paths: dict[int, Path], last_id: int, owner: Owner, expendable: Container[Path]
) -> list[SegmentHeader]:
    """Return the headers of the segments that lead up to the last one without a gap, oldest
    first."""

    def header_of(path: Path) -> SegmentHeader:
        with path.open("rb") as file:
            block = file.read(BLOCK_BYTES)
        return read_header(path, block, int(path.stem), owner.cluster_id, owner.replica_id)

    headers: list[SegmentHeader] = []
    for id in range(last_id, 0, -1):
        if id not in paths or (header := _intact(header_of, paths[id], expendable)) is None:
            break
        headers.append(header)
        if header.restarts_log:
            break
    return headers[::-1]


def _intact(
    read: Callable[[Path], _Header], path: Path, expendable: Container[Path]
) -> _Header | None:
    """Return the result of `read(path)`, or None if the file is damaged.

    Any other failure may be temporary. It is raised, so that the file is not deleted as damaged,
    unless the file is in `expendable`.
    """
    try:
        return read(path)
    except (OperatorError, OSError) as error:
        cause = error if isinstance(error, OSError) else error.__context__
        # Invalid content and a bad block (EIO) are both damage.
        if not isinstance(cause, OSError) or cause.errno == errno.EIO:
            return None
        if path in expendable and cause.errno not in SHORTAGES:
            return None
        raise OSError(cause.errno, cause.strerror, str(path)) from None


def _first_entry_ns(path: Path, header: SegmentHeader) -> int:
    """Return the time of the segment's first entry, or 0 if it has none that can be read."""
    with path.open("rb") as file:
        offset = file.seek(BLOCK_BYTES)
        while record := decode_record_header(
            file.read(RECORD_HEADER_BYTES), 0, header.seed, offset
        ):
            body = memoryview(file.read(record.body_bytes))
            if crc_of(body) != record.body_crc:
                break
            for kind, _, slot in slots.slots_of(body):
                if kind == slots.ENTRY:
                    return slots.unpack_entry(slot).time_ns
            offset += RECORD_HEADER_BYTES + record.body_bytes
    return 0
