"""A member's second copy of its term and vote: the file `vote`, next to the log's files.

One damaged block at the end of the log can take many batches with it, and a replica that forgot its
vote could vote twice. So a new term or vote is synced to the log, then to this file, and only then
reported. A copy that is newer than the log therefore proves that the log has lost its end. A member
then gets that end from its peers. A replica without peers does not start.

The index of the newest change of members is kept in the same way. Otherwise, a replica that began
alone could forget that others have joined, and would then lead a cluster of its own.

    0 u64 term     8 u64 voted for     16 u64 that index     24 u32 crc32 of bytes 0..24

The file is overwritten in place, which takes one sync and needs no space. If it is missing, damaged
or older than the log, the log decides, and the file is written again. So a disk that is too full for
it does not stop the replica.
"""

import errno
import os
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from ..errors import DISK_FULL, OTHER_FAILURE, JournalFailed
from ..protocol import slots
from .records import BLOCK_BYTES
from .segments import Disk, failed

FILE_NAME = "vote"
_FIELDS = struct.Struct("<QQQ")


class Vote(NamedTuple):
    """A term, and the replica that got the vote in it, or 0. The greater of two is newer."""

    term: int = 0
    voted_for: int = 0


class Copy(NamedTuple):
    """The content of the file."""

    vote: Vote = Vote()
    members_index: int = 0
    """The index of the log's newest change of members, or 0."""


def votes_in(batch: memoryview) -> Iterator[Vote]:
    """Yield the terms and votes that a batch of the log records."""
    for kind, _, slot in slots.slots_of(batch):
        if kind == slots.HARD_STATE:
            _, _, _, term, voted_for, _ = slots.HARD_STATE_FIELDS.unpack_from(slot)
            yield Vote(term, voted_for)


def _encode(copy: Copy) -> bytes:
    """Encode the copy as a whole block, so that the kernel need not read a damaged block in order
    to overwrite it."""
    fields = _FIELDS.pack(*copy.vote, copy.members_index)
    return (fields + zlib.crc32(fields).to_bytes(4, "little")).ljust(BLOCK_BYTES, b"\0")


def read(directory: Path) -> Copy:
    """Return the copy, or term 0 if there is no intact one."""
    try:
        block = (directory / FILE_NAME).read_bytes()
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.EIO):
            return Copy()
        raise
    if len(block) != BLOCK_BYTES:
        return Copy()
    term, voted_for, members_index = _FIELDS.unpack_from(block)
    copy = Copy(Vote(term, voted_for), members_index)
    return copy if block == _encode(copy) else Copy()


def write(directory: Path, copy: Copy, disk: Disk) -> bool:
    """Store the copy durably. Return False if the disk is full. Raises JournalFailed."""
    try:
        _write(directory / FILE_NAME, copy, disk)
    except JournalFailed as error:
        if error.tag != DISK_FULL:
            raise
        return False
    return True


def _write(path: Path, copy: Copy, disk: Disk) -> None:
    try:
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
    except OSError as error:
        raise failed(path, OTHER_FAILURE, "open", error) from error
    try:
        if not os.fstat(file).st_size:  # The file is new, or a full disk has left it empty.
            disk.sync_directory(path.parent)
        disk.write_all(file, path, [_encode(copy)], 0)
        disk.sync_file(file, path)
    finally:
        os.close(file)
