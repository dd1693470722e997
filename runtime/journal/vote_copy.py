"""A member's second copy of its term and vote: the file `vote`, next to the segments.

One damaged block at the end of the log can take many batches with it, and a replica that forgot its
vote could vote twice. So a new term or vote is synced to the log, then to this file, and only then
reported. A copy that is newer than the log therefore proves that the log has lost its end.

    0 u64 term     8 u64 voted for     16 u32 crc32 of bytes 0..16

The file is overwritten in place, which takes one sync and works on a full disk. If it is missing or
damaged, the log decides, and the next start writes it again.
"""

import errno
import os
import struct
import zlib
from pathlib import Path
from typing import NamedTuple

from ..errors import OTHER_FAILURE
from .records import BLOCK_BYTES
from .segments import Disk, failed

FILE_NAME = "vote"
_FIELDS = struct.Struct("<QQ")


class Vote(NamedTuple):
    """A term, and the replica that got the vote in it, or 0. The greater of two is newer."""

    term: int = 0
    voted_for: int = 0


def _encode(vote: Vote) -> bytes:
    """A whole block, so that the kernel need not read a bad one in order to overwrite it."""
    fields = _FIELDS.pack(*vote)
    return (fields + zlib.crc32(fields).to_bytes(4, "little")).ljust(BLOCK_BYTES, b"\0")


def read(directory: Path) -> Vote:
    """Return the copy, or term 0 if there is no intact one."""
    try:
        block = (directory / FILE_NAME).read_bytes()
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.EIO):
            return Vote()
        raise
    if len(block) != BLOCK_BYTES:
        return Vote()
    vote = Vote(*_FIELDS.unpack_from(block))
    return vote if block == _encode(vote) else Vote()


def write(directory: Path, vote: Vote, disk: Disk) -> None:
    """Store the copy durably. Raises JournalFailed."""
    path = directory / FILE_NAME
    is_new = not path.exists()
    try:
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
    except OSError as error:
        raise failed(path, OTHER_FAILURE, "open", error) from error
    try:
        disk.write_all(file, path, [_encode(vote)], 0)
        disk.sync_file(file, path)
    finally:
        os.close(file)
    if is_new:
        disk.sync_directory(directory)
