"""Entries, and the slots by which consensus has them stored, read back and applied.

*Consensus* is the process that runs Raft. The *journal* is the process that writes the log to disk.
*Logic* is the process that applies committed log entries to the actors. A *slot* is one message in
a ring, the shared-memory queue between two processes. A *digest* is a running checksum of all
replies and events so far. A slot's *tag* is a 16-bit field of its header. Each Struct below begins
with that header: length, type and tag.
"""

import struct

from attrs import define

from .._native import lib
from .slot_types import (
    APPLIED,
    DAMAGED,
    DISK_SPACE,
    DRAIN,
    ENTRY,
    HARD_STATE,
    HEADER,
    HEADER_BYTES,
    PERSISTED,
    READ,
    REPAIRED,
    SKIP,
    TRUNCATE,
    pack_text,
)

REPLAY, SILENT = lib.ENTRY_REPLAY, lib.ENTRY_SILENT
"""Flags in an ENTRY's tag. REPLAY means that the entry was in the journal when this replica
started, and SILENT that this replica is not the leader. With either, logic applies the entry but
sends no replies."""

CATCH_UP = lib.ENTRY_CATCH_UP
"""A flag in an ENTRY's tag: this replica does not serve yet, so logic checks the digest that the
entry records, as it does for REPLAY."""

SINGLE_BATCH_TAG_MIN = 16
"""If a READ has this tag or a higher one, the journal answers with a single batch of entries and
then READ_DONE. Both carry the READ's tag."""

DISK_FREE, DISK_LOW = range(2)
"""The tags of DISK_SPACE: whether the disk has enough space for more entries."""

ENTRY_FIELDS = struct.Struct("<IHHQQqHHI")
ENTRY_HEADER_BYTES = lib.WIRE_ENTRY_BYTES
DISTANCE_MAX = 0xFFFF
"""How many entries back the digest in an `outputs_note` may refer."""
ENTRY_OVERHEAD_BYTES = lib.ENTRY_OVERHEAD_BYTES
_APPLIED = struct.Struct("<IHHQQq")
_DAMAGED = struct.Struct("<IHHQQ")
_PERSISTED = struct.Struct("<IHHQQQ")
HARD_STATE_FIELDS = struct.Struct("<IHHQQQ")
_READ = struct.Struct("<IHHQQQ")
TRUNCATE_FIELDS = struct.Struct("<IHHQ")
_SKIP = struct.Struct("<IHHQII")
POSITION_FIELDS = struct.Struct("<QII")

assert HEADER_BYTES == lib.WIRE_HEADER_BYTES and ENTRY_FIELDS.size == lib.WIRE_ENTRY_BYTES
assert _APPLIED.size == lib.WIRE_APPLIED_BYTES and _PERSISTED.size == lib.WIRE_PERSISTED_BYTES
assert HARD_STATE_FIELDS.size == lib.WIRE_HARD_STATE_BYTES

NO_DEADLINE = -1


@define
class EntryHeader:
    """The header of an ENTRY slot. It is not frozen, because one is created per batch, and freezing
    costs 0.5 µs more."""

    index: int
    term: int
    time_ns: int
    kind: int
    note: int = 0
    """See `outputs_note`."""


def outputs_note(distance: int, digest: int) -> int:
    """Return the *note* that a leader records in a new entry, or 0 if there is nothing to record.

    The note holds the digest of logic's output up to an earlier entry, which lies `distance`
    entries back. A replay checks its own digest against this (runtime/logic/replay_digests.py).
    """
    if digest and distance <= DISTANCE_MAX:
        return digest << 16 | distance
    return 0


def read_outputs_note(note: int) -> tuple[int, int]:
    """Return (distance, digest) of a note."""
    return note & DISTANCE_MAX, note >> 16


def pack_entry_header(
    index: int,
    term: int,
    time_ns: int,
    kind: int,
    body_bytes: int,
    tag: int = 0,
    note: int = 0,
) -> bytes:
    """Return the header of an ENTRY slot: the 40 bytes before its body."""
    length = ENTRY_HEADER_BYTES + body_bytes
    return ENTRY_FIELDS.pack(
        length, ENTRY, tag, index, term, time_ns, kind, *read_outputs_note(note)
    )


def unpack_entry(slot: memoryview) -> EntryHeader:
    """Read an ENTRY slot's header; the body is `slot[ENTRY_HEADER_BYTES:]`."""
    _, _, _, index, term, time_ns, kind, distance, digest = ENTRY_FIELDS.unpack_from(slot)
    return EntryHeader(index, term, time_ns, kind, distance | digest << 16)


def pack_applied(index: int, digest: int, deadline_ns: int | None) -> bytes:
    """Pack the slot in which logic tells consensus the last entry that it applied, and when its
    next timer is due."""
    return _APPLIED.pack(
        _APPLIED.size,
        APPLIED,
        0,
        index,
        digest,
        NO_DEADLINE if deadline_ns is None else deadline_ns,
    )


def unpack_applied(slot: memoryview) -> tuple[int, int, int | None]:
    """Return (index, digest, next deadline in log time or None)."""
    _, _, _, index, digest, deadline_ns = _APPLIED.unpack_from(slot)
    return index, digest, None if deadline_ns == NO_DEADLINE else deadline_ns


def pack_damaged(last: int, last_term: int) -> bytes:
    """Pack the slot in which consensus tells the journal that the log once reached this index and
    term."""
    return _DAMAGED.pack(_DAMAGED.size, DAMAGED, 0, last, last_term)


def unpack_damaged(slot: memoryview) -> tuple[int, int]:
    """Return (index, term)."""
    return _DAMAGED.unpack_from(slot)[3:]


DOUBT_ENDED = 1
"""The tag of a REPAIRED slot which says that the doubt about a dropped batch has ended (see
`pack_doubt_ended`)."""


def pack_doubt_ended() -> bytes:
    """Pack the slot in which consensus tells the journal that the peers have settled what became of
    the unreadable last batch, which the journal dropped at the start."""
    return HEADER.pack(HEADER_BYTES, REPAIRED, DOUBT_ENDED)


def pack_repaired() -> bytes:
    """Pack the slot in which consensus tells the journal that the entries lost to damage have been
    recovered."""
    return HEADER.pack(HEADER_BYTES, REPAIRED, 0)


def pack_hard_state(term: int, voted_for: int, commit: int) -> bytes:
    """Pack the slot in which consensus gives the journal Raft's term, vote (0: none) and commit
    index to store."""
    return HARD_STATE_FIELDS.pack(HARD_STATE_FIELDS.size, HARD_STATE, 0, term, voted_for, commit)


def pack_persisted(term: int, index: int, persist_bytes: int) -> bytes:
    """Pack the slot in which the journal tells consensus what is durable.

    (term, index) is the last durable entry. `persist_bytes` is the number of bytes from the ring
    `persist` that are durable, counted since the start. It says exactly which writes are
    acknowledged, which (term, index) cannot (see `leftfold.raft.ready`).
    """
    return _PERSISTED.pack(_PERSISTED.size, PERSISTED, 0, term, index, persist_bytes)


def unpack_persisted(slot: memoryview) -> tuple[int, int, int]:
    """Return (term, index, persist_bytes); see `pack_persisted`."""
    _, _, _, term, index, persist_bytes = _PERSISTED.unpack_from(slot)
    return term, index, persist_bytes


def pack_read(first: int, last: int, bytes_max: int, tag: int = 0) -> bytes:
    """Pack the slot in which consensus asks the journal for entries. They come back on the ring
    `read` with this tag."""
    return _READ.pack(_READ.size, READ, tag, first, last, bytes_max)


def unpack_read(slot: memoryview) -> tuple[int, int, int]:
    """Return (first, last, bytes_max) of a READ."""
    _, _, _, first, last, bytes_max = _READ.unpack_from(slot)
    return first, last, bytes_max


def pack_truncate(first_removed: int) -> bytes:
    """Pack the slot in which consensus tells the journal to remove the entries from this index
    on."""
    return TRUNCATE_FIELDS.pack(TRUNCATE_FIELDS.size, TRUNCATE, 0, first_removed)


def pack_skip(index: int, ordinal: int) -> bytes:
    """Pack the slot in which consensus tells logic not to run this command, because the operator
    decided so."""
    return _SKIP.pack(_SKIP.size, SKIP, 0, index, ordinal, 0)


def unpack_skip(slot: memoryview) -> tuple[int, int]:
    """Return (index, ordinal) of the command to skip."""
    _, _, _, index, ordinal, _ = _SKIP.unpack_from(slot)
    return index, ordinal


def pack_skip_body(index: int, ordinal: int) -> bytes:
    """Return the body of a SKIP entry."""
    return POSITION_FIELDS.pack(index, ordinal, 0)


def pack_drain() -> bytes:
    """Return the slot that follows the last command through all rings when a replica stops."""
    return HEADER.pack(HEADER_BYTES, DRAIN, 0)


def pack_disk_space(tag: int, message: str = "") -> bytes:
    """Pack the slot in which the journal tells consensus whether the disk has space for more
    entries.

    `tag` is DISK_FREE, or DISK_LOW with the message that clients get.
    """
    return pack_text(DISK_SPACE, tag, message)
