"""The slots and packets by which a replica takes a snapshot, or restores one.

*Logic* is the process that applies committed log entries to the actors. The *journal* is the
process that writes the log to disk. *Consensus* is the process that runs Raft. A *slot* is one
message in a ring, the shared-memory queue between two processes. Consensus asks for a snapshot.
Logic forks a child, which encodes the state and sends the file to the journal in *packets* on a
socket. The journal writes and verifies the file.
"""

import struct

from attrs import frozen

from .slot_types import (
    DISCARD,
    HEADER,
    HEADER_BYTES,
    RESTORE,
    SNAPSHOT_BEGUN,
    SNAPSHOT_CHUNK,
    SNAPSHOT_ENDED,
    SNAPSHOT_STATE,
    TAKE_SNAPSHOT,
    with_padding,
)

LAST_CHUNK = 1
"""The tag of the last SNAPSHOT_CHUNK."""

BY_SCHEDULE, BY_COMMAND, AT_STOP, INTERIM = range(4)
"""The tags of TAKE_SNAPSHOT and SNAPSHOT_BEGUN: why the snapshot is taken. An *interim* snapshot
is taken between the regular ones, only to shorten the replay after a restart."""

AFTER_INTERIM = "An interim snapshot is already being written: try again in a moment."
"""The refusal of an operator's request for a snapshot. `leftfold snapshot` repeats the request."""

VERIFIED, NOT_TAKEN = range(2)
"""The tags of SNAPSHOT_STATE: the snapshot is complete and was read back, or it failed."""

ENDED_HUNG, ENDED_BY_SIGNAL = 254, 255
"""The tags of SNAPSHOT_ENDED if the child was killed, so that it has no exit status."""
WRITER_HUNG = "the writer process hung, and was killed"
"""The reason in SNAPSHOT_STATE after ENDED_HUNG. Consensus tries again at once."""


_INDEX = struct.Struct("<IHHQ")
_RESTORE = struct.Struct("<IHHQQ")
_TAKE_SNAPSHOT = struct.Struct("<IHHQQ")
_SNAPSHOT_STATE = struct.Struct("<IHHQQQ")
_SNAPSHOT_BEGUN = struct.Struct("<IHHQQ")


def pack_chunk(content: bytes | memoryview, *, last: bool) -> bytes:
    """Pack the slot in which the journal sends logic a part of a snapshot's content."""
    head = HEADER.pack(HEADER_BYTES + len(content), SNAPSHOT_CHUNK, LAST_CHUNK if last else 0)
    return b"".join((head, content, bytes(-len(content) % 8)))


def chunk_content(slot: memoryview) -> memoryview:
    """Return the content of a SNAPSHOT_CHUNK. Its tag says whether it is the last."""
    return slot[HEADER_BYTES:]


def pack_restore(index: int, content_bytes: int = 0, build: str = "") -> bytes:
    """Pack the slot in which consensus tells the journal to send the snapshot of `index`, and logic
    to load it.

    `content_bytes` is the length of the content, from which the progress is computed, or 0 if it is
    unknown. `build` is the app's build at the first entry after the snapshot, if it is known.
    """
    text = build.encode()
    return with_padding(
        _RESTORE.pack(_RESTORE.size + len(text), RESTORE, 0, index, content_bytes) + text
    )


def unpack_restore(slot: memoryview) -> tuple[int, int, str]:
    """Return (index, content bytes or 0, build or an empty string) of a RESTORE."""
    _, _, _, index, content_bytes = _RESTORE.unpack_from(slot)
    return index, content_bytes, bytes(slot[_RESTORE.size :]).decode()


@frozen
class TakeSnapshot:
    """Consensus tells logic to take a snapshot of its state after `index`.

    `index` is the last entry that logic was given before this slot.
    """

    index: int
    term: int
    reason: int
    membership: bytes = b""


def pack_take_snapshot(request: TakeSnapshot) -> bytes:
    """Return the TAKE_SNAPSHOT slot, padded."""
    length = _TAKE_SNAPSHOT.size + len(request.membership)
    head = _TAKE_SNAPSHOT.pack(length, TAKE_SNAPSHOT, request.reason, request.index, request.term)
    return with_padding(head + request.membership)


def unpack_take_snapshot(slot: memoryview) -> TakeSnapshot:
    """Read a TAKE_SNAPSHOT slot."""
    _, _, reason, index, term = _TAKE_SNAPSHOT.unpack_from(slot)
    return TakeSnapshot(index, term, reason, bytes(slot[_TAKE_SNAPSHOT.size :]))


@frozen
class SnapshotState:
    """The journal tells consensus whether the snapshot of `index` is complete or has failed.

    `keep_from` is the first log entry after the oldest snapshot that is kept, or 0 if all entries
    are needed. `reason` says why it failed, or is empty.
    """

    index: int
    file_bytes: int
    keep_from: int
    reason: str = ""
    tag: int = VERIFIED


def pack_snapshot_state(state: SnapshotState) -> bytes:
    """Return the SNAPSHOT_STATE slot, padded."""
    text = state.reason.encode()
    head = _SNAPSHOT_STATE.pack(
        _SNAPSHOT_STATE.size + len(text),
        SNAPSHOT_STATE,
        state.tag,
        state.index,
        state.file_bytes,
        state.keep_from,
    )
    return with_padding(head + text)


def unpack_snapshot_state(slot: memoryview) -> SnapshotState:
    """Read a SNAPSHOT_STATE slot."""
    _, _, tag, index, file_bytes, keep_from = _SNAPSHOT_STATE.unpack_from(slot)
    reason = bytes(slot[_SNAPSHOT_STATE.size :]).decode(errors="replace")
    return SnapshotState(index, file_bytes, keep_from, reason, tag)


def pack_snapshot_begun(index: int, pid: int, reason: int = BY_SCHEDULE) -> bytes:
    """Pack the slot in which logic tells the journal that a child with this pid is writing the
    snapshot of `index`."""
    return _SNAPSHOT_BEGUN.pack(_SNAPSHOT_BEGUN.size, SNAPSHOT_BEGUN, reason, index, pid)


def unpack_snapshot_begun(slot: memoryview) -> tuple[int, int]:
    """Return (index, pid) of a SNAPSHOT_BEGUN."""
    _, _, _, index, pid = _SNAPSHOT_BEGUN.unpack_from(slot)
    return index, pid


def pack_snapshot_ended(index: int, status: int) -> bytes:
    """Pack the slot in which logic tells the journal how the child ended: its exit status, or an
    ENDED constant."""
    return _INDEX.pack(_INDEX.size, SNAPSHOT_ENDED, status, index)


def unpack_snapshot_ended(slot: memoryview) -> tuple[int, int]:
    """Return (index, status) of a SNAPSHOT_ENDED."""
    _, _, status, index = _INDEX.unpack_from(slot)
    return index, status


def pack_discard(index: int) -> bytes:
    """Pack the slot in which consensus tells the journal that the entries before this index are no
    longer needed."""
    return _INDEX.pack(_INDEX.size, DISCARD, 0, index)


def unpack_discard(slot: memoryview) -> int:
    """Return the index of a DISCARD."""
    index: int = _INDEX.unpack_from(slot)[3]
    return index


# Packets from logic's child, which encodes a snapshot, to the journal, on a socket

PACKET = struct.Struct("<QII")
PACKET_DATA, PACKET_END, PACKET_FAILED = 1, 2, 3
"""A packet is u64 index, u32 kind, u32 0, and then by kind: the next bytes of the snapshot file,
nothing, or a message that says why the snapshot failed."""

PACKET_BYTES_MAX = 128 * 1024
