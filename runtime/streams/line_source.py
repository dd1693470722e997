"""A file with one message on each line, as a source. It may be compressed, or still be growing.

A message's position is its line number. Empty lines, and the spaces and the byte-order mark around a
message, do not count. A line that is too long stops the import there.
"""

import codecs
import os
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import BinaryIO, ClassVar

from ..errors import OperatorError
from .compressed_files import decompressed
from .rotated_files import LINE_BYTES_MAX, LINE_START
from .stream import Message, OtherContent, Rotated, number_of

BLOCK_BYTES = 512 << 10
TAIL_BYTES = 256
UTF_16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


class LineSource:
    """A file as a `Source`. stream.py describes the methods."""

    errors: ClassVar[tuple[type[Exception], ...]] = ()
    lost_end = ""
    _raw: BinaryIO
    """The file as it is on disk."""
    _content: BinaryIO
    """The file's content after decompression."""

    def __init__(self, address: str, _: str = "") -> None:
        self.path = Path(address.removeprefix("file://")).absolute()
        self.name, self.location = f"file {self.path.name}", str(self.path.resolve())
        self.stamp = ""
        """A value that changes when the file is written."""
        self._opened = ExitStack()
        self._lines: list[bytes] = []
        """Whole lines that were read from the file, and not passed on yet."""
        self._lines_passed = 0
        """How many lines of the file come before `_lines`."""
        self._unfinished = b""
        """The bytes that were read after the last line feed."""
        self._has_ended_line = False
        """Whether the last line was taken although it has no line feed."""
        self._tail = 0, b""
        """The offset of the last bytes that were read before decompression, and those bytes."""

    def open_file(self) -> BinaryIO:
        """Open the file with the messages. Raises OperatorError."""
        if self.path.exists() and not self.path.is_file():
            raise OperatorError(f"{self.path} is not a regular file, so it has no positions.")
        try:
            self.stamp = stamp_of(self.path)
            return self.path.open("rb")
        except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
            raise OperatorError(f"Cannot open {self.path}: {error.strerror}.") from None

    async def open(self, *, writing: bool) -> None:
        self._raw = self._opened.enter_context(self.open_file())

    async def close(self) -> None:
        self._opened.close()

    async def check_retention(self, *, accept_gap: bool) -> str:
        return ""

    async def seek(self, position: str, ordinal: int) -> bytes | None:
        os.lseek(self._raw.fileno(), 0, os.SEEK_SET)
        self._content = decompressed(self._raw)
        self._lines = []
        self._lines_passed = 0
        self._unfinished = b""
        self._tail = 0, b""
        self._has_ended_line = False
        # Lines have no index, so read from the start, and drop the lines up to the position.
        last = None
        while (missing := number_of(position) - self._lines_passed) > 0:
            if not self._fill(to_end=True):
                raise OtherContent
            passed, self._lines = self._lines[:missing], self._lines[missing:]
            self._lines_passed += len(passed)
            last = passed[-1]
        return last

    async def read(self, *, to_end: bool) -> list[Message]:
        self._check_unchanged()
        messages: list[Message] = []
        while not messages and self._fill(to_end=to_end):
            numbered = zip(count(self._lines_passed + 1), self._lines)
            messages = [Message(str(number), line) for number, line in numbered if line]
            self._lines_passed += len(self._lines)
            self._lines = []
        if not messages and self.is_replaced():
            raise ConnectionError("the file was replaced")
        return messages

    def is_replaced(self) -> bool:
        """Whether the path names another file by now."""
        own = os.fstat(self._raw.fileno())
        return not (self.path.exists() and os.path.samestat(own, self.path.stat()))

    def _check_unchanged(self) -> None:
        """Raise ConnectionError if the bytes last read have changed. Another file may have been
        copied over this one between two reads."""
        offset, tail = self._tail
        if os.pread(self._raw.fileno(), len(tail), offset) != tail:
            raise ConnectionError("the file was overwritten or shortened")

    def _fill(self, *, to_end: bool) -> bool:
        """Read until there is a whole line, and return False if none follows. With `to_end`, a last
        line without a line feed counts as whole."""
        while not self._lines:
            if block := self._next_block():
                # The line that was taken without a line feed has grown or ended. Only reading the
                # file again can tell whether it is the same.
                if self._has_ended_line:
                    raise Rotated
                self._add(block)
                continue
            # An exporter ends each of its lines. So a line that looks like an exporter's and has no
            # end is still being written. The test is also true if nothing is left to end.
            is_torn = LINE_START.startswith(self._unfinished[: len(LINE_START)])
            if is_torn or not to_end:
                return False
            self._add(b"\n")
            self._has_ended_line = True
        return True

    def _add(self, block: bytes) -> None:
        lines = block.split(b"\n")
        lines[0] = self._unfinished + lines[0]
        where = f"{self.path}, line {self._lines_passed + 1}"
        if len(lines[0]) > LINE_BYTES_MAX:
            raise OperatorError(
                f"{where}: a line has at most {LINE_BYTES_MAX >> 20} MiB. Shorten it or empty it, and "
                "run the import again."
            )
        if not self._lines_passed and lines[0].startswith(UTF_16_MARKS):
            raise OperatorError(f"{where}: save the file as UTF-8.")
        self._unfinished = lines.pop()
        self._lines = [line.removeprefix(codecs.BOM_UTF8).strip() for line in lines]

    def _next_block(self) -> bytes:
        try:
            block = self._content.read(BLOCK_BYTES)
        except Exception as error:  # noqa: BLE001 (each decompressor has errors of its own)
            raise OperatorError(
                f"{self.path} cannot be read after line {self._lines_passed}: {error}."
            ) from None
        descriptor = self._raw.fileno()
        end = os.lseek(descriptor, 0, os.SEEK_CUR)
        start = max(0, end - TAIL_BYTES)
        if block:
            self._tail = start, os.pread(descriptor, end - start, start)
        return block


def stamp_of(path: Path) -> str:
    """Return a value that changes when the file is written. Raises OSError."""
    status = path.stat()
    return f"{status.st_size} {status.st_mtime_ns}"
