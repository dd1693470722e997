"""Opens a file that may be compressed with gzip, bzip2, xz or zstd.

Its first bytes tell which. Its name does not, since logrotate may give any format the suffix `.gz`.
"""

from collections.abc import Callable
from compression import bz2, gzip, lzma, zstd
from typing import Any, BinaryIO

OPENERS: dict[bytes, Callable[..., Any]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ\x00": lzma.open,
    b"\x28\xb5\x2f\xfd": zstd.open,
}
"""The function that opens each compressed format, by the format's magic number."""


def decompressed(file: BinaryIO) -> BinaryIO:
    """Return a reader of the content of a file that is open at its start. The caller still has to
    close that file."""
    reader = open(file.fileno(), "rb", closefd=False)  # noqa: SIM115
    start = reader.peek()
    for magic, opener in OPENERS.items():
        if start.startswith(magic):
            return opener(reader)
    return reader
