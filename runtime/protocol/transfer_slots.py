"""The messages between consensus and journal that let a lagging replica catch up.

*Consensus* is the process that runs Raft. The *journal* is the process that writes the log to disk.
A *ring* is a queue in shared memory between two of the replica's processes.

The first column is the ring that carries the message:

    persist     READ_CHUNK    send me bytes of a snapshot file, for a peer
    read        CHUNK         these bytes; empty if the file no longer exists
                READ_DONE     all entries for the READ with this tag have been sent
    persist     STORE_CHUNK   bytes of the leader's snapshot; offset 0 starts a new file
                RESTART       the log now continues after the snapshot that was received
    persisted   RECEIVED      the snapshot that came in chunks is complete, or damaged

The leader sends a peer the entries that it lacks from Raft's memory; if they are no longer there,
from the journal (READ); and if they are not there either, it sends the newest snapshot in chunks.
The receiver writes the file with a header of its own, and accepts it after it has read all of it
back. Then its log continues after the snapshot (RESTART), and logic loads the state (RESTORE).
"""

import struct

from attrs import frozen

from . import slots

LAST, KEEP_SUFFIX = 1, 1
"""The tag of a file's last STORE_CHUNK, and that of a RESTART that keeps the later entries."""

INTACT, DAMAGED = range(2)
"""The tags of RECEIVED: whether the file is complete or damaged."""

_READ_CHUNK = struct.Struct("<IHHQQQQ")
_CHUNK = struct.Struct("<IHHQQQ")
_STORE_CHUNK = struct.Struct("<IHHQQQQ")
_RESTART = struct.Struct("<IHHQQ")
_RECEIVED = struct.Struct("<IHHQQqQQQQ")

CHUNK_HEADER_BYTES = _STORE_CHUNK.size


def pack_read_done(tag: int) -> bytes:
    """Pack the slot which says that the journal has sent all entries of the READ with this tag."""
    return slots.HEADER.pack(slots.HEADER_BYTES, slots.READ_DONE, tag)


@frozen
class ReadChunk:
    """A request for bytes of the snapshot of `index`, to send them to `peer`."""

    peer: int
    index: int
    offset: int
    bytes_max: int


def pack_read_chunk(request: ReadChunk) -> bytes:
    """Return the READ_CHUNK slot."""
    fields = (request.peer, request.index, request.offset, request.bytes_max)
    return _READ_CHUNK.pack(_READ_CHUNK.size, slots.READ_CHUNK, 0, *fields)


def unpack_read_chunk(slot: memoryview) -> ReadChunk:
    """Read a READ_CHUNK slot."""
    return ReadChunk(*_READ_CHUNK.unpack_from(slot)[3:])


def pack_chunk(request: ReadChunk, data: bytes) -> bytes:
    """Return the CHUNK slot that answers `request`; the data begins at its offset."""
    length = _CHUNK.size + len(data)
    head = _CHUNK.pack(length, slots.CHUNK, 0, request.peer, request.index, request.offset)
    return head + data + bytes(-length % 8)


def unpack_chunk(slot: memoryview) -> tuple[int, int, int, bytes]:
    """Return (peer, index, offset, bytes) of a CHUNK."""
    _, _, _, peer, index, offset = _CHUNK.unpack_from(slot)
    return peer, index, offset, bytes(slot[_CHUNK.size :])


@frozen
class StoreChunk:
    """Bytes to write at `offset` of the snapshot (index, term), which has `size` bytes in all."""

    index: int
    term: int
    size: int
    offset: int
    data: bytes | memoryview
    last: bool


def pack_store_chunk(chunk: StoreChunk) -> bytes:
    """Return the STORE_CHUNK slot, padded."""
    length = _STORE_CHUNK.size + len(chunk.data)
    fields = (chunk.index, chunk.term, chunk.size, chunk.offset)
    head = _STORE_CHUNK.pack(length, slots.STORE_CHUNK, LAST if chunk.last else 0, *fields)
    return b"".join((head, chunk.data, bytes(-length % 8)))


def unpack_store_chunk(slot: memoryview) -> StoreChunk:
    """Read a STORE_CHUNK slot. `data` is a view into the slot."""
    _, _, tag, index, term, size, offset = _STORE_CHUNK.unpack_from(slot)
    return StoreChunk(index, term, size, offset, slot[_STORE_CHUNK.size :], tag == LAST)


def pack_restart(index: int, term: int, *, keep_suffix: bool) -> bytes:
    """Tell the journal that the log now continues after (index, term)."""
    tag = KEEP_SUFFIX if keep_suffix else 0
    return _RESTART.pack(_RESTART.size, slots.RESTART, tag, index, term)


def unpack_restart(slot: memoryview) -> tuple[int, int, bool]:
    """Return (index, term, whether to keep the later entries) of a RESTART."""
    _, _, tag, index, term = _RESTART.unpack_from(slot)
    return index, term, tag == KEEP_SUFFIX


@frozen
class ReceivedSnapshot:
    """The header of the snapshot that came in chunks, or the `reason` it is damaged."""

    index: int
    term: int = 0
    time_ns: int = 0
    file_bytes: int = 0
    content_bytes: int = 0
    keep_from: int = 0
    """The first log entry after the oldest snapshot that is kept; 0 if all entries are needed."""
    membership: bytes = b""
    reason: str = ""


def pack_received(received: ReceivedSnapshot) -> bytes:
    """Return the RECEIVED slot, padded."""
    reason = received.reason.encode()
    length = _RECEIVED.size + len(received.membership) + len(reason)
    head = _RECEIVED.pack(
        length,
        slots.RECEIVED,
        DAMAGED if reason else INTACT,
        received.index,
        received.term,
        received.time_ns,
        received.file_bytes,
        received.content_bytes,
        received.keep_from,
        len(received.membership),
    )
    return head + received.membership + reason + bytes(-length % 8)


def unpack_received(slot: memoryview) -> ReceivedSnapshot:
    """Read a RECEIVED slot."""
    fields = _RECEIVED.unpack_from(slot)
    index, term, time_ns, file_bytes, content_bytes, keep_from, membership_bytes = fields[3:]
    reason_at = _RECEIVED.size + membership_bytes
    membership = bytes(slot[_RECEIVED.size : reason_at])
    reason = bytes(slot[reason_at:]).decode(errors="replace")
    return ReceivedSnapshot(
        index, term, time_ns, file_bytes, content_bytes, keep_from, membership, reason
    )
