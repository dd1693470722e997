"""A file with one JSON object on each line, as a sink and as a source.

One exporter writes at a time, under a lock, and syncs each batch. An unfinished last line is
removed at the next start. A file that ends with anything else is never changed. For an importer, a
message's position is its line number; empty lines are skipped.

An empty file continues where the newest rotated file next to it ends: FILE.1, FILE-20261225,
FILE.2.gz. So logrotate may move the file, or copy and truncate it, whether or not the exporter is
running. Once the last rotated file with an event has been deleted, the exporter says where the file
ends.
"""

import codecs
import fcntl
import gzip
import os
import re
import zlib
from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import BinaryIO, ClassVar

import msgspec

from ...actors.machine_state.streams import SinkEnd
from ..errors import OperatorError
from ..replica.durable_files import sync_directory
from .records import Record, parse_position
from .stream import BATCH_MAX, Message, Rotated, SinkMoved, Unacceptable, number_of

LINE_BYTES_MAX = 4 << 20
LINE_START = b'{"position":"'
NOT_UTF_8 = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, b"\x1f\x8b")
OTHER_COMPRESSIONS = (".bz2", ".lz4", ".xz", ".zst")
"""Files with these suffixes show that there was a rotation, but are not read."""


class _Line(msgspec.Struct):
    position: str
    time_ns: int


def _end_of(line: bytes) -> SinkEnd:
    """The end of a sink whose last line is this one. Raises ValueError."""
    parsed = msgspec.json.decode(line, type=_Line)
    return SinkEnd(parse_position(parsed.position), parsed.time_ns)


def _rotated_files(path: Path) -> list[Path]:
    """The rotated files next to this one, newest first."""
    stem, suffix = re.escape(path.stem), re.escape(path.suffix)
    compressions = "|".join(map(re.escape, (".gz", *OTHER_COMPRESSIONS)))
    pattern = re.compile(rf"({stem}{suffix}[-._]\d[-\d_T]*|{stem}\.\d+{suffix})({compressions})?")
    rotated = (other for other in path.parent.iterdir() if pattern.fullmatch(other.name))
    return sorted(rotated, key=lambda other: other.stat().st_mtime_ns, reverse=True)


def _is_readable(rotated: Path) -> bool:
    return rotated.suffix not in OTHER_COMPRESSIONS


def _rotated_end(rotated: list[Path]) -> SinkEnd | None:
    """The last event in these files, unless one that cannot be read may have a later one. Of the
    compressed ones, only the newest with an event is read."""
    ends: list[SinkEnd] = []
    has_compressed = False
    for candidate in takewhile(_is_readable, rotated):
        is_compressed, last = candidate.suffix == ".gz", b""
        if is_compressed and has_compressed:
            continue
        with (
            suppress(EOFError, zlib.error),
            (gzip.open if is_compressed else open)(candidate, "rb") as file,
        ):
            if not is_compressed:
                file.seek(max(0, candidate.stat().st_size - 2 * LINE_BYTES_MAX))
            for line in file:
                last = line if line.endswith(b"\n") else last
        with suppress(ValueError):
            ends.append(_end_of(last))
            has_compressed |= is_compressed
    return max(ends, key=lambda end: end.position, default=None)


class JsonLines:
    """See stream.py for the methods."""

    errors: ClassVar[tuple[type[Exception], ...]] = ()
    lost_end = ""
    _file: BinaryIO

    def __init__(self, address: str, _: str) -> None:
        self._path = Path(address.removeprefix("file://")).absolute()
        self.name, self.location = f"file {self._path.name}", str(self._path)
        self._is_open = self._is_within_line = False
        self._end: SinkEnd | None = None
        self._moved_end: SinkEnd | None = None
        """The end of a file that was moved while it was open, perhaps to another directory."""
        self._end_when_empty: SinkEnd | None = None
        """What the first line of this file follows."""
        self._may_be_rotated_away = False
        self._size = self._lines = self._written_ns = 0

    async def open(self, *, writing: bool) -> None:
        if self._path.exists() and not self._path.is_file():
            raise OperatorError(f"{self.location} is not a regular file, so it has no positions.")
        try:
            self._file = self._path.open("a+b", 0) if writing else self._path.open("rb")
        except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
            raise OperatorError(f"Cannot open {self.location}: {error.strerror}.") from None
        self._is_open = True
        if writing:
            try:
                fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise ConnectionError("another exporter writes to it") from None
            self._recover()
        elif self._file.read(2) in NOT_UTF_8:
            raise OperatorError(f"{self.location} is UTF-16 or compressed: save it as plain UTF-8.")

    async def close(self) -> None:
        if self._is_open:
            self._is_open = False
            self._file.close()

    def _size_now(self) -> int:
        """Its size; -1 if the path names another file by now."""
        info = os.fstat(self._file.fileno())
        is_same = self._path.exists() and os.path.samestat(info, self._path.stat())
        return info.st_size if is_same else -1

    # Sink

    def _recover(self) -> None:
        """Find the last whole line, and remove what follows it."""
        size = self._file.seek(0, os.SEEK_END)
        tail = os.pread(self._file.fileno(), 2 * LINE_BYTES_MAX, max(0, size - 2 * LINE_BYTES_MAX))
        complete, _, torn = tail.rpartition(b"\n")
        try:
            # After a power failure, the part that was not synced may be zeros.
            if not LINE_START.startswith(torn.rstrip(b"\0")[: len(LINE_START)]):
                raise ValueError
            self._end = (
                _end_of(complete.rstrip().rpartition(b"\n")[2]) if len(torn) < size else None
            )
        except ValueError:
            raise OperatorError(
                f"{self.location} ends with a line that no exporter has written: name another file."
            ) from None
        if self._end is None:
            self._recover_empty()
        self._size = self._file.truncate(size - len(torn))
        os.fsync(self._file.fileno())
        sync_directory(self._path.parent)

    def _recover_empty(self) -> None:
        """Find the end of an empty file in the rotated ones."""
        rotated = _rotated_files(self._path)
        ends = filter(None, (_rotated_end(rotated), self._moved_end))
        self._end = max(ends, key=lambda end: end.position, default=None)
        self._may_be_rotated_away = bool(rotated)
        if self._end is None and rotated and self._has_lost_lines(rotated[0]):
            self._end, self._may_be_rotated_away = self._end_when_empty, False
        self._end_when_empty = self._end

    def _has_lost_lines(self, newest_rotated: Path) -> bool:
        """Whether the last write came too late for the last rotation, as it does between the two
        steps of `copytruncate`."""
        return (
            _is_readable(newest_rotated) and newest_rotated.stat().st_mtime_ns <= self._written_ns
        )

    def assume_end(self, known: SinkEnd) -> SinkEnd | None:
        if self._may_be_rotated_away:
            self._end = self._end_when_empty = known
        return self._end

    async def end(self) -> SinkEnd | None:
        if (size := self._size_now()) != self._size:
            is_moved = size < 0 and os.fstat(self._file.fileno()).st_nlink > 0
            self._moved_end = self._end if is_moved else None
            raise Rotated if size <= 0 else ConnectionError("another program has changed it")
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
        self._written_ns = os.fstat(self._file.fileno()).st_mtime_ns
        if self._file.tell() == length < self._size:
            # It was truncated just before this write, and its copy may lack earlier lines.
            self._file.truncate(0)
            raise Rotated
        os.fdatasync(self._file.fileno())
        self._end = records[-1].as_end()
        return self._end

    # Source

    async def check_retention(self, *, accept_gap: bool) -> str:
        return ""

    async def seek(self, position: str, ordinal: int) -> bytes | None:
        self._file.seek(0)
        self._lines, self._is_within_line, line = 0, False, None
        while self._lines < number_of(position):
            line = self._next_line(to_end=True)
            if line is None:
                raise OperatorError(
                    f"{self.location} has {self._lines} lines, and {position} were imported under its "
                    "name. If it is another file, give it another --name."
                )
        return line

    async def read(self, *, to_end: bool) -> list[Message]:
        messages: list[Message] = []
        start = self._file.tell()
        while len(messages) < BATCH_MAX and (line := self._next_line(to_end=to_end)) is not None:
            if line:
                messages.append(Message(str(self._lines), line))
                if self._file.tell() - start > LINE_BYTES_MAX:
                    break
        if not messages and self._size_now() < self._file.tell():
            raise ConnectionError("the file was replaced or shortened")
        return messages

    def _next_line(self, *, to_end: bool) -> bytes | None:
        """The next line, or the start of one that is too long; None if no whole one follows."""
        while self._is_within_line:
            rest = self._file.readline(LINE_BYTES_MAX)
            if not rest:
                return None
            self._is_within_line = not rest.endswith(b"\n")
        line = self._file.readline(LINE_BYTES_MAX)
        is_whole = line.endswith(b"\n")
        if not is_whole and len(line) < LINE_BYTES_MAX:
            # An exporter ends each line, so one of its own without an end is still being written.
            is_torn = LINE_START.startswith(line[: len(LINE_START)])
            if is_torn or not to_end:
                self._file.seek(-len(line), os.SEEK_CUR)
                return None
        self._is_within_line = not is_whole
        self._lines += 1
        return line.strip()
