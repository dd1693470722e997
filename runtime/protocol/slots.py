"""The messages between the processes of a replica: functions that pack and unpack them.

A message is a slot: u32 length, u16 type, u16 tag, then the fields of its type, little-endian, and
padded to 8 bytes in rings and entries. It has the same bytes on a socket, in a ring, in a log entry
and in the journal. So the gateway copies a client's frame once, consensus makes all frames in the
ring `ingress` the body of one entry without decoding them, and the journal writes the entry to disk
straight from its ring.

slots.h defines the types. The messages that clients and actors use too are in
actors/protocol/slot_layout.py.
"""

import json
import struct
from collections.abc import Iterator, Mapping

from attrs import define, field, frozen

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
FORGETTING = lib.WIRE_FORGETTING
NEW_SEGMENT = lib.WIRE_NEW_SEGMENT
KEEP_STATE = lib.WIRE_KEEP_STATE

REPLAY, SILENT = lib.ENTRY_REPLAY, lib.ENTRY_SILENT
"""Flags in an ENTRY's tag: it was in the journal when this replica started, or this replica is not
the leader. With either, logic applies the entry but sends no replies."""

CATCH_UP = lib.ENTRY_CATCH_UP
"""A flag in an ENTRY's tag: this replica does not serve yet, so logic checks the digest that the
entry records, as it does for REPLAY."""

RECOVERED_PART, RECOVERED_LAST = 2, 3
"""The tags of the RECOVERED slots that carry the bytes of one that is too long for its ring."""

SINGLE_BATCH_TAG_MIN = 16
"""The journal answers a READ with this tag or a higher one with one batch of entries and READ_DONE,
both with the same tag."""

LAST_CHUNK = 1
"""The tag of the last SNAPSHOT_CHUNK."""

BY_SCHEDULE, BY_COMMAND, AT_STOP, INTERIM = range(4)
"""The tags of TAKE_SNAPSHOT and SNAPSHOT_BEGUN: why the snapshot is taken."""

AFTER_INTERIM = "An interim snapshot is already being written: try again in a moment."
"""The refusal of an operator's request for a snapshot. `leftfold snapshot` repeats the request."""

VERIFIED, NOT_TAKEN = range(2)
"""The tags of SNAPSHOT_STATE: the snapshot is complete and was read back, or it failed."""

DISK_FREE, DISK_LOW = range(2)
"""The tags of DISK_SPACE: whether the disk has enough space for more entries."""

ENDED_HUNG, ENDED_BY_SIGNAL = 254, 255
WRITER_HUNG = "the writer process hung, and was killed"
"""The reason in SNAPSHOT_STATE after ENDED_HUNG. Consensus tries again at once."""
"""The tag of SNAPSHOT_ENDED if the child was killed by a signal, so that it has no exit status."""

CONTROL_SNAPSHOT = lib.CONTROL_SNAPSHOT
CONTROL_TRANSFER = lib.CONTROL_TRANSFER
CONTROL_MEMBERS = lib.CONTROL_MEMBERS
CONTROL_STATUS = lib.CONTROL_STATUS
CONTROL_UPGRADE = lib.CONTROL_UPGRADE
CONTROL_SKIP = lib.CONTROL_SKIP
"""The tags of CONTROL: the operator's request."""

REFUSED_NOT_LEADER, REFUSED_NOT_READY = lib.REFUSED_NOT_LEADER, lib.REFUSED_NOT_READY
REFUSED_DISK_FULL, REFUSED_DRAINING = lib.REFUSED_DISK_FULL, lib.REFUSED_DRAINING
REFUSED_MEMORY_FULL, REFUSED_DEPOSED = lib.REFUSED_MEMORY_FULL, lib.REFUSED_DEPOSED
"""Why a request is refused: the low byte of REFUSED's tag."""

ENTRY_FIELDS = struct.Struct("<IHHQQqHHI")
ENTRY_HEADER_BYTES = lib.WIRE_ENTRY_BYTES
DISTANCE_MAX = 0xFFFF
"""The farthest earlier entry that `outputs_note` can name."""
ENTRY_OVERHEAD_BYTES = lib.ENTRY_OVERHEAD_BYTES
_APPLIED = struct.Struct("<IHHQQq")
_DAMAGED = struct.Struct("<IHHQQ")
_PERSISTED = struct.Struct("<IHHQQQ")
HARD_STATE_FIELDS = struct.Struct("<IHHQQQ")
_READ = struct.Struct("<IHHQQQ")
TRUNCATE_FIELDS = struct.Struct("<IHHQ")
_SKIP = struct.Struct("<IHHQII")
_RECOVERED = struct.Struct("<IHHQQQQQqQQQQQQQQQQIIIII")
_INDEX = struct.Struct("<IHHQ")
_RESTORE = struct.Struct("<IHHQQ")
_TAKE_SNAPSHOT = struct.Struct("<IHHQQ")
_SNAPSHOT_STATE = struct.Struct("<IHHQQQ")
_SNAPSHOT_BEGUN = struct.Struct("<IHHQQ")
_CONTROL = struct.Struct("<IHH16sQIHH")
_PAIR = struct.Struct("<QQ")
_POSITION = struct.Struct("<QII")

assert HEADER_BYTES == lib.WIRE_HEADER_BYTES and ENTRY_FIELDS.size == lib.WIRE_ENTRY_BYTES
assert _APPLIED.size == lib.WIRE_APPLIED_BYTES and _PERSISTED.size == lib.WIRE_PERSISTED_BYTES
assert HARD_STATE_FIELDS.size == lib.WIRE_HARD_STATE_BYTES

NO_DEADLINE = -1


def padded(length: int) -> int:
    """Return the length of a slot with its padding."""
    return (length + 7) & ~7


def slots_of(run: memoryview) -> Iterator[tuple[int, int, memoryview]]:
    """Yield (type, tag, slot) for each slot of a run."""
    end = len(run)
    if end:
        length, kind, tag = HEADER.unpack_from(run)
        if (
            end - 8 < length <= end and length >= HEADER_BYTES
        ):  # A single slot, as from one closed-loop client, needs no generator.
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
    """What a leader records in a new entry: the digest of logic's output up to the entry `distance`
    before it. A replay checks its own digest against this (runtime/logic/replay_digests.py).
    Returns 0 if there is nothing to record."""
    return distance | digest << 16 if digest and distance <= DISTANCE_MAX else 0


def read_outputs_note(note: int) -> tuple[int, int]:
    """(distance, digest) of a note."""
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
    """The header of an ENTRY slot: the 40 bytes before its body."""
    length = ENTRY_HEADER_BYTES + body_bytes
    return ENTRY_FIELDS.pack(
        length, ENTRY, tag, index, term, time_ns, kind, *read_outputs_note(note)
    )


def unpack_entry(slot: memoryview) -> EntryHeader:
    """Read an ENTRY slot's header; the body is `slot[ENTRY_HEADER_BYTES:]`."""
    _, _, _, index, term, time_ns, kind, distance, digest = ENTRY_FIELDS.unpack_from(slot)
    return EntryHeader(index, term, time_ns, kind, distance | digest << 16)


def pack_applied(index: int, digest: int, deadline_ns: int | None) -> bytes:
    """Logic tells consensus the last entry that it applied, and when its next timer is due."""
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
    """Consensus tells the journal that the log once reached this index and term."""
    return _DAMAGED.pack(_DAMAGED.size, DAMAGED, 0, last, last_term)


def unpack_damaged(slot: memoryview) -> tuple[int, int]:
    """Return (index, term)."""
    return _DAMAGED.unpack_from(slot)[3:]


DOUBT_ENDED = 1
"""The tag of a REPAIRED slot that is about a dropped batch."""


def pack_doubt_ended() -> bytes:
    """Consensus tells the journal that the peers have decided the batch that it dropped."""
    return HEADER.pack(HEADER_BYTES, REPAIRED, DOUBT_ENDED)


def pack_repaired() -> bytes:
    """Consensus tells the journal that the entries lost to damage have been recovered."""
    return HEADER.pack(HEADER_BYTES, REPAIRED, 0)


def pack_hard_state(term: int, voted_for: int, commit: int) -> bytes:
    """Consensus gives the journal Raft's term, vote (0: none) and commit index to store."""
    return HARD_STATE_FIELDS.pack(HARD_STATE_FIELDS.size, HARD_STATE, 0, term, voted_for, commit)


def pack_persisted(term: int, index: int, persist_bytes: int) -> bytes:
    """The journal tells consensus what is durable.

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
    """Consensus asks the journal for entries, which come on the ring `read` with this tag."""
    return _READ.pack(_READ.size, READ, tag, first, last, bytes_max)


def unpack_read(slot: memoryview) -> tuple[int, int, int]:
    """Return (first, last, bytes_max) of a READ."""
    _, _, _, first, last, bytes_max = _READ.unpack_from(slot)
    return first, last, bytes_max


def pack_truncate(first_removed: int) -> bytes:
    """Consensus tells the journal to remove the entries from this index on."""
    return TRUNCATE_FIELDS.pack(TRUNCATE_FIELDS.size, TRUNCATE, 0, first_removed)


def pack_skip(index: int, ordinal: int) -> bytes:
    """Consensus tells logic not to run this command, because the operator decided so."""
    return _SKIP.pack(_SKIP.size, SKIP, 0, index, ordinal, 0)


def unpack_skip(slot: memoryview) -> tuple[int, int]:
    """Return (index, ordinal) of the command to skip."""
    _, _, _, index, ordinal, _ = _SKIP.unpack_from(slot)
    return index, ordinal


def pack_skip_body(index: int, ordinal: int) -> bytes:
    """The body of a SKIP entry."""
    return _POSITION.pack(index, ordinal, 0)


def pack_drain() -> bytes:
    """The slot that follows the last command through all rings when a replica stops."""
    return HEADER.pack(HEADER_BYTES, DRAIN, 0)


@frozen
class Recovered:
    """What the journal found on disk at the start.

    `snapshot_index` and `snapshot_term` are those of the newest snapshot, or 0 if there is none.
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
    skips: tuple[tuple[int, int], ...]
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
    """The RECOVERED slot, padded."""
    build = recovered.snapshot_build.encode()
    rest = b"".join(
        (
            *(_PAIR.pack(*pair) for pair in recovered.boundaries),
            *(_POSITION.pack(index, ordinal, 0) for index, ordinal in recovered.skips),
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
    return _fill(head + rest)


def recovered_parts(slot: bytes, bytes_max: int) -> list[bytes]:
    """A RECOVERED slot as slots of at most `bytes_max` bytes. It grows with the number of terms and
    membership changes in the log, which has no limit."""
    if len(slot) <= bytes_max:
        return [slot]
    size = bytes_max - HEADER_BYTES
    *first, last = (slot[at : at + size] for at in range(0, len(slot), size))
    parts = [pack_text(RECOVERED, RECOVERED_PART, part) for part in first]
    return [*parts, pack_text(RECOVERED, RECOVERED_LAST, last)]


def unpack_recovered(slot: memoryview) -> Recovered:
    """Read the RECOVERED slot."""
    fields = _RECOVERED.unpack_from(slot)
    boundary_count, skip_count, build_bytes, membership_bytes, configuration_count = fields[-5:]
    offset = _RECOVERED.size
    boundaries = [_PAIR.unpack_from(slot, offset + at * _PAIR.size) for at in range(boundary_count)]
    offset += boundary_count * _PAIR.size
    skips = [_POSITION.unpack_from(slot, offset + at * _POSITION.size) for at in range(skip_count)]
    offset += skip_count * _POSITION.size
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
        (fields[15], fields[16]) if fields[2] else None,
        (fields[17], fields[18]) if fields[17] else None,
    )


# Snapshots


def pack_chunk(content: bytes | memoryview, *, last: bool) -> bytes:
    """The journal sends logic a part of a snapshot's content."""
    head = HEADER.pack(HEADER_BYTES + len(content), SNAPSHOT_CHUNK, LAST_CHUNK if last else 0)
    return b"".join((head, content, bytes(-len(content) % 8)))


def chunk_content(slot: memoryview) -> memoryview:
    """Return the content of a SNAPSHOT_CHUNK. Its tag says whether it is the last."""
    return slot[HEADER_BYTES:]


def pack_restore(index: int, content_bytes: int = 0, build: str = "") -> bytes:
    """Consensus tells the journal to send the snapshot of `index`, and logic to load it.

    `content_bytes` is the length of the content, from which the progress is computed, or 0 if it is
    unknown. `build` is the app's build at the first entry after the snapshot, if it is known.
    """
    text = build.encode()
    return _fill(_RESTORE.pack(_RESTORE.size + len(text), RESTORE, 0, index, content_bytes) + text)


def unpack_restore(slot: memoryview) -> tuple[int, int, str]:
    """Return (index, content bytes or 0, build or an empty string) of a RESTORE."""
    _, _, _, index, content_bytes = _RESTORE.unpack_from(slot)
    return index, content_bytes, bytes(slot[_RESTORE.size :]).decode()


@frozen
class TakeSnapshot:
    """Consensus tells logic to take a snapshot of its state after `index`.

    `index` is the last entry that logic was given before.
    """

    index: int
    term: int
    reason: int
    membership: bytes = b""


def pack_take_snapshot(request: TakeSnapshot) -> bytes:
    """The TAKE_SNAPSHOT slot, padded."""
    length = _TAKE_SNAPSHOT.size + len(request.membership)
    head = _TAKE_SNAPSHOT.pack(length, TAKE_SNAPSHOT, request.reason, request.index, request.term)
    return _fill(head + request.membership)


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
    """The SNAPSHOT_STATE slot, padded."""
    text = state.reason.encode()
    head = _SNAPSHOT_STATE.pack(
        _SNAPSHOT_STATE.size + len(text),
        SNAPSHOT_STATE,
        state.tag,
        state.index,
        state.file_bytes,
        state.keep_from,
    )
    return _fill(head + text)


def unpack_snapshot_state(slot: memoryview) -> SnapshotState:
    """Read a SNAPSHOT_STATE slot."""
    _, _, tag, index, file_bytes, keep_from = _SNAPSHOT_STATE.unpack_from(slot)
    reason = bytes(slot[_SNAPSHOT_STATE.size :]).decode(errors="replace")
    return SnapshotState(index, file_bytes, keep_from, reason, tag)


def pack_snapshot_begun(index: int, pid: int, reason: int = BY_SCHEDULE) -> bytes:
    """Logic tells the journal that a child with this pid writes the snapshot of `index`."""
    return _SNAPSHOT_BEGUN.pack(_SNAPSHOT_BEGUN.size, SNAPSHOT_BEGUN, reason, index, pid)


def unpack_snapshot_begun(slot: memoryview) -> tuple[int, int]:
    """Return (index, pid) of a SNAPSHOT_BEGUN."""
    _, _, _, index, pid = _SNAPSHOT_BEGUN.unpack_from(slot)
    return index, pid


def pack_snapshot_ended(index: int, status: int) -> bytes:
    """Logic tells the journal how the child ended: its exit status, or an ENDED constant."""
    return _INDEX.pack(_INDEX.size, SNAPSHOT_ENDED, status, index)


def unpack_snapshot_ended(slot: memoryview) -> tuple[int, int]:
    """Return (index, status) of a SNAPSHOT_ENDED."""
    _, _, status, index = _INDEX.unpack_from(slot)
    return index, status


def pack_discard(index: int) -> bytes:
    """Consensus tells the journal that the entries before this index are no longer needed."""
    return _INDEX.pack(_INDEX.size, DISCARD, 0, index)


def unpack_discard(slot: memoryview) -> int:
    """Return the index of a DISCARD."""
    index: int = _INDEX.unpack_from(slot)[3]
    return index


# Strings and requests


def pack_disk_space(tag: int, message: str = "") -> bytes:
    """The journal tells consensus whether the disk has space for more entries.

    `tag` is DISK_FREE, or DISK_LOW with the message that clients get.
    """
    return pack_text(DISK_SPACE, tag, message)


def text_of(slot: memoryview) -> str:
    """Return the text of a DISK_SPACE or a FAILED."""
    return bytes(slot[HEADER_BYTES:]).decode(errors="replace")


@frozen
class Control:
    """An operator's request to consensus; `body` is JSON."""

    operation: int
    session: bytes
    request: int
    body: bytes


def pack_control(control: Control) -> bytes:
    """The CONTROL slot, padded."""
    length = _CONTROL.size + len(control.body)
    fields = (control.operation, control.session, control.request, 0, 0, 0)
    return _fill(_CONTROL.pack(length, CONTROL, *fields) + control.body)


def unpack_control(slot: memoryview) -> Control:
    """Read a CONTROL slot."""
    length, _, operation, session, request, _, key_bytes, _ = _CONTROL.unpack_from(slot)
    return Control(operation, session, request, bytes(slot[_CONTROL.size + key_bytes : length]))


def pack_text(kind: int, tag: int, text: str | bytes) -> bytes:
    """A slot that holds nothing but a string."""
    encoded = text.encode() if isinstance(text, str) else text
    return _fill(HEADER.pack(HEADER_BYTES + len(encoded), kind, tag) + encoded)


def _fill(slot: bytes) -> bytes:
    return slot + bytes(-len(slot) % 8)


# Between consensus and the gateway, about the other replicas

LINK_DOWN, LINK_UP = range(2)
"""The tags of LINK: whether the gateway has a connection to that replica."""

_LINK = struct.Struct("<IHHQ")


@frozen
class Peers:
    """The members of the cluster, to which the gateway should be connected."""

    build: str
    """The build of the app that this replica was started with. The gateway refuses replicas that
    have another one, unless `any_build` is set or the log keeps the sources of both."""
    any_build: bool = False
    addresses: Mapping[int, str] = field(factory=dict[int, str])
    """Where each member listens for other replicas: host:port. It may include this replica."""
    rules: int = 0
    """The newest cluster version that this replica supports (actors/protocol/rules.py)."""
    has_sources: bool = False
    """Whether the log can keep the sources of its build."""
    last_id: int = 0
    """A non-member with this id or a lower one was removed from the cluster; 0 if unknown."""
    founders: str = ""
    """The initial members as given to this replica, until bootstrap (`founders_text`)."""


def founders_text(founders: Mapping[int, str]) -> str:
    """Format a cluster's initial members as ID=ADDRESS, in order of id."""
    return " ".join(f"{id}={founders[id]}" for id in sorted(founders))


def pack_peers(peers: Peers) -> bytes:
    """Consensus tells the gateway the members. Each PEERS slot replaces the previous one."""
    fields = {
        "build": peers.build,
        "any_build": peers.any_build,
        "rules": peers.rules,
        "has_sources": peers.has_sources,
        "last_id": peers.last_id,
        "founders": peers.founders,
        "addresses": {str(replica): address for replica, address in peers.addresses.items()},
    }
    return pack_text(PEERS, 0, json.dumps(fields))


def unpack_peers(slot: memoryview) -> Peers:
    """Read a PEERS slot."""
    fields = json.loads(bytes(slot[HEADER_BYTES:]))
    addresses = {int(replica): str(address) for replica, address in fields["addresses"].items()}
    return Peers(
        str(fields["build"]),
        bool(fields["any_build"]),
        addresses,
        int(fields["rules"]),
        bool(fields["has_sources"]),
        int(fields["last_id"]),
        str(fields["founders"]),
    )


def pack_link(
    replica: int, serves: str, *, up: bool, offers: str = "", address: str = "", release: str = ""
) -> bytes:
    """The gateway tells consensus that the connection to a replica came up or went down.

    `serves` is the address at which that replica serves clients, `address` the one at which it
    listens for other replicas, and `offers` and `release` what it reported about its build and
    its leftfold (runtime/gateway/peers/handshake.py).
    """
    text = f"{serves}\n{address}\n{release}\n{offers}".encode()
    tag = LINK_UP if up else LINK_DOWN
    return _fill(_LINK.pack(_LINK.size + len(text), LINK, tag, replica) + text)


def unpack_link(slot: memoryview) -> tuple[int, str, str, str, str]:
    """Return (replica, its address for clients, the one for replicas, `offers`, `release`) of a
    LINK. The tag says up or down."""
    serves, address, release, offers = bytes(slot[_LINK.size :]).decode().split("\n", 3)
    return _LINK.unpack_from(slot)[3], serves, address, offers, release


# Packets from logic's child, which encodes a snapshot, to the journal, on a socket

PACKET = struct.Struct("<QII")
PACKET_DATA, PACKET_END, PACKET_FAILED = 1, 2, 3
"""A packet is u64 index, u32 kind, u32 0, and then by kind: the next bytes of the snapshot file,
nothing, or a message that says why the snapshot failed."""

PACKET_BYTES_MAX = 128 * 1024
