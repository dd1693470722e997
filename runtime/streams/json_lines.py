"""A file with one JSON object on each line, as a sink for an exporter. line_source.py reads such a
file.

One exporter writes at a time, under a lock, and syncs each batch. The file's *end*, from which an
export resumes, is the event in its last line. An unfinished last line is removed at the next start.
A file whose last line is not an exporter's is never changed.

logrotate may move the file, or copy and truncate it, whether or not the exporter is running. So an
empty file continues where the rotated files next to it end (rotated_files.py). If all of those are
empty too, it continues at the end that the exporter remembers. If they are missing or cannot be
read, the export stops.

A directory without rotated files can mean two things. If it is new or was emptied, the file is
filled again from the start. If logrotate's option `olddir` has moved the rotated files elsewhere,
that would repeat their events, so the export stops. A marker file, .FILE.exported, tells the two
cases apart. The marker is hidden, so that neither logrotate nor a reader of FILE* touches it.

With `copytruncate`, logrotate copies the file and then truncates it. A line that is written between
the two steps is in neither file, and must be exported again.

The end is found in these steps:

1. `_recover` takes it from the file's last whole line.
2. If the file has no such line, `_recover_empty` takes the later of two ends: that of the rotated
   files, and that of a file which was moved while it was open. If there is neither, it tries the
   note about the file's first line (`FirstLine`).
3. `end_after_rotation` compares what the rotated files show with the end that the exporter
   remembers. It accepts one of the two, or stops the export.
"""

import errno
import fcntl
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, ClassVar

import msgspec

from ...actors.machine_state.streams import SinkEnd
from ..errors import OperatorError
from ..replica.durable_files import open_private, replace, sync_directory
from .records import Record
from .rotated_files import LINE_BYTES_MAX, LINE_START, Rotation, end_of, read_rotation
from .stream import EndUnknown, Rotated, SinkMoved, Unacceptable

COPY_NS_MAX = 600_000_000_000
"""The longest that logrotate is assumed to take between copying a file and truncating it. An event
that came later than this after the last rotated file was written cannot have been lost by that
rotation."""
FIRST_LINE = "user.leftfold.first_line"


class FirstLine(msgspec.Struct):
    """A note about the last write to an empty file. It is kept in an extended attribute, which
    survives truncation, or in the marker file if the file system has no such attributes."""

    after: SinkEnd | None
    """The end before that write, to which the export returns if the write was lost."""
    written_ns: int
    """When the file was written, by the file system's clock."""


class JsonLines:
    """A file as a `Sink` that `Rotates`. stream.py describes the methods."""

    errors: ClassVar[tuple[type[Exception], ...]] = ()
    _file: BinaryIO

    def __init__(self, address: str, _: str) -> None:
        self._path = Path(address.removeprefix("file://")).absolute()
        self.name, self.location = f"file {self._path.name}", str(self._path)
        self._marker = self._path.parent / f".{self._path.name}.exported"
        self._is_open = False
        self._end: SinkEnd | None = None
        """The last event that was exported to this file or its rotated ones, or None if none is
        known."""
        self._moved_end: SinkEnd | None = None
        """The end of a file that was moved while it was open, perhaps to another directory."""
        self._first_line: FirstLine | None = None
        """This process's copy of the note, in case it cannot be stored on disk."""
        self._rotation: Rotation | None = None
        """What the rotated files show, if this file was empty and nothing else says where it
        ends."""
        self._was_moved_in_write = False
        """Whether the path named another file, or none, right after the last write."""
        self._size = 0
        """The size that the file has if nobody else has changed it."""

    async def open(self, *, writing: bool) -> None:
        if self._path.exists() and not self._path.is_file():
            raise OperatorError(f"{self.location} is not a regular file, so it has no positions.")
        try:
            self._file = _open_to_append(self._path)
        except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
            raise OperatorError(f"Cannot open {self.location}: {error.strerror}.") from None
        self._is_open = True
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ConnectionError("another exporter writes to it") from None
        self._recover()

    async def close(self) -> None:
        if self._is_open:
            self._is_open = False
            self._file.close()

    def _size_now(self) -> int:
        """Return the file's size, or -1 if the path names another file by now."""
        info = os.fstat(self._file.fileno())
        is_same = self._path.exists() and os.path.samestat(info, self._path.stat())
        return info.st_size if is_same else -1

    def _recover(self) -> None:
        """Find the last whole line, and remove what follows it."""
        size = self._file.seek(0, os.SEEK_END)
        tail = os.pread(self._file.fileno(), 2 * LINE_BYTES_MAX, max(0, size - 2 * LINE_BYTES_MAX))
        complete, _, torn = tail.rpartition(b"\n")
        try:
            # `torn` is the unfinished last line. It may be removed only if it begins like an
            # exporter's. After a power failure, the part that was not synced may be zeros.
            torn_start = torn.rstrip(b"\0")[: len(LINE_START)]
            if not LINE_START.startswith(torn_start):
                raise ValueError
            has_whole_line = len(torn) < size
            if has_whole_line:
                _, _, last_line = complete.rstrip().rpartition(b"\n")
                self._end = end_of(last_line)
            else:
                self._end = None
        except ValueError:
            raise OperatorError(
                f"{self.location} ends with a line that no exporter has written: name another file."
            ) from None
        self._rotation = None
        if self._end is None:
            self._recover_empty(has_torn_line=bool(torn))
        if self._end is not None:
            self._mark_exported()
        self._size = self._file.truncate(size - len(torn))
        os.fsync(self._file.fileno())
        sync_directory(self._path.parent)

    def _recover_empty(self, *, has_torn_line: bool) -> None:
        """Find the end of an empty file in the rotated ones."""
        rotation = read_rotation(self._path)
        if self._was_moved_in_write and rotation.is_compressing:
            raise ConnectionError("it is being compressed, perhaps without its last lines")
        self._was_moved_in_write = False
        ends = [end for end in (rotation.end, self._moved_end) if end]
        self._end = max(ends, key=lambda end: end.position, default=None)
        if self._end is None:
            note = self._lost_first_line(rotation)
            if note:
                self._end = note.after
                return
        # The end is certain if this exporter saw the file being moved, or if nothing was rotated
        # and the export's first write was cut short. Otherwise, `end_after_rotation` must check it.
        is_first_line_torn = has_torn_line and rotation.modified_ns is None
        if self._moved_end is None and not is_first_line_torn:
            self._rotation = rotation

    def _lost_first_line(self, rotation: Rotation) -> FirstLine | None:
        """Return the note about the file's first line, if logrotate's `copytruncate` has lost that
        line.

        The caller has found no event in any rotated file. So either the line was written between
        the copy and the truncation, or logrotate has since deleted the rotated file that had it.
        logrotate deletes the oldest files first. So if it still keeps a file that is older than the
        line, the line was lost.
        """
        note = self._first_line
        with suppress(OSError, ValueError):
            note = msgspec.json.decode(self._read_note(), type=FirstLine)
        if note is None or rotation.unreadable or rotation.oldest_ns is None:
            return None
        return note if rotation.oldest_ns <= note.written_ns else None

    def _read_note(self) -> bytes:
        if self._has_attributes():
            return os.getxattr(self._file.fileno(), FIRST_LINE)
        return self._marker.read_bytes()

    def _note_first_line(self) -> None:
        file = self._file.fileno()
        self._first_line = FirstLine(self._end, os.fstat(file).st_mtime_ns)
        note = msgspec.json.encode(self._first_line)
        with suppress(OSError):
            if self._has_attributes():
                os.setxattr(file, FIRST_LINE, note)
            else:
                replace(self._marker, note)
        self._mark_exported()

    def _has_attributes(self) -> bool:
        """Return whether the file system supports extended attributes."""
        try:
            os.getxattr(self._file.fileno(), FIRST_LINE)
        except OSError as error:
            return error.errno != errno.ENOTSUP
        return True

    def _mark_exported(self) -> None:
        with suppress(FileExistsError, PermissionError):
            self._marker.touch(exist_ok=False)
            sync_directory(self._path.parent)

    def _is_new_here(self) -> bool:
        """Return whether no exporter has written this file here before. A missing marker shows that
        only if this user can write to the directory."""
        return not self._marker.exists() and os.access(self._path.parent, os.W_OK)

    def end_after_rotation(self, known: SinkEnd) -> SinkEnd | None:
        """Return the file's end, given that the export has once reached the event `known`. Raise
        EndUnknown if the file is empty, and the rotated files do not account for that event."""
        rotation = self._rotation
        if rotation is None:
            return self._end
        has_no_rotated_files = rotation.modified_ns is None
        if has_no_rotated_files and self._is_new_here():
            return self._end
        if rotation.unreadable:
            raise EndUnknown(
                f"{rotation.unreadable}. Decompress that file, and have logrotate use gzip, bzip2, "
                "xz or zstd"
            )
        # The rotated files may end before `known` because `copytruncate` has lost the last events,
        # which are then exported again. But if `known` came too late for that, or if there is no
        # rotated file at all, a file with events is missing, and they must not be repeated.
        is_behind = rotation.end is not None and rotation.end.position < known.position
        is_too_late_for_copy = (
            rotation.modified_ns is not None and known.time_ns > rotation.modified_ns + COPY_NS_MAX
        )
        if has_no_rotated_files or (is_behind and is_too_late_for_copy):
            raise EndUnknown(
                "no rotated file next to it has that event. Put the last one back as "
                f"{self._path.name}.1, and have logrotate keep such names: no `olddir`, `extension` "
                "or `rotate 0`"
            )
        if rotation.end is None:
            # All rotated files are empty, and `_recover_empty` has found no note of a lost first
            # line. So `known` was saved in a rotated file that has since been deleted. But the lack
            # of a note proves that only if a note could have been kept.
            keeps_notes = self._has_attributes() or os.access(self._path.parent, os.W_OK)
            if not keeps_notes and self._first_line is None:
                raise EndUnknown(
                    "its rotated files are empty too. Put the last one with events back, and give "
                    "logrotate `notifempty`, or let the exporter write to the directory"
                )
            self._end = known
        return self._end

    async def end(self) -> SinkEnd | None:
        size = self._size_now()
        if size != self._size:
            # A file that still has a name was moved, and not deleted, so its events survive.
            is_moved = size < 0 and os.fstat(self._file.fileno()).st_nlink > 0
            self._moved_end = self._end if is_moved else None
            if size <= 0:  # The file was moved, deleted or truncated.
                raise Rotated
            raise ConnectionError("another program has changed it")
        return self._end

    async def append(self, records: Sequence[Record], after: SinkEnd | None) -> SinkEnd:
        if await self.end() != after:
            raise SinkMoved
        if max(len(record.line) for record in records) >= LINE_BYTES_MAX:
            raise Unacceptable(f"a line has at most {LINE_BYTES_MAX} bytes")
        rest = memoryview(b"\n".join(record.line for record in records) + b"\n")
        length = len(rest)
        self._size += length
        while rest:
            rest = rest[self._file.write(rest) :]
        are_first_lines = self._size == length
        if are_first_lines:
            self._note_first_line()
        self._rotation = self._moved_end = None
        was_written_at_start = self._file.tell() == length
        if was_written_at_start and not are_first_lines:
            # The file was truncated just before this write, and logrotate's copy may lack earlier
            # lines. Take the write back, and find the end again.
            self._file.truncate(0)
            raise Rotated
        self._was_moved_in_write = self._size_now() < 0
        os.fdatasync(self._file.fileno())
        if self._was_moved_in_write:  # A compressor may have read it to the end before this write.
            raise Rotated
        self._end = records[-1].as_end()
        return self._end


def _open_to_append(path: Path) -> BinaryIO:
    """Open a file for appending. A new file is private, since an export includes private events."""
    return open(path, "a+b", 0, opener=open_private)
