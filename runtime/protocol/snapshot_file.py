"""The format of a snapshot file. It is written in one pass, and readers check every checksum before
they use the data.

A *snapshot* is the whole state as of one entry of the log, and a *build* is one version of the
app's code. In the table, the numbers are byte offsets.

    header block     0 8s magic "LFSNAPSH"    8 u32 crc32 of bytes 12..4096   12 u32 version
                    16 16s cluster id        32 u64 replica id               40 u64 origin
                    48 u64 index             56 u64 term of that entry       64 i64 time_ns
                    72 u32 length and the app's build, UTF-8; u32 length and membership bytes;
                       u32 length and all names of the build, if it has several and they fit;
                       zeros up to 4,096
    chunk            0 u32 compressed bytes (never 0)   4 u32 content bytes   8 u32 crc32
                    12 one zstd frame of at most 256 KiB of content
    trailer          0 u32 0                  4 u64 content bytes           12 u64 chunks
                    20 32s blake2b-256 of the content                       52 u32 crc32

The header has three strings. The first is the build's name as leftfold's first release knows it
(build_names.py), and the second lists the cluster's members. The third, with all names of the
build, is optional, and the first release does not read it.

The crcs of the chunks and of the trailer start from a *seed*: a crc of the header block as the
first release knows it, without the third string. A chunk's crc also covers its number and lengths,
and the trailer's the number of chunks. So a chunk is not valid at another position or in another
file. The file ends with the trailer.

The content is the output of `Machine.snapshot()`, which is deterministic for a given index. Header
and compression may differ.

`replica id` is the replica to whose directory the file belongs. `origin` is the replica that took
the snapshot and sent it, or 0 if this replica took it itself. It matters during recovery: a log can
end before a snapshot that was received, but never before one that the replica took itself.

`Encoder` produces the bytes, without I/O. `read_header`, `check`, `contents` and the others read a
file, and raise CorruptSnapshot with the file and offset, or NewerFormat. File names, directories,
durability and the choice of snapshot are in runtime/journal/snapshot_store.py.
"""

import errno
import os
import struct
import zlib
from collections.abc import Callable, Iterator
from compression.zstd import (
    CompressionParameter,
    DecompressionParameter,
    ZstdCompressor,
    ZstdDecompressor,
    ZstdError,
)
from hashlib import blake2b
from pathlib import Path
from types import TracebackType
from typing import BinaryIO, Protocol, Self

from attrs import define, evolve, field, frozen

from ..errors import CorruptSnapshot, ForeignSnapshot, NewerFormat, OperatorError
from .build_names import Build

VERSION = 1
MAGIC = b"LFSNAPSH"
HEADER_BLOCK_BYTES = 4096
CONTENT_BYTES_MAX = 256 * 1024
"""The maximum content size of one chunk, which a reader must hold in memory."""
COMPRESSED_BYTES_MAX = CONTENT_BYTES_MAX + CONTENT_BYTES_MAX // 128
"""An upper bound on zstd's output for a chunk. A reader treats a greater length as corruption
instead of allocating it."""
LEVEL = 1
"""The zstd compression level."""

_FIXED = struct.Struct("<8sII16sQQQQq")
_LENGTH = struct.Struct("<I")
_STRINGS_BYTES_MAX = HEADER_BLOCK_BYTES - _FIXED.size - 2 * _LENGTH.size
_CHUNK = struct.Struct("<III")
_CHUNK_CRC = struct.Struct("<QII")
"""What a chunk's crc covers before the zstd frame: the chunk's number and its two lengths."""
_TRAILER = struct.Struct("<IQQ32sI")
_TRAILER_CRC = slice(0, _TRAILER.size - _LENGTH.size)
"""The bytes of the trailer that its crc covers."""
_DIGEST_BYTES = 32
_WINDOW_LOG_MAX = 20
"""zstd refuses a frame that needs a larger window (2**20 bytes); no valid chunk does."""


class Owner(Protocol):
    """The replica to whose directory a journal or a snapshot belongs, such as an `identity.Identity`."""

    @property
    def cluster_id(self) -> bytes: ...
    @property
    def replica_id(self) -> int: ...


@frozen
class SnapshotHeader:
    """The header of a snapshot; the module docstring describes the fields."""

    cluster_id: bytes
    replica_id: int
    index: int
    term: int
    time_ns: int
    build: str = ""
    """All names of the build, as in `Build.text`."""
    membership: bytes = b""
    origin: int = 0

    def encode(self) -> bytes:
        """Return the first block of the file."""
        has_several_names = "\n" in self.build
        names = self.build.encode() if has_several_names else b""
        return self._block(_LENGTH.pack(len(names)) + names)

    def _block(self, names: bytes = b"") -> bytes:
        """Return the header block. `names` is the third string with its length, and is left out if
        it does not fit."""
        build = Build.read(self.build).first_text().encode()
        assert len(self.cluster_id) == 16 and self.index > 0
        assert len(build) + len(self.membership) <= _STRINGS_BYTES_MAX, (
            "the strings fit in the block"
        )
        head = _FIXED.pack(
            MAGIC,
            0,
            VERSION,
            self.cluster_id,
            self.replica_id,
            self.origin,
            self.index,
            self.term,
            self.time_ns,
        )
        strings = b"".join(_LENGTH.pack(len(text)) + text for text in (build, self.membership))
        if len(head) + len(strings) + len(names) <= HEADER_BLOCK_BYTES:
            strings += names
        block = bytearray((head + strings).ljust(HEADER_BLOCK_BYTES, b"\0"))
        # Fill in the crc, which follows the magic and was packed as 0 above.
        _LENGTH.pack_into(block, len(MAGIC), zlib.crc32(block[12:]))
        return bytes(block)

    @classmethod
    def decode(cls, block: bytes, path: Path) -> SnapshotHeader:
        """Read the first block of `path`. Raises CorruptSnapshot or NewerFormat."""
        if len(block) < HEADER_BLOCK_BYTES:
            raise CorruptSnapshot(path, len(block), "the file ends within the header")
        fields = _FIXED.unpack_from(block)
        magic, crc, version, cluster_id, replica_id, origin, index, term, time_ns = fields
        if magic != MAGIC:
            raise CorruptSnapshot(path, 0, "this is not a leftfold snapshot")
        if crc != zlib.crc32(block[12:]):
            raise CorruptSnapshot(path, 0, "the checksum of the header does not match")
        if version > VERSION:
            raise NewerFormat(
                f"{path} has snapshot format {version} (offset 12), which this leftfold is too old "
                "to read. Start it with the version that wrote it, or a later one."
            )
        if not index:
            raise CorruptSnapshot(path, 48, "no snapshot has the index 0")
        strings: list[bytes] = []
        at = _FIXED.size
        for _ in range(2):
            (length,) = _LENGTH.unpack_from(block, at)
            at += _LENGTH.size
            # The first string must leave room for the length of the second.
            reserved_bytes = 0 if strings else _LENGTH.size
            if at + length > HEADER_BLOCK_BYTES - reserved_bytes:
                raise CorruptSnapshot(path, at, "a string in the header is longer than the header")
            strings.append(block[at : at + length])
            at += length
        first_release_name, membership = strings
        # The third string is optional. Without it, its length reads as 0: from the block's zeros,
        # or from the padding here if the block is full.
        (length,) = _LENGTH.unpack_from(block.ljust(at + _LENGTH.size, b"\0"), at)
        names = block[at + _LENGTH.size : at + _LENGTH.size + length]
        if len(names) < length:
            raise CorruptSnapshot(path, at, "a string in the header is longer than the header")
        try:
            build = (names or first_release_name).decode()
        except UnicodeDecodeError:
            raise CorruptSnapshot(path, _FIXED.size, "the build is not valid text") from None
        return cls(cluster_id, replica_id, index, term, time_ns, build, membership, origin)

    @property
    def seed(self) -> int:
        """The seed of all other crcs in the file."""
        return zlib.crc32(self._block())

    def refuse_foreign(self, path: Path, owner: Owner) -> None:
        """Raise ForeignSnapshot unless the file belongs to the directory of `owner`."""
        if self.cluster_id != owner.cluster_id or self.replica_id != owner.replica_id:
            raise ForeignSnapshot(
                f"{path} (offset 16) belongs to replica {self.replica_id} of cluster "
                f"{self.cluster_id.hex()}, not to replica {owner.replica_id} of cluster "
                f"{owner.cluster_id.hex()}. Put it back where it came from."
            )


@frozen
class Trailer:
    """The length, the number of chunks and the digest of the whole content."""

    content_bytes: int
    chunks: int
    digest: bytes


def _chunk_crc(seed: int, number: int, compressed: bytes, content_bytes: int) -> int:
    return zlib.crc32(
        compressed, zlib.crc32(_CHUNK_CRC.pack(number, len(compressed), content_bytes), seed)
    )


def _chunk(seed: int, number: int, compressed: bytes, content_bytes: int) -> bytes:
    crc = _chunk_crc(seed, number, compressed, content_bytes)
    return _CHUNK.pack(len(compressed), content_bytes, crc) + compressed


def _trailer(seed: int, trailer: Trailer) -> bytes:
    fields = _TRAILER.pack(0, trailer.content_bytes, trailer.chunks, trailer.digest, 0)
    return fields[_TRAILER_CRC] + _LENGTH.pack(zlib.crc32(fields[_TRAILER_CRC], seed))


@define
class Encoder:
    """Makes the bytes of one snapshot file.

    Call `header()`, then `chunk()` for each part of the content, and then `end()`.
    """

    head: SnapshotHeader
    level: int = LEVEL
    _seed: int = field(init=False)
    _compressor: ZstdCompressor = field(init=False)
    _chunks: int = field(default=0, init=False)
    _content_bytes: int = field(default=0, init=False)
    _digest: blake2b = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._seed = self.head.seed
        self._compressor = ZstdCompressor(
            options={CompressionParameter.compression_level: self.level}
        )
        self._digest = blake2b(digest_size=_DIGEST_BYTES)

    def header(self) -> bytes:
        """Return the first block."""
        return self.head.encode()

    def chunk(self, content: bytes | bytearray | memoryview) -> bytes:
        """Compress the next part of the content: 1 to CONTENT_BYTES_MAX bytes."""
        assert 0 < len(content) <= CONTENT_BYTES_MAX
        self._digest.update(content)
        compressed = self._compressor.compress(content, ZstdCompressor.FLUSH_FRAME)
        encoded = _chunk(self._seed, self._chunks, compressed, len(content))
        self._chunks += 1
        self._content_bytes += len(content)
        return encoded

    def end(self) -> bytes:
        """Return the trailer, which completes the file."""
        trailer = Trailer(self._content_bytes, self._chunks, self._digest.digest())
        return _trailer(self._seed, trailer)


@define
class _Reader:
    """Reads one file from the beginning to the end. Every failure is raised as an OperatorError."""

    path: Path
    file: BinaryIO
    offset: int = 0

    @classmethod
    def open(cls, path: Path) -> _Reader:
        try:
            return cls(path, path.open("rb", buffering=0))
        except OSError as error:
            raise _unreadable(path, 0, error) from error

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        raised: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.file.close()

    def take(self, size: int, part: str) -> bytes:
        """Read the next `size` bytes. `part` names them in the error."""
        start, missing = self.offset, size
        pieces: list[bytes] = []
        while missing:
            try:
                piece = self.file.read(missing)
            except OSError as error:
                raise _unreadable(self.path, self.offset, error) from error
            if not piece:
                raise CorruptSnapshot(self.path, start, f"the file ends within {part}")
            pieces.append(piece)
            missing -= len(piece)
            self.offset += len(piece)
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def header(self) -> SnapshotHeader:
        try:
            block = self.file.read(HEADER_BLOCK_BYTES)
        except OSError as error:
            raise _unreadable(self.path, 0, error) from error
        self.offset = len(block)
        return SnapshotHeader.decode(block, self.path)

    def frames(self, seed: int) -> Iterator[tuple[int, int, bytes]]:
        """Yield (offset, content bytes, zstd frame) of each chunk, after a check of its crc."""
        number = 0
        while True:
            start = self.offset
            compressed_bytes = _LENGTH.unpack(self.take(_LENGTH.size, "a chunk"))[0]
            if not compressed_bytes:  # A length of 0 begins the trailer.
                return
            content_bytes, crc = struct.unpack("<II", self.take(8, "a chunk"))
            if (
                compressed_bytes > COMPRESSED_BYTES_MAX
                or not 0 < content_bytes <= CONTENT_BYTES_MAX
            ):
                raise CorruptSnapshot(self.path, start, "the chunk's length is invalid")
            compressed = self.take(compressed_bytes, "a chunk")
            if crc != _chunk_crc(seed, number, compressed, content_bytes):
                raise CorruptSnapshot(self.path, start, "the checksum of the chunk does not match")
            yield start, content_bytes, compressed
            number += 1

    def trailer(self, seed: int) -> Trailer:
        """Read the trailer. `frames` has already read its first field, the length 0."""
        start = self.offset - _LENGTH.size
        rest = self.take(_TRAILER.size - _LENGTH.size, "the trailer")
        if self.file.read(1):
            raise CorruptSnapshot(self.path, self.offset, "there is data after the trailer")
        return _decode_trailer(self.path, start, bytes(_LENGTH.size) + rest, seed)


def _decode_trailer(path: Path, start: int, encoded: bytes, seed: int) -> Trailer:
    marker, content_bytes, chunks, digest, crc = _TRAILER.unpack(encoded)
    if marker or crc != zlib.crc32(encoded[_TRAILER_CRC], seed):
        raise CorruptSnapshot(path, start, "the checksum of the trailer does not match")
    return Trailer(content_bytes, chunks, digest)


def _unreadable(path: Path, offset: int, error: OSError) -> OperatorError:
    """Turn an I/O error into CorruptSnapshot if the disk has a bad block (EIO).

    Anything else is an OperatorError, since the content may be intact.
    """
    if error.errno == errno.EIO:
        return CorruptSnapshot(path, offset, f"it cannot be read: {error.strerror}")
    return OperatorError(
        f"Cannot read {path} at offset {offset}: {error.strerror}. "
        "This user must be able to read it, and the disk must work."
    )


def _decompress(path: Path, offset: int, content_bytes: int, compressed: bytes) -> bytes:
    """Decompress the chunk at `offset`, which claims to hold `content_bytes` of content."""
    decompressor = ZstdDecompressor(
        options={DecompressionParameter.window_log_max: _WINDOW_LOG_MAX}
    )
    try:
        # Allow one byte more than declared, so that a longer content is noticed.
        content = decompressor.decompress(compressed, content_bytes + 1)
    except ZstdError as error:
        raise CorruptSnapshot(path, offset, f"zstd cannot decode the chunk: {error}") from None
    if len(content) != content_bytes or not decompressor.eof or decompressor.unused_data:
        raise CorruptSnapshot(path, offset, "the chunk's length differs from its declared length")
    return content


def read_header(path: Path) -> SnapshotHeader:
    """Read the header of a snapshot, and nothing after it.

    Raises CorruptSnapshot, NewerFormat, or OperatorError for a file that cannot be read.
    """
    with _Reader.open(path) as reader:
        return reader.header()


def read_trailer(path: Path) -> Trailer:
    """Read the trailer at the end of a file. Raises the same errors as `read_header`."""
    with _Reader.open(path) as reader:
        header = reader.header()
        try:
            size = reader.file.seek(0, os.SEEK_END)
            start = size - _TRAILER.size
            if start < HEADER_BLOCK_BYTES:
                raise CorruptSnapshot(path, size, "the file ends before the trailer")
            reader.offset = reader.file.seek(start)
        except OSError as error:
            raise _unreadable(path, 0, error) from error
        encoded = reader.take(_TRAILER.size, "the trailer")
        return _decode_trailer(path, start, encoded, header.seed)


def contents(path: Path) -> Iterator[bytes]:
    """Yield the content, a chunk at a time, each after a check of its crc.

    The digest of the whole content is checked before the iterator ends, so the caller must not rely
    on the data before that. Raises the same errors as `read_header`.
    """
    with _Reader.open(path) as reader:
        seed = reader.header().seed
        digest = blake2b(digest_size=_DIGEST_BYTES)
        content_bytes = chunks = 0
        for offset, size, compressed in reader.frames(seed):
            content = _decompress(path, offset, size, compressed)
            digest.update(content)
            content_bytes, chunks = content_bytes + size, chunks + 1
            yield content
        start = reader.offset - _LENGTH.size
        if reader.trailer(seed) != Trailer(content_bytes, chunks, digest.digest()):
            raise CorruptSnapshot(path, start, "the trailer does not match the content")


def check(path: Path, pause: Callable[[], None] | None = None) -> SnapshotHeader:
    """Read the whole file and check every checksum, calling `pause` after each chunk. Raises the
    same errors as `read_header`."""
    for _ in contents(path):
        if pause is not None:
            pause()
    return read_header(path)


def check_crcs(path: Path) -> None:
    """Read the whole file, but decompress nothing. This finds damage to a file that has once passed
    `check`, in a small part of the time. Raises the same errors as `read_header`."""
    with _Reader.open(path) as reader:
        seed = reader.header().seed
        sizes = [size for _, size, _ in reader.frames(seed)]
        start = reader.offset - _LENGTH.size
        trailer = reader.trailer(seed)
        if (trailer.content_bytes, trailer.chunks) != (sum(sizes), len(sizes)):
            raise CorruptSnapshot(path, start, "the trailer does not match the content")


def resealed(path: Path, owner: Owner, origin: int = 0) -> Iterator[bytes]:
    """Yield the bytes of the same snapshot with the header of another owner.

    The compressed chunks are copied, and get new checksums. The new file is complete only when the
    iterator ends. The content is not decompressed, so a caller that must know whether it is intact
    runs `check` on the new file. Raises the same errors as `read_header`.
    """
    with _Reader.open(path) as reader:
        original = reader.header()
        header = evolve(
            original, cluster_id=owner.cluster_id, replica_id=owner.replica_id, origin=origin
        )
        yield header.encode()
        seed = header.seed
        for number, (_, content_bytes, compressed) in enumerate(reader.frames(original.seed)):
            yield _chunk(seed, number, compressed, content_bytes)
        yield _trailer(seed, reader.trailer(original.seed))
