"""Opens a file that may be compressed with gzip, bzip2, xz or zstd. xopen tells which."""

from typing import BinaryIO

from xopen import xopen  # pyright: ignore[reportUnknownVariableType]


def decompressed(file: BinaryIO) -> BinaryIO:
    """The content of a file that is open at its start. The caller still has to close that file."""
    # xopen would trust a name, but logrotate may give any format the suffix `.gz`.
    nameless = open(file.fileno(), "rb", closefd=False)  # noqa: SIM115
    return xopen(nameless, "rb", threads=0)  # With threads, it would start other programs.
