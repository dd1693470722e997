"""The lines of a text file, which may be compressed. The caller names its encoding.

Unix, Windows and classic Mac line endings all work. Lines are read lazily, and none is kept.
"""

import codecs
import re
from collections.abc import Iterator
from functools import partial
from io import TextIOWrapper
from pathlib import Path
from typing import BinaryIO

from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.streams.compressed_files import decompressed

LINE_MAX = 1 << 20
"""The most characters in a line. It also limits a row that has several lines."""
UNDECODED = re.compile("[\udc80-\udcff]")
"""What an invalid byte is read as, so that the error can name its line."""
BYTE_ORDER_MARK = "\ufeff"


class TableError(OperatorError):
    """A file cannot be read, or is ambiguous."""

    @classmethod
    def at(cls, file: object, line: int, reason: str, column: str = "") -> TableError:
        """An error that names the line, and the column if there is one."""
        location = f"line {line}, column {column}" if column else f"line {line}"
        ending = "" if "\n" in reason else "."
        return cls(f"{file}, {location}: {reason}{ending}")


def is_json(first_line: str) -> bool:
    """Whether a file that begins with this line is JSON. A title may begin with a bracket too."""
    return re.match(r"\s*(\{|\[\s*([\[\]{]|$))", first_line) is not None


@define
class TextFile:
    """A file that is read from its start."""

    path: Path
    encoding: str = "utf-8"
    encoding_remedy: str = "save the table as CSV in UTF-8"
    _raw: BinaryIO | None = field(default=None, init=False)

    def size(self) -> int:
        """Return the file's size before decompression, or 0 if that is unknown, as for a pipe."""
        return self.path.stat().st_size if self.path.is_file() else 0

    def position(self) -> int:
        """Return how many of the file's bytes have been read, before decompression."""
        raw = self._raw
        return raw.tell() if raw and not raw.closed and raw.seekable() else 0

    def lines(self, *, splits_json: bool = False) -> Iterator[str]:
        """Yield the lines with their endings, and refuse a line that is too long. With
        `splits_json`, a long line comes in parts instead if the file is JSON, which may be all in
        one line."""
        number, first_nonblank = 1, ""
        try:
            codecs.lookup(self.encoding)
        except LookupError:
            raise TableError(f"There is no encoding {self.encoding!r}.") from None
        try:
            with self.path.open("rb") as raw, self._decoded(raw) as text:
                self._raw = raw
                for line in iter(partial(text.readline, LINE_MAX), ""):
                    is_part = len(line) == LINE_MAX and line[-1] not in "\r\n"
                    if not line.isascii():
                        line = self._checked(line, number)
                    first_nonblank = first_nonblank or line.strip()
                    if is_part and not (splits_json and is_json(first_nonblank)):
                        reason = f"a line has at most {LINE_MAX:,} characters"
                        raise TableError.at(self.path, number, reason)
                    yield line
                    if not is_part:
                        number += 1
        except UnicodeError:
            raise self._undecodable(number) from None
        except TableError:
            raise
        except Exception as error:  # noqa: BLE001 (each decompressor has errors of its own)
            if isinstance(error, OSError) and error.strerror:
                raise TableError(f"Cannot read {self.path}: {error.strerror}.") from None
            reason = f"the file is damaged or incomplete: {error}"
            raise TableError.at(self.path, number, reason) from None

    def _decoded(self, raw: BinaryIO) -> TextIOWrapper:
        return TextIOWrapper(decompressed(raw), self.encoding, "surrogateescape", newline="")

    def _checked(self, line: str, number: int) -> str:
        if UNDECODED.search(line):
            raise self._undecodable(number)
        # Any line may begin with a byte order mark, if several files were concatenated.
        return line.removeprefix(BYTE_ORDER_MARK)

    def _undecodable(self, number: int) -> TableError:
        reason = f"this is not text in {self.encoding}: {self.encoding_remedy}"
        return TableError.at(self.path, number, reason)
