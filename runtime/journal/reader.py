"""Reads entries from the segments, by index and in limited pieces.

A *segment* is one file of the log. It holds *records*, one for each batch that was written, and a
record's body is a run of *slots*, one for each entry (records.py).

It verifies both checksums of each record, and that the entries have no gaps. A sequential read
resumes without searching; any other scans at most the 256 KiB after the nearest position that the
index records (log_index.py). Files are read rather than mapped, so that a bad block raises an
exception instead of SIGBUS.
"""

import os
import struct
from collections.abc import Callable
from pathlib import Path

from attrs import define, field, frozen

from ..errors import OTHER_FAILURE, CorruptJournal, JournalFailed
from ..protocol import slots
from .log_index import LogIndex
from .records import RECORD_HEADER_BYTES, crc_of, decode_record_header

WINDOW_BYTES = 256 * 1024
_INDEX = struct.Struct("<Q")


@frozen
class Extent:
    """A segment's file, its crc seed, and the end of its records."""

    path: Path
    seed: int
    end: int


@define
class Reader:
    """Reads the records of one journal. `extent_of` returns the current extent of a segment."""

    log_index: LogIndex
    extent_of: Callable[[int], Extent]
    _file: int = field(default=-1, init=False)
    _segment: int = field(default=0, init=False)
    _extent: Extent | None = field(default=None, init=False)
    _window: memoryview = field(default=memoryview(b""), init=False)
    """The bytes that were last read from the file, from the offset `_window_start` on."""
    _window_start: int = field(default=0, init=False)
    _next: tuple[int, int, int, int] = field(default=(0, 0, 0, 0), init=False)
    """Where the last read stopped: (index, segment, offset of the record, number of truncations at
    that time)."""

    def read(self, first: int, last: int, bytes_max: int) -> bytearray:
        """Return the ENTRY slots from `first` to `last`: at least one, and at most `bytes_max`."""
        log_index = self.log_index
        last = min(last, log_index.last)
        run = bytearray()
        index = first
        while index <= last:
            segment, offset, limit = self._find(index)
            index, full = self._walk(run, index, min(last + 1, limit), segment, offset, bytes_max)
            if full:
                break
        return run

    def _find(self, index: int) -> tuple[int, int, int]:
        """Return the segment and the offset at which to look for an entry, and the first index that
        must be looked up anew. The search resumes where the last read stopped, if that is still
        valid."""
        begin, limit, segment, offset = self.log_index.place_of(index)
        next_index, next_segment, next_offset, truncations = self._next
        if (
            next_index == index
            and index > begin
            and next_segment == segment
            and truncations == self.log_index.truncations
        ):
            offset = next_offset
        return segment, offset, limit

    def _walk(
        self, run: bytearray, index: int, stop: int, segment: int, offset: int, bytes_max: int
    ) -> tuple[int, bool]:
        """Append entries `index` to `stop - 1` to `run`, from the record at `offset` on.

        Return (next index, whether the run is full).
        """
        while index < stop:
            body, next_offset = self._record(segment, offset)
            for stored_index, start, end in _entries(body):
                if stored_index < index:
                    continue
                if stored_index >= stop:
                    break
                if stored_index != index:
                    raise self._damaged(
                        offset, f"entry {stored_index} is where {index} was expected"
                    )
                if run and len(run) + end - start > bytes_max:
                    self._next = (index, segment, offset, self.log_index.truncations)
                    return index, True
                run += body[start:end]
                index += 1
            else:
                # Move on only if the record is used up. Otherwise the next read resumes within it.
                offset = next_offset
        self._next = (index, segment, offset, self.log_index.truncations)
        return index, False

    def _record(self, segment: int, offset: int) -> tuple[memoryview, int]:
        """Read and check the record at `offset`. Return its body and the next record's offset."""
        head = self._view(segment, offset, RECORD_HEADER_BYTES)
        assert self._extent is not None
        header = decode_record_header(head, 0, self._extent.seed, offset)
        if header is None:
            raise self._damaged(offset, "there is no valid record header any more")
        start = offset + RECORD_HEADER_BYTES
        body = self._view(segment, start, header.body_bytes)
        if crc_of(body) != header.body_crc:
            raise self._damaged(offset, "the checksum of the record does not match any more")
        return body, start + header.body_bytes

    def _view(self, segment: int, offset: int, size: int) -> memoryview:
        """Return `size` bytes at `offset` of a segment. They come from the window, which is read
        anew if it does not hold them all."""
        if segment != self._segment:
            self._open(segment)
        at = offset - self._window_start
        if at < 0 or at + size > len(self._window):
            extent = self._extent = self.extent_of(segment)
            wanted = min(max(size, WINDOW_BYTES), extent.end - offset)
            self._window = memoryview(self._pread(extent, wanted, offset))
            self._window_start, at = offset, 0
            if len(self._window) < size:
                raise self._damaged(offset, "the file ends here")
        return self._window[at : at + size]

    def _pread(self, extent: Extent, size: int, offset: int) -> bytes:
        try:
            return os.pread(self._file, size, offset)
        except OSError as error:
            raise JournalFailed(
                OTHER_FAILURE,
                f"Cannot read {extent.path} at {offset}: {error.strerror}. Check the disk, "
                "then start the replica again.",
            ) from error

    def _open(self, segment: int) -> None:
        self.close()
        extent = self.extent_of(segment)
        try:
            self._file = os.open(extent.path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as error:
            raise CorruptJournal(extent.path, 0, f"cannot be opened: {error.strerror}") from error
        self._segment, self._extent = segment, extent

    def _damaged(self, offset: int, reason: str) -> CorruptJournal:
        assert self._extent is not None
        return CorruptJournal(self._extent.path, offset, reason)

    def close(self) -> None:
        """Close the file. The next read opens it again."""
        if self._file >= 0:
            os.close(self._file)
        self._file, self._segment, self._extent = -1, 0, None
        self._window, self._window_start = memoryview(b""), 0


def _entries(body: memoryview) -> list[tuple[int, int, int]]:
    """Return (index, start, end) of the ENTRY slots of a record's body.

    Entries that a later slot of the same body replaces are left out.
    """
    entries: list[tuple[int, int, int]] = []
    at, end = 0, len(body)
    unpack, index_of = slots.HEADER.unpack_from, _INDEX.unpack_from
    while at < end:
        length, kind, _ = unpack(body, at)
        following = at + ((length + 7) & ~7)  # Slots are padded to a multiple of 8 bytes.
        if kind in (slots.ENTRY, slots.TRUNCATE):
            (index,) = index_of(body, at + slots.HEADER_BYTES)
            while entries and entries[-1][0] >= index:
                entries.pop()
            if kind == slots.ENTRY:
                entries.append((index, at, following))
        at = following
    return entries
