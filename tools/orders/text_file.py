"""The lines of a text file, however it was compressed and encoded.

Both are detected from the file's first bytes, not its name: gzip, bzip2, xz, zstd and a zip with
one file in it; UTF-8 with or without a byte-order mark, UTF-16 and UTF-32. Unix, Windows and
classic Mac line endings all work. Lines are read lazily, and none is kept.

An invalid UTF-8 byte is read as a lone surrogate, which is not printable, so code that needs that
text can reject it and name the line.
"""

import bz2
import codecs
import gzip
import io
import lzma
import sys
import zipfile
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, Any

import attrs

from .action import FlowError

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

HEAD_BYTES = 512
COMPRESSIONS: tuple[tuple[bytes, Callable[[IO[bytes]], Any]], ...] = (
    (b"\x1f\x8b", lambda file: gzip.GzipFile(fileobj=file)),
    (b"BZh", bz2.BZ2File),
    (b"\xfd7zXZ\x00", lzma.LZMAFile),
    (b"\x28\xb5\x2f\xfd", zstd.ZstdFile),
)
DAMAGE = (EOFError, zlib.error, lzma.LZMAError, zstd.ZstdError, gzip.BadGzipFile)
ENCODINGS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
ZIP = b"PK\x03\x04"
NOT_TEXT = (
    (b"\xd0\xcf\x11\xe0", "an Excel workbook: save its sheet as CSV"),
    (b"PAR1", "a Parquet file: save it as CSV"),
    (b"%PDF", "a PDF: save the table in it as CSV"),
)


@attrs.define
class TextFile:
    """A file that is read line by line."""

    path: Path
    _raw: IO[bytes] | None = attrs.field(default=None, init=False)

    def position(self) -> int:
        """How many bytes of the file have been read, before decompression."""
        return 0 if self._raw is None or self._raw.closed else self._raw.tell()

    def lines(self) -> Iterator[str]:
        """The lines, each but the last with one line feed at its end."""
        lines_read = 0
        with self.path.open("rb") as raw:
            self._raw = raw
            if not raw.seekable():
                raise FlowError(
                    f"{self.path} is a pipe, and orders are read more than once: write them to a "
                    "file first"
                )
            try:
                with _decoded(_unpacked(raw, self.path)) as text:
                    for line in text:
                        lines_read += 1
                        yield line
            except DAMAGE as error:
                raise FlowError(
                    f"{self.path} is damaged or incomplete after line {lines_read}: {error}"
                ) from None


def _unpacked(raw: IO[bytes], path: Path) -> IO[bytes]:
    head = raw.read(HEAD_BYTES)
    raw.seek(0)
    for magic, kind in NOT_TEXT:
        if head.startswith(magic):
            raise FlowError(f"{path} is {kind}")
    if head.startswith(ZIP):
        return _only_member(raw, path)
    for magic, unpack in COMPRESSIONS:
        if head.startswith(magic):
            return unpack(raw)
    return raw


def _only_member(raw: IO[bytes], path: Path) -> IO[bytes]:
    """The one file in a zip."""
    try:
        archive = zipfile.ZipFile(raw)
    except zipfile.BadZipFile as error:
        raise FlowError(f"{path} is a damaged or incomplete zip: {error}") from None
    names = [
        name
        for name in archive.namelist()
        if not name.endswith("/") and not name.startswith("__MACOSX/")
    ]
    if any(name.startswith("xl/") or name == "content.xml" for name in names):
        raise FlowError(f"{path} is a spreadsheet workbook: save its sheet as CSV")
    if len(names) != 1:
        raise FlowError(f"{path} holds {len(names)} files: unpack the one with the orders")
    return archive.open(names[0])


def _decoded(content: IO[bytes]) -> io.TextIOWrapper:
    # Each of the readers above has `peek`, which typing.IO does not know.
    reader: Any = content
    encoding = _encoding(reader.peek(HEAD_BYTES)[:HEAD_BYTES])
    errors = "surrogateescape" if encoding == "utf-8-sig" else "replace"
    return io.TextIOWrapper(reader, encoding=encoding, errors=errors)


def _encoding(head: bytes) -> str:
    for mark, name in ENCODINGS:
        if head.startswith(mark):
            return name
    # UTF-16 without a byte-order mark: every other byte of ASCII text is 0.
    odd, even = head[1::2].count(0), head[::2].count(0)
    if odd + even <= len(head) // 4:
        return "utf-8-sig"
    return "utf-16-le" if odd > even else "utf-16-be"
