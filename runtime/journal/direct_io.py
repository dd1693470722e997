"""Writes segments with O_DIRECT, which saves a copy and keeps the log out of the page cache.

A *segment* is one file of the log on disk, and a *record* is one batch of log entries in it.

Such writes must be block-aligned, both in the file and in memory. The segment's last, partial block
therefore stays at the start of a buffer. Each record is copied in after it, and whole zero-padded
blocks are written. The earlier bytes of the first block are rewritten unchanged, just as the page
cache would do. batch_writer.c uses the same buffer in the same way.

The flag is set on a synced file and applies to all later writes, since a write through the page
cache could bring back a stale block. If the file system rejects the flag, no write uses it.
"""

import contextlib
import errno
import fcntl
import mmap
import os
from collections.abc import Iterator, Sequence

from attrs import define, field

from .._native import ffi
from .records import BLOCK_BYTES, Buffer

BUFFER_BYTES = 2 * 1024 * 1024
"""The buffer's size, which is one huge page. If the kernel has one, the disk gets a batch from
contiguous memory."""
ZEROS = memoryview(mmap.mmap(-1, 128 * 1024, mmap.MAP_PRIVATE, mmap.PROT_READ))


def whole_blocks(size: int) -> int:
    """Round up to a block boundary."""
    return size + -size % BLOCK_BYTES


def huge_pages(size: int = BUFFER_BYTES) -> memoryview:
    """Allocate memory aligned to a huge page, and backed by huge pages if available."""
    memory = mmap.mmap(-1, size + BUFFER_BYTES, mmap.MAP_PRIVATE)
    with contextlib.suppress(OSError):
        memory.madvise(mmap.MADV_HUGEPAGE)
    with ffi.from_buffer("uint8_t[]", memory) as start:
        at = -int(ffi.cast("uintptr_t", start)) % BUFFER_BYTES
    return memoryview(memory)[at : at + size]


@define(eq=False)
class BlockBuffer:
    """The memory from which a journal's current segment is written."""

    memory: memoryview = field(factory=huge_pages, repr=False)

    def adopt(self, file: int, offset: int) -> bool:
        """Set O_DIRECT, and read the block in which the file continues at `offset`.

        Returns False, leaving the file as it was, if the file system rejects the flag or needs
        larger blocks.
        """
        flags = fcntl.fcntl(file, fcntl.F_GETFL)
        try:
            fcntl.fcntl(file, fcntl.F_SETFL, flags | os.O_DIRECT)
            read = os.preadv(file, [self.memory[:BLOCK_BYTES]], offset - offset % BLOCK_BYTES)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            read = 0
        if read != BLOCK_BYTES:
            fcntl.fcntl(file, fcntl.F_SETFL, flags)
        return read == BLOCK_BYTES

    def blocks(self, parts: Sequence[Buffer], offset: int) -> Iterator[tuple[memoryview, int]]:
        """Yield the writes that put these parts at `offset`, each as (blocks, their offset).
        Usually there is just one."""
        memory, used = self.memory, offset % BLOCK_BYTES
        offset -= used
        for part in map(memoryview, parts):
            while part:
                if used == len(memory):
                    yield memory, offset
                    offset, used = offset + used, 0
                size = min(len(part), len(memory) - used)
                memory[used : used + size] = part[:size]
                part, used = part[size:], used + size
        end = whole_blocks(used)
        memory[used:end] = ZEROS[: end - used]
        yield memory[:end], offset

    def advance(self, offset: int, size: int) -> None:
        """Move the last, partial block to the buffer's start, after a record of `size` bytes was
        written at `offset`."""
        used = (offset % BLOCK_BYTES + size) % len(self.memory)
        rest = used % BLOCK_BYTES
        self.memory[:rest] = self.memory[used - rest : used]
