"""The journal's files: the segments `journal/00000001.log`, `00000002.log`, …, and one spare file.

The *journal* is the Raft log on disk. A *segment* holds a header and then *records*, one for each
batch of entries (records.py). The *spare* is the file that will become the next segment.

A segment gets its name only after its header is durable: the journal writes it under a temporary
name, syncs it, renames it, and syncs the directory. So if a file with a segment's name has an
invalid header, it is corrupt, and the numbers in the names have no gaps.

Files are allocated and filled with zeros before they are needed. fdatasync of 64 KiB took 156 µs in
a filled file, and 305 µs in one that was only allocated, because the file system must then convert
extents (medians of 400; 2 cores, ext4 on a virtual disk). While the journal is idle, it fills first
the current segment and then the spare, in small pieces with a sync each. When a segment is full,
the spare becomes the next one, even if it is not completely filled.

The current segment is written with O_DIRECT where the file system allows it (direct_io.py).

Every system call that changes the disk goes through `Disk`, which turns an error into
`JournalFailed` with a message for the operator. A failed call is never retried, because nobody
knows what the disk holds after it.

The file has `Disk`, then `Segment` and `Spare`, and last the functions by which recovery lists and
reads the files.
"""

import errno
import json
import os
from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path
from typing import TypeVar

from attrs import define, field, frozen

from ..errors import (
    DISK_FULL,
    FSYNC_FAILED,
    OTHER_FAILURE,
    CorruptJournal,
    ForeignJournal,
    JournalFailed,
    NewerFormat,
    OperatorError,
)
from .direct_io import ZEROS, BlockBuffer, huge_pages, whole_blocks
from .records import BLOCK_BYTES, BadHeader, Buffer, LaterVersion, SegmentHeader, is_blank

SEGMENT_BYTES = 64 * 1024 * 1024
FILL_BYTES = len(ZEROS)
READ_BYTES = 1024 * 1024
SHORT_LOG_BYTES = 64 * 1024
SHORT_LOG_FILLED_BYTES = 4 * 1024 * 1024
"""Until the log reaches SHORT_LOG_BYTES, only this much is zero-filled: most replicas started for a
test or a trial never need two segments of zeros."""
SPARE_NAME = "spare.tmp"
BAD_BLOCKS_MAX = 16
"""The most unreadable blocks that a segment may have. With more, the whole device has probably
failed. It may come back with all its data, so nothing is dropped."""
_FULL = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
_Result = TypeVar("_Result")


@frozen
class Disk:
    """The system calls that write to disk, or recover from it. Tests replace them."""

    write: Callable[[int, Sequence[Buffer], int], int] = os.pwritev
    sync: Callable[[int], None] = os.fdatasync
    sync_all: Callable[[int], None] = os.fsync
    allocate: Callable[[int, int, int], None] = os.posix_fallocate
    unlink: Callable[[Path], None] = os.unlink
    rename_file: Callable[[Path, Path], None] = os.rename
    statvfs: Callable[[Path], os.statvfs_result] = os.statvfs
    read: Callable[[int, Sequence[memoryview], int], int] = os.preadv

    def write_all(self, file: int, path: Path, parts: Sequence[Buffer], offset: int) -> None:
        """Write all parts at `offset`, usually in one system call."""
        try:
            written = self.write(file, parts, offset)
        except OSError as error:
            raise failed(path, OTHER_FAILURE, "write to", error) from error
        size = sum(map(len, parts))
        if written == size:
            return
        # A view of a single part keeps its alignment for O_DIRECT.
        rest = memoryview(parts[0] if len(parts) == 1 else b"".join(parts))
        while written < size:  # The kernel wrote only a part: continue after it.
            position = offset + written
            remaining = rest[written:]
            written += _guard(
                path,
                OTHER_FAILURE,
                "write to",
                lambda: self.write(file, [remaining], position),  # noqa: B023
            )

    def sync_file(self, file: int, path: Path) -> None:
        """Make the file's content durable.

        A failure is final: after it, the kernel may report pages as clean that are not on disk.
        """
        try:
            self.sync(file)
        except OSError as error:
            raise failed(path, FSYNC_FAILED, "sync", error) from error

    def sync_directory(self, directory: Path) -> None:
        """Make the directory's names durable."""
        descriptor = _guard(
            directory, OTHER_FAILURE, "open", lambda: os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
        )
        try:
            _guard(directory, FSYNC_FAILED, "sync", lambda: self.sync_all(descriptor))
        finally:
            os.close(descriptor)

    def open_sized(self, path: Path, size: int) -> int:
        """Open or create a file of `size` allocated bytes."""

        def create() -> int:
            file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
            try:
                self.allocate(file, 0, size)
            except OSError:
                os.close(file)
                path.unlink()
                raise
            return file

        return _guard(path, OTHER_FAILURE, "create", create)

    def allocate_file(self, file: int, path: Path, size: int) -> None:
        """Allocate `size` bytes for the file."""
        _guard(path, OTHER_FAILURE, "allocate", lambda: self.allocate(file, 0, size))

    def remove(self, path: Path) -> None:
        """Remove a file. This is durable after a sync of its directory."""
        _guard(path, OTHER_FAILURE, "remove", lambda: self.unlink(path))

    def rename(self, old: Path, new: Path) -> None:
        """Rename a synced file, durably."""
        _guard(new, OTHER_FAILURE, "name", lambda: self.rename_file(old, new))
        self.sync_directory(new.parent)


def _guard(path: Path, tag: int, verb: str, call: Callable[[], _Result]) -> _Result:
    """Make a system call, and turn an OSError into JournalFailed."""
    try:
        return call()
    except OSError as error:
        raise failed(path, tag, verb, error) from error


def failed(path: Path, tag: int, verb: str, error: OSError) -> JournalFailed:
    """Return the exception for a failed system call, with a message and the tag of the cause."""
    if error.errno in _FULL:
        message = (
            f"The disk is full: cannot {verb} {path} ({error.strerror}). "
            "Everything acknowledged is safe. Free space on that file system, "
            "then start the replica again."
        )
        return JournalFailed(DISK_FULL, message)
    message = (
        f"Cannot {verb} {path}: {error.strerror}. "
        "The replica stops without trying again, because what the disk holds now is unknown. "
        "Check the disk, then start the replica again."
    )
    return JournalFailed(tag, message)


@define
class Segment:
    """An open segment file and the position at which the next record is written."""

    path: Path
    file: int
    header: SegmentHeader
    size: int
    disk: Disk
    offset: int = BLOCK_BYTES
    """The offset of the next record."""
    filled: int = field(default=BLOCK_BYTES)
    """Up to this offset the file is filled with records or zeros."""
    ahead_at: int = field(default=0, init=False)
    """Under load, nothing is filled before the records reach this offset."""
    seed: int = field(init=False)
    buffer: BlockBuffer | None = field(default=None, init=False)
    """The buffer for direct I/O, or None while the segment is written through the page cache."""

    def __attrs_post_init__(self) -> None:
        self.seed = self.header.seed

    @property
    def free_bytes(self) -> int:
        """The space that is left for records."""
        return self.size - self.offset

    def write_directly(self, buffer: BlockBuffer) -> None:
        """Write with O_DIRECT from now on, if that can be done. The file must be synced."""
        if self.size % BLOCK_BYTES:
            return
        is_direct = _guard(
            self.path, OTHER_FAILURE, "read", lambda: buffer.adopt(self.file, self.offset)
        )
        if is_direct:
            self.buffer = buffer

    def write(self, parts: Sequence[Buffer], size: int) -> None:
        """Append a record of `size` bytes, without a sync."""
        self.write_mark(parts, size)
        if self.buffer is not None:
            self.buffer.advance(self.offset, size)
        self.offset += size

    def write_mark(self, parts: Sequence[Buffer], size: int) -> None:
        """Write a record without advancing `offset`, so that the next one overwrites it. That is
        what a *mark* needs: the empty record which shows that the last batch was synced."""
        if self.buffer is None:
            self.disk.write_all(self.file, self.path, parts, self.offset)
        else:
            for blocks, offset in self.buffer.blocks(parts, self.offset):
                self.disk.write_all(self.file, self.path, [blocks], offset)
        self.filled = max(self.filled, self.offset + size)

    def sync(self) -> None:
        """Make all written records durable."""
        self.disk.sync_file(self.file, self.path)

    def fill(self) -> bool:
        """Fill the next piece with zeros, and sync it. Return False if the whole file is filled."""
        if self.buffer is not None:
            self.filled = whole_blocks(self.filled)
        if self.filled >= self.size:
            return False
        self.filled = _fill(self.disk, self.file, self.path, self.filled, self.size)
        return True

    def cut(self) -> None:
        """Truncate the file after the last record. The next segment's header has its length."""
        os.ftruncate(self.file, self.offset)

    def close(self) -> None:
        """Close the file; a second call does nothing."""
        if self.file >= 0:
            os.close(self.file)
            self.file = -1


def _fill(disk: Disk, file: int, path: Path, filled: int, size: int) -> int:
    """Write and sync the next piece of zeros. Return the offset up to which the file is now
    filled."""
    piece = min(FILL_BYTES - filled % FILL_BYTES, size - filled)
    disk.write_all(file, path, [ZEROS[:piece]], filled)
    disk.sync_file(file, path)
    os.posix_fadvise(file, filled, piece, os.POSIX_FADV_DONTNEED)  # The zeros are never read.
    return filled + piece


def filled_until(file: int, size: int, offset: int) -> int:
    """Return the offset of the first hole or unwritten extent after `offset`.

    If the file system cannot tell, return `offset`.
    """
    try:
        return min(size, os.lseek(file, offset, os.SEEK_HOLE)) if offset < size else size
    except OSError:
        return offset


@define
class Spare:
    """The file that will become the next segment, under a temporary name."""

    path: Path
    size: int
    disk: Disk
    is_displaced: Callable[[], bool] = lambda: False
    """Whether the journal's directory has been moved, so that `path` may lead into another copy."""
    file: int = field(default=-1, init=False)
    """The descriptor, or -1 while the file is not open."""
    filled: int = field(default=0, init=False)
    refused: bool = field(default=False, init=False)
    """Whether there was no space on disk for the spare. That becomes an error only when a new
    segment is needed."""

    def fill(self) -> bool:
        """Allocate the file or fill its next piece. Return False if it is ready, or the disk is
        full."""
        if self.refused or self.filled >= self.size:
            return False
        if self.file < 0 and self.is_displaced():
            # Do nothing here. The supervisor, or the start of the next segment, stops the replica
            # and says why.
            return False
        try:
            if self.file < 0:
                self._open()
            else:
                self.filled = _fill(self.disk, self.file, self.path, self.filled, self.size)
        except JournalFailed as failure:
            if failure.tag != DISK_FULL:
                raise
            self.drop()
            self.refused = True
        return True

    def _open(self) -> None:
        self.file = self.disk.open_sized(self.path, self.size)
        self.filled = filled_until(self.file, self.size, 0)

    def check_place(self) -> None:
        """Raise JournalFailed if the journal's directory is no longer where it was."""
        if self.is_displaced():
            raise JournalFailed(
                OTHER_FAILURE,
                f"The journal in {self.path.parent} was removed, moved or replaced while the "
                "replica ran. Put it back, and start the replica again.",
            )

    def take(self, name: Path, header: SegmentHeader, record: Sequence[Buffer]) -> Segment:
        """Turn the file into the segment `name` with a first record. It is durable on return.

        The record is written before the file gets its name. The new header marks the end of the
        previous segment, and this record may repeat a batch from there. If the name came first, a
        crash between the two would lose that batch.
        """
        self.check_place()
        if self.file < 0:
            self._open()
        end = BLOCK_BYTES + sum(len(part) for part in record)
        size = max(self.size, whole_blocks(end))
        if size > self.size:  # The batch is from an earlier start with larger limits.
            self.disk.allocate_file(self.file, self.path, size)
        file, filled = self.file, max(self.filled, end)
        self.disk.write_all(file, self.path, [header.encode(), *record], 0)
        self.disk.sync_file(file, self.path)
        self.disk.rename(self.path, name)
        self.file, self.filled, self.refused = -1, 0, False
        return Segment(name, file, header, size, self.disk, offset=end, filled=filled)

    def close(self) -> None:
        """Close the file. It stays on disk for the next start."""
        if self.file >= 0:
            os.close(self.file)
            self.file = -1

    def drop(self) -> None:
        """Remove the file, to free its space."""
        self.close()
        self.filled = 0
        if not self.is_displaced():
            self.path.unlink(missing_ok=True)


def segment_name(segment_id: int) -> str:
    """Return the file name of a segment."""
    return f"{segment_id:08d}.log"


def unusable(directory: Path, error: OSError) -> OperatorError:
    """Return the error for a journal that cannot be opened."""
    return OperatorError(
        f"Cannot use the journal in {directory}: {error.strerror} "
        f"({error.filename or 'reading'}). "
        "This user must be able to read and write it, and the disk must work."
    )


def list_segments(directory: Path) -> list[tuple[int, Path]]:
    """Return (id, path) of the segments, in order. Raises CorruptJournal if one is missing, and
    OperatorError if the directory cannot be read."""
    try:
        # `glob` would silently find nothing if the permission were missing.
        paths = list(directory.iterdir())
    except FileNotFoundError, NotADirectoryError:
        return []
    except OSError as error:
        raise unusable(directory, error) from error
    segments = sorted(
        (int(path.stem), path) for path in paths if path.suffix == ".log" and path.stem.isdecimal()
    )
    for (before, _), (segment_id, path) in pairwise(segments):
        if segment_id != before + 1:
            missing = directory / segment_name(before + 1)
            raise CorruptJournal(missing, 0, f"the segment is missing, but {path.name} follows it")
    return segments


def read_side_file(path: Path, kind: Callable[..., _Result]) -> _Result | None:
    """Return the record in a JSON file next to the segments, or None if there is no such file.

    It holds promises to the peers, so damage to it raises CorruptJournal.
    """
    try:
        return kind(**json.loads(path.read_bytes()))
    except FileNotFoundError:
        return None
    except TypeError, ValueError:
        raise CorruptJournal(path, 0, "it does not hold what the replica wrote") from None


def read_segment(path: Path, disk: Disk) -> tuple[memoryview, OSError | None]:
    """Return a segment's content, and the error of its first unreadable block, if there is one.

    Such blocks appear garbled, so that recovery treats them like any other damage.

    The file is read in large steps until a read fails, and block by block from there on.
    """
    # Page faults on small pages would take as long as reading the disk.
    content = huge_pages(path.stat().st_size)
    # Most of a new segment is zeros, and `content` takes no memory where it is never written. So
    # after a piece of zeros, the next piece is read into `scratch`, and copied only if it has data.
    scratch = memoryview(bytearray(READ_BYTES))
    last_piece_is_blank = False
    errors: list[OSError] = []
    offset, step = 0, READ_BYTES
    with path.open("rb", buffering=0) as file:
        while target := content[offset : offset + step]:
            piece = scratch[: len(target)] if last_piece_is_blank else target
            try:
                size = disk.read(file.fileno(), [piece], offset)
            except OSError as error:
                error.filename = path
                if error.errno != errno.EIO or len(errors) == BAD_BLOCKS_MAX:
                    raise
                if step > BLOCK_BYTES:
                    step = BLOCK_BYTES  # Find out which blocks are bad.
                    continue
                errors.append(error)
                size = len(piece)
                piece[:] = b"\xff" * size  # Zeros would look like the clean end of the log.
            if not size:
                break
            last_piece_is_blank = is_blank(piece[:size])
            if piece is not target and not last_piece_is_blank:
                target[:size] = piece[:size]
            offset += size
    return content[:offset], errors[0] if errors else None


def read_header(
    path: Path, block: Buffer, segment_id: int, cluster_id: bytes, replica_id: int
) -> SegmentHeader:
    """Decode a segment's first block, and check that it has the expected id and owner."""
    try:
        header = SegmentHeader.decode(block)
    except BadHeader as bad:
        raise CorruptJournal(path, 0, str(bad)) from None
    except LaterVersion as later:
        raise NewerFormat(
            f"{path} has journal format {later}, which this leftfold is too old to read. "
            "Start it with the version that wrote it, or a later one."
        ) from None
    if header.cluster_id != cluster_id or header.replica_id != replica_id:
        raise ForeignJournal(
            f"{path} belongs to replica {header.replica_id} of cluster {header.cluster_id.hex()}, "
            f"not to replica {replica_id} of cluster {cluster_id.hex()}. "
            "Put it back where it came from."
        )
    if header.segment_id != segment_id:
        raise CorruptJournal(path, 0, f"the file holds segment {header.segment_id}")
    return header
