"""The slot in which the journal tells consensus what it found on disk at the start.

The *journal* is the process that writes the log to disk. *Consensus* is the process that runs Raft.
A *slot* is one message in a ring, the shared-memory queue between two processes.
"""

import struct

from attrs import frozen

from .log_slots import POSITION_FIELDS
from .slot_types import (
    HEADER_BYTES,
    RECOVERED,
    pack_text,
    with_padding,
)

RECOVERED_PART, RECOVERED_LAST = 2, 3
"""If a RECOVERED slot is too long for its ring, it is sent in parts. These are the tags of the
parts, and of the last one."""


_RECOVERED = struct.Struct("<IHHQQQQQqQQQQQQQQQQIIIII")
"""The fixed part of the slot. Its last five fields give the sizes of the parts that follow: the
boundaries, the skips, the build, the membership and the configurations."""
_PAIR = struct.Struct("<QQ")


@frozen
class Recovered:
    """What the journal found on disk at the start.

    `term`, `voted_for` and `commit` are Raft's stored state. `first` and `last` are the indexes of
    the log's first and last entry, and `last_time_ns` and `last_term` belong to the last.

    `snapshot_index` and `snapshot_term` describe the newest snapshot, and are 0 if there is none.
    `snapshot_build` is the build of the app that wrote it, and `snapshot_bytes` the length of its
    content. There is no gap between the snapshot and the log: its index is at least `first - 1`.
    """

    term: int
    voted_for: int
    commit: int
    first: int
    last: int
    last_time_ns: int
    last_term: int
    boundaries: tuple[tuple[int, int], ...]
    """The (first index, term) of each term in the log."""
    skips: tuple[tuple[int, int], ...]
    """The commands that the log's SKIP entries leave out, each as (index, ordinal within the
    entry)."""
    snapshot_index: int = 0
    snapshot_term: int = 0
    snapshot_bytes: int = 0
    snapshot_build: str = ""
    membership: bytes = b""
    origin_term: int = 0
    """The term of entry `first - 1`."""
    snapshot_file_bytes: int = 0
    configurations: tuple[tuple[int, bytes], ...] = ()
    """The log's entries that change the membership: index and body."""
    damage: tuple[int, int] | None = None
    """Set if the log was damaged after `last`: the index and term that it had reached before, or
    zeros if they are unknown."""
    doubt: tuple[int, int] | None = None
    """Set if an unreadable last batch was dropped: the term and index that it may have reached."""


def pack_recovered(recovered: Recovered) -> bytes:
    """Return the RECOVERED slot, padded."""
    build = recovered.snapshot_build.encode()
    rest = b"".join(
        (
            *(_PAIR.pack(*pair) for pair in recovered.boundaries),
            *(POSITION_FIELDS.pack(index, ordinal, 0) for index, ordinal in recovered.skips),
            build,
            recovered.membership,
            *(_PAIR.pack(index, len(body)) + body for index, body in recovered.configurations),
        )
    )
    head = _RECOVERED.pack(
        _RECOVERED.size + len(rest),
        RECOVERED,
        0 if recovered.damage is None else 1,
        recovered.term,
        recovered.voted_for,
        recovered.commit,
        recovered.first,
        recovered.last,
        recovered.last_time_ns,
        recovered.last_term,
        recovered.snapshot_index,
        recovered.snapshot_term,
        recovered.snapshot_bytes,
        recovered.origin_term,
        recovered.snapshot_file_bytes,
        *(recovered.damage or (0, 0)),
        *(recovered.doubt or (0, 0)),
        len(recovered.boundaries),
        len(recovered.skips),
        len(build),
        len(recovered.membership),
        len(recovered.configurations),
    )
    return with_padding(head + rest)


def recovered_parts(slot: bytes, bytes_max: int) -> list[bytes]:
    """Split a RECOVERED slot into slots of at most `bytes_max` bytes. Its size has no limit, since
    it grows with the number of terms and membership changes in the log."""
    if len(slot) <= bytes_max:
        return [slot]
    size = bytes_max - HEADER_BYTES
    *leading, last = (slot[at : at + size] for at in range(0, len(slot), size))
    parts = [pack_text(RECOVERED, RECOVERED_PART, piece) for piece in leading]
    return [*parts, pack_text(RECOVERED, RECOVERED_LAST, last)]


def unpack_recovered(slot: memoryview) -> Recovered:
    """Read the RECOVERED slot."""
    fields = _RECOVERED.unpack_from(slot)
    boundary_count, skip_count, build_bytes, membership_bytes, configuration_count = fields[-5:]
    offset = _RECOVERED.size
    boundaries = [_PAIR.unpack_from(slot, offset + at * _PAIR.size) for at in range(boundary_count)]
    offset += boundary_count * _PAIR.size
    skips = [
        POSITION_FIELDS.unpack_from(slot, offset + at * POSITION_FIELDS.size)
        for at in range(skip_count)
    ]
    offset += skip_count * POSITION_FIELDS.size
    build = bytes(slot[offset : offset + build_bytes]).decode()
    offset += build_bytes
    membership = bytes(slot[offset : offset + membership_bytes])
    offset += membership_bytes
    configurations: list[tuple[int, bytes]] = []
    for _ in range(configuration_count):
        index, length = _PAIR.unpack_from(slot, offset)
        offset += _PAIR.size
        configurations.append((index, bytes(slot[offset : offset + length])))
        offset += length
    term, voted_for, commit, first, last, last_time_ns, last_term = fields[3:10]
    snapshot_index, snapshot_term, snapshot_bytes, origin_term, file_bytes = fields[10:15]
    damage_index, damage_term, doubt_term, doubt_index = fields[15:19]
    is_damaged = fields[2]  # This is the slot's tag.
    return Recovered(
        term,
        voted_for,
        commit,
        first,
        last,
        last_time_ns,
        last_term,
        tuple((int(index), int(first_term)) for index, first_term in boundaries),
        tuple((int(index), int(ordinal)) for index, ordinal, _ in skips),
        snapshot_index,
        snapshot_term,
        snapshot_bytes,
        build,
        membership,
        origin_term,
        file_bytes,
        tuple(configurations),
        damage=(damage_index, damage_term) if is_damaged else None,
        doubt=(doubt_term, doubt_index) if doubt_term else None,
    )
