"""The faults of real disks: a sector or a block is garbled, reads as zeros, holds older contents, or
fails with EIO.

A sector that fails holds POISON, so it stays bad until it is overwritten or removed.
"""

import errno
import io
import os
from pathlib import Path

from attrs import frozen

from leftfold.runtime.journal.records import (
    BLOCK_BYTES,
    SECTOR_BYTES,
    Scan,
    SegmentHeader,
    encode_record_header,
)

KINDS = ("garbled", "zeroed", "stale", "unreadable")
SIZES = (SECTOR_BYTES, BLOCK_BYTES)
POISON = b"\xee\x10bad\xee\x10!"


def _checked(data):
    if POISON in data:
        raise OSError(errno.EIO, os.strerror(errno.EIO))
    return data


def preadv(file, buffers, offset):
    (buffer,) = buffers
    data = _checked(os.pread(file, len(buffer), offset))
    buffer[: len(data)] = data
    return len(data)


class FallibleFile(io.FileIO):
    def read(self, size=-1):
        return _checked(super().read(size))


@frozen
class BadBlock:
    path: Path
    kind: str
    offset: int
    content: bytes
    """The whole file with the fault."""

    @classmethod
    def draw(cls, rng, path, kind, size, position):
        """A fault of the `size` aligned bytes around `position`. The file is not changed yet."""
        content = bytearray(path.read_bytes())
        start = position - position % size
        end = min(start + size, len(content))
        match kind:
            case "garbled":
                bad = rng.randbytes(size)
            case "zeroed":
                bad = b""
            case "unreadable":
                bad = POISON * size
            case "stale" if _holds_records(path, start):
                bad = rng.choice(_earlier_logs(path, start, end))[start:]
            case "stale":  # It was written once, over the block of a deleted file.
                bad = rng.choice(sorted(path.parent.iterdir())).read_bytes()[start:]
        content[start:end] = bad.ljust(size, b"\0")[: end - start]
        return cls(path, kind, start, bytes(content))

    @property
    def leaves_no_trace(self):
        """Whether the newest segment looks as it did after an earlier batch. The guarantees exclude
        this case."""
        path = self.path
        if not _holds_records(path, self.offset) or path != max(path.parent.glob("*.log")):
            return False
        earlier = _earlier_logs(path, self.offset, self.offset + BLOCK_BYTES)
        return self.content.rstrip(b"\0") in [log.rstrip(b"\0") for log in earlier]

    def strike(self):
        self.path.write_bytes(self.content)

    def __str__(self):
        return f"a block that is {self.kind}, in {self.path.name} at {self.offset}"


def _holds_records(path, offset):
    return path.suffix == ".log" and offset >= BLOCK_BYTES


def _earlier_logs(path, start, end):
    """What the segment held before and after each write to this range, with and without a mark."""
    content = path.read_bytes()
    seed = SegmentHeader.decode(content).seed
    batches = [record for record in Scan(memoryview(content), seed) if record.body]
    before = [batch for batch in batches if batch.end < start]
    within = [batch for batch in batches if start <= batch.end < end]
    logs = []
    for batch in before[-1:] + within:
        mark = encode_record_header(seed, batch.end, [], 0, batch.last, batch.last_term, batch.end)
        logs += [content[: batch.end], content[: batch.end] + mark]
    return logs or [b""]
