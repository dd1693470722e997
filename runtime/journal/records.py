"""The journal's format on disk, without I/O: segment headers, records, and the check of a segment.

A segment file is a block of 4,096 bytes with the header below, then records, then zeros.

    segment header   0 8s magic "LFJOURNL"    8 u32 crc32 of bytes 12..144    12 u32 version
                    16 16s cluster id        32 u64 replica id               40 u64 segment id
                    48 u64 first index: the last index before this segment, plus one
                    56 u64 term of that last index     64 i64 its log time
                    72 u64 sealed: the length of the segment before this one, all of it synced
                    80 16s salt, random
                    96 u64 reset: 1 if the log begins here, after a snapshot that was received, so
                    that all segments before this one are obsolete
                   104..144 zero

A record is one *batch*, which is what the journal writes with one sync. It has a header of 56 bytes
(records.h), and then the messages, or *slots*, that the consensus process has sent (ENTRY,
HARD_STATE, TRUNCATE), with the same bytes as in the ring `persist`.

The crc of a record's header covers the record's offset, and is seeded with a crc of the segment's
header, which has a random salt. So the old content of a reused file, a record at the wrong offset,
or bytes from a client cannot pass as a valid record.

The journal assumes this of the disk: if the power fails during a write, each sector has either its
old or its new bytes, and no other sector changes. (A batch begins where the last one ended, so the
two may share a sector.)

If a record is invalid, `Scan` decides what that means:

    1  If the next segment's header says that the record was synced (`sealed`), it is corrupt.
    2  If a later record of the segment is valid, it is corrupt. Each batch is synced before the
       next is written, so the invalid one was durable. (`synced` of the later one says the same.)
    3  If only zeros are left, the log ends here, unless this is the segment's first record.
    4  Otherwise the end is torn. Either the process died before the sync, and the last batch was
       never acknowledged; or a block was damaged later, with all the batches in it. A replica with
       peers lets them decide (raft/doubt.py); a single one cannot tell. To make this case rarer,
       the journal writes a *mark* when it is idle and when it closes: a record with an empty body,
       whose `synced` is its own offset. The next batch overwrites it.

If a fault leaves the file exactly as it was after an earlier batch, rule 3 applies, and the loss is
not detected here.
"""

import struct
import zlib
from collections.abc import Iterator, Sequence

from attrs import define, field, frozen

from .._native import ffi, lib

VERSION = 1
SEGMENT_MAGIC = b"LFJOURNL"
BLOCK_BYTES = 4096
"""The size of a block. The segment header has a block of its own, so that no later write changes
its sectors."""
SECTOR_BYTES = 512

_SEGMENT = struct.Struct("<8sII16sQQQQqQ16sQ40x")
_SEGMENT_CRC = slice(12, _SEGMENT.size)
_U32 = struct.Struct("<I")
RECORD_HEADER_BYTES = lib.RECORD_HEADER_BYTES
SALT_BYTES = 16

INTACT, TORN, CORRUPT = "whole", "torn", "corrupt"

Buffer = bytes | bytearray | memoryview


class BadHeader(Exception):
    """An invalid segment header; the message gives the reason."""


class LaterVersion(Exception):
    """A valid segment header of a later version of the format."""


@frozen
class SegmentHeader:
    """The header of a segment; see the module docstring."""

    cluster_id: bytes
    replica_id: int
    segment_id: int
    first: int
    last_term: int
    last_time_ns: int
    sealed: int
    salt: bytes
    restarts_log: int = 0

    def encode(self) -> bytes:
        """Encode as the segment's first block."""
        assert len(self.cluster_id) == 16 and len(self.salt) == SALT_BYTES
        block = bytearray(BLOCK_BYTES)
        _SEGMENT.pack_into(
            block,
            0,
            SEGMENT_MAGIC,
            0,
            VERSION,
            self.cluster_id,
            self.replica_id,
            self.segment_id,
            self.first,
            self.last_term,
            self.last_time_ns,
            self.sealed,
            self.salt,
            self.restarts_log,
        )
        _U32.pack_into(block, 8, zlib.crc32(block[_SEGMENT_CRC]))
        return bytes(block)

    @classmethod
    def decode(cls, block: Buffer) -> SegmentHeader:
        """Read the first block of a segment. Raises BadHeader or LaterVersion."""
        if len(block) < BLOCK_BYTES:
            raise BadHeader(f"the segment header is cut off after {len(block)} bytes")
        magic, crc, version, *fields = _SEGMENT.unpack_from(block)
        if magic != SEGMENT_MAGIC:
            raise BadHeader("this is not a segment of a leftfold journal")
        if crc != zlib.crc32(block[_SEGMENT_CRC]):
            raise BadHeader("the checksum of the segment header does not match")
        if version > VERSION:
            raise LaterVersion(str(version))
        return cls(*fields)

    @property
    def seed(self) -> int:
        """The seed of the crcs of the segment's records."""
        return zlib.crc32(self.encode()[: _SEGMENT.size])


def encode_record_header(
    seed: int,
    offset: int,
    body: Sequence[Buffer],
    first: int,
    last: int,
    last_term: int,
    synced: int,
) -> bytes:
    """Return the header, of 56 bytes, for a record at `offset` of the segment.

    `body` is the record's body, in one or more parts.

    `first` is the index of its first entry, or 0 if it has none. `last` and `last_term` describe
    the end of the log after this record. `synced` is the offset up to which the segment was durable
    when the record was written.
    """
    body_bytes = body_crc = 0
    for part in body:
        body_bytes += len(part)
        body_crc = zlib.crc32(part, body_crc)
    assert body_bytes % 8 == 0 and offset % 8 == 0 and synced <= offset
    header = ffi.new("struct record_header *")
    header.body_crc, header.body_bytes = body_crc, body_bytes
    header.first, header.last, header.last_term, header.synced = first, last, last_term, synced
    lib.record_seal(header, seed, offset)
    return bytes(ffi.buffer(header))


_ZEROS = bytes(64 * 1024)
RECORD_MAGIC = encode_record_header(0, 0, [], 0, 0, 0, 0)[:8]


@frozen
class RecordHeader:
    """A valid record header, with the fields that `encode_record_header` describes. The body is
    checked separately."""

    body_crc: int
    body_bytes: int
    first: int
    last: int
    last_term: int
    synced: int


def decode_record_header(content: Buffer, at: int, seed: int, offset: int) -> RecordHeader | None:
    """Read the header at `at` in `content`, or return None if it is invalid.

    `offset` is its offset in the segment, which the crc covers.
    """
    if len(content) - at < RECORD_HEADER_BYTES:
        return None
    header = ffi.new("struct record_header *")
    with ffi.from_buffer("uint8_t[]", content) as start:
        if not lib.record_read(header, start + at, seed, offset):
            return None
    return RecordHeader(
        header.body_crc,
        header.body_bytes,
        header.first,
        header.last,
        header.last_term,
        header.synced,
    )


@frozen
class Record:
    """A valid record: its offset, its header, and its body as a view into the file's content."""

    offset: int
    body: memoryview
    first: int
    last: int
    last_term: int
    synced: int

    @property
    def end(self) -> int:
        """The offset of the next record."""
        return self.offset + RECORD_HEADER_BYTES + len(self.body)


@define
class Scan:
    """Iterates over the valid records of one segment, and then judges what follows them.

    Iterate once; after that `length`, `synced`, `verdict` and `reason` are final. `content` is the
    whole file, and `sealed` the length according to the next segment, if there is one. The iterator
    stops at the first invalid record.
    """

    content: memoryview
    seed: int
    sealed: int | None = None
    length: int = field(default=BLOCK_BYTES, init=False)
    """The end of the valid records, without a mark at the end, which the next batch overwrites."""
    synced: int = field(default=BLOCK_BYTES, init=False)
    """Everything before this offset is known to be durable."""
    verdict: str = field(default=INTACT, init=False)
    bad_offset: int = field(default=0, init=False)
    reason: str = field(default="", init=False)

    def __iter__(self) -> Iterator[Record]:
        end = len(self.content) if self.sealed is None else self.sealed
        if end > len(self.content):
            self._mark_corrupt(
                len(self.content), f"the file ends here, but it was durable up to {end}"
            )
            return
        content = self.content[:end]
        offset = BLOCK_BYTES
        while offset < end:
            record = _record_at(content, self.seed, offset)
            if isinstance(record, str):
                self._judge(content, offset, record)
                return
            self.synced = record.synced
            offset = record.end
            if record.body:
                self.length = offset
            yield record
        if self.sealed is not None:
            self.synced = self.length = self.sealed

    def _judge(self, content: memoryview, offset: int, reason: str) -> None:
        """Decide between torn and corrupt, by the rules in the module docstring."""
        if self.sealed is not None:
            self._mark_corrupt(
                offset, f"{reason}, and the records up to {self.sealed} were durable"
            )
            return
        if offset > BLOCK_BYTES and is_blank(content[offset:]):
            return
        later = _later_record(content, self.seed, offset)
        if later is not None:
            self._mark_corrupt(offset, f"{reason}, and the record after it at {later} is valid")
        else:
            self.verdict, self.bad_offset, self.reason = TORN, offset, reason

    def _mark_corrupt(self, offset: int, reason: str) -> None:
        self.verdict, self.bad_offset, self.reason = CORRUPT, offset, reason


def is_blank(content: memoryview) -> bool:
    """Return whether there are only zeros."""
    starts = range(0, len(content), len(_ZEROS))
    return all(_ZEROS.startswith(content[start : start + len(_ZEROS)]) for start in starts)


def crc_of(body: memoryview) -> int:
    """Return the CRC-32 of a record's body. This is faster than `zlib.crc32` (crc32.h), which
    matters because recovery verifies the whole log."""
    with ffi.from_buffer("uint8_t[]", body) as start:
        return lib.crc32_of(0, start, len(body))


def _record_at(content: memoryview, seed: int, offset: int) -> Record | str:
    """Return the record at `offset`, or the reason why it is invalid."""
    header = decode_record_header(content, offset, seed, offset)
    if header is None:
        return "there is no valid record header"
    start = offset + RECORD_HEADER_BYTES
    body = content[start : start + header.body_bytes]
    if len(body) != header.body_bytes or crc_of(body) != header.body_crc:
        return "the checksum of the record does not match"
    return Record(offset, body, header.first, header.last, header.last_term, header.synced)


def records_after(content: memoryview, seed: int, offset: int) -> Iterator[Record]:
    """Yield the valid records after `offset`, and skip invalid bytes between them."""
    data, at = bytes(content), offset
    while (position := data.find(RECORD_MAGIC, at)) >= 0:
        record = _record_at(content, seed, position) if position % 8 == 0 else ""
        if isinstance(record, str):
            at = position + 1
        else:
            yield record
            at = record.end


def _later_record(content: memoryview, seed: int, offset: int) -> int | None:
    """Return the offset of a valid record header after `offset`, or None."""
    # Usually only zeros follow. Comparing them is faster than searching them.
    for start in range(offset + 8, len(content), len(_ZEROS)):
        piece = bytes(content[start : start + len(_ZEROS)])
        at = -1 if piece == _ZEROS else piece.find(RECORD_MAGIC)
        while at >= 0:
            if at % 8 == 0 and decode_record_header(content, start + at, seed, start + at):
                return start + at
            at = piece.find(RECORD_MAGIC, at + 1)
    return None
