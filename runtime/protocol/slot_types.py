"""The types of slots, their common header, and the functions that work on slots of any type.

A *slot* is one message in a ring between a replica's processes. Its header holds its length, its
type, and a 16-bit *tag* whose meaning depends on the type. Each slot is padded to a multiple of 8
bytes. A *run* is a sequence of adjacent slots.
"""

import struct
from collections.abc import Iterator

from .._native import lib

HEADER = struct.Struct("<IHH")
HEADER_BYTES = HEADER.size

COMMAND = lib.WIRE_COMMAND
QUERY = lib.WIRE_QUERY
SUBSCRIBE = lib.WIRE_SUBSCRIBE
UNSUBSCRIBE = lib.WIRE_UNSUBSCRIBE
REFUSED = lib.WIRE_REFUSED
ENTRY = lib.WIRE_ENTRY
HARD_STATE = lib.WIRE_HARD_STATE
PERSISTED = lib.WIRE_PERSISTED
READ = lib.WIRE_READ
RECOVERED = lib.WIRE_RECOVERED
APPLIED = lib.WIRE_APPLIED
DRAIN = lib.WIRE_DRAIN
SNAPSHOT_CHUNK = lib.WIRE_SNAPSHOT_CHUNK
RESTORE = lib.WIRE_RESTORE
RAFT_MESSAGE = lib.WIRE_RAFT_MESSAGE
TRUNCATE = lib.WIRE_TRUNCATE
SKIP = lib.WIRE_SKIP
FAILED = lib.WIRE_FAILED
TAKE_SNAPSHOT = lib.WIRE_TAKE_SNAPSHOT
SNAPSHOT_STATE = lib.WIRE_SNAPSHOT_STATE
DISCARD = lib.WIRE_DISCARD
BUILD = lib.WIRE_BUILD
CONTROL = lib.WIRE_CONTROL
DISK_SPACE = lib.WIRE_DISK_SPACE
SNAPSHOT_BEGUN = lib.WIRE_SNAPSHOT_BEGUN
SNAPSHOT_ENDED = lib.WIRE_SNAPSHOT_ENDED
PEER = lib.WIRE_PEER
PEERS = lib.WIRE_PEERS
LINK = lib.WIRE_LINK
READ_DONE = lib.WIRE_READ_DONE
READ_CHUNK = lib.WIRE_READ_CHUNK
CHUNK = lib.WIRE_CHUNK
STORE_CHUNK = lib.WIRE_STORE_CHUNK
RECEIVED = lib.WIRE_RECEIVED
RESTART = lib.WIRE_RESTART
DIGESTS = lib.WIRE_DIGESTS
STATE_DIGEST = lib.WIRE_STATE_DIGEST
DAMAGED = lib.WIRE_DAMAGED
REPAIRED = lib.WIRE_REPAIRED
ASK_ORDINALS = lib.WIRE_ASK_ORDINALS
ORDINALS = lib.WIRE_ORDINALS
ASK_CULPRIT = lib.WIRE_ASK_CULPRIT
CULPRIT = lib.WIRE_CULPRIT
SETTLED = lib.WIRE_SETTLED
REPLAY_VERDICT = lib.WIRE_REPLAY_VERDICT
MEMORY = lib.WIRE_MEMORY
JOBS = lib.WIRE_JOBS
TIMER_PACE = lib.WIRE_TIMER_PACE
READ_TIME = lib.WIRE_READ_TIME
FORGETTING = lib.WIRE_FORGETTING
NEW_SEGMENT = lib.WIRE_NEW_SEGMENT
KEEP_STATE = lib.WIRE_KEEP_STATE

REFUSED_NOT_LEADER, REFUSED_NOT_READY = lib.REFUSED_NOT_LEADER, lib.REFUSED_NOT_READY
REFUSED_DISK_FULL, REFUSED_DRAINING = lib.REFUSED_DISK_FULL, lib.REFUSED_DRAINING
REFUSED_MEMORY_FULL, REFUSED_DEPOSED = lib.REFUSED_MEMORY_FULL, lib.REFUSED_DEPOSED
"""Why a request is refused: the low byte of REFUSED's tag."""


def padded(length: int) -> int:
    """Return the length of a slot with its padding."""
    return (length + 7) & ~7


def slots_of(run: memoryview) -> Iterator[tuple[int, int, memoryview]]:
    """Yield (type, tag, slot) for each slot of a run.

    A run often holds a single slot, as when one client waits for each reply before its next
    request. That is the case if only padding, at most 7 bytes, follows the first slot. It is
    handled without the cost of a generator.
    """
    end = len(run)
    if end:
        length, kind, tag = HEADER.unpack_from(run)
        if end - 8 < length <= end and length >= HEADER_BYTES:  # The run holds a single slot.
            return iter(((kind, tag, run[:length]),))
    return _slots_of(run)


def _slots_of(run: memoryview) -> Iterator[tuple[int, int, memoryview]]:
    offset, end = 0, len(run)
    while offset < end:
        length, kind, tag = HEADER.unpack_from(run, offset)
        assert HEADER_BYTES <= length <= end - offset, (
            f"a slot of {length} bytes at {offset} of {end}"
        )
        yield kind, tag, run[offset : offset + length]
        offset += padded(length)


def pieces(run: memoryview, bytes_max: int) -> list[memoryview]:
    """Split a run into pieces of whole slots and at most `bytes_max` bytes.

    A slot that is larger becomes a piece by itself.
    """
    if len(run) <= bytes_max:
        return [run]
    result: list[memoryview] = []
    start = offset = 0
    while offset < len(run):
        length, _, _ = HEADER.unpack_from(run, offset)
        next_offset = offset + padded(length)
        if next_offset - start > bytes_max and offset > start:
            result.append(run[start:offset])
            start = offset
        offset = next_offset
    result.append(run[start:])
    return result


def text_of(slot: memoryview) -> str:
    """Return the text of a DISK_SPACE or FAILED slot."""
    return bytes(slot[HEADER_BYTES:]).decode(errors="replace")


def pack_text(kind: int, tag: int, text: str | bytes) -> bytes:
    """Encode a slot that holds nothing but a string."""
    encoded = text.encode() if isinstance(text, str) else text
    return with_padding(HEADER.pack(HEADER_BYTES + len(encoded), kind, tag) + encoded)


def with_padding(slot: bytes) -> bytes:
    """Pad a slot to a multiple of 8 bytes."""
    return slot + bytes(-len(slot) % 8)
