"""The journal: damage is never taken for a record, and any slots in a record give a clean error.

An input is used twice: as an offset and the bytes to write there, and as the body of a record.
"""

import zlib
from contextlib import nullcontext, suppress

from fuzzers.sample_app import folded
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.raft.messages import Entry
from leftfold.runtime.journal import records
from leftfold.runtime.journal.log_index import Inconsistent, LogIndex
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.raft_messages import entry_slot

HEADER = records.SegmentHeader(bytes(16), 1, 1, 1, 0, 0, 0, bytes(16))


def sample_bodies():
    for index, entry in enumerate(folded().log[:5], 1):
        yield entry_slot(Entry(index, 1, index, entry.kind, entry.body))
    yield slots.pack_hard_state(2, 1, 3)
    yield slots.pack_truncate(5)
    for index, kind in enumerate(EntryKind, 5):
        yield entry_slot(Entry(index, 2, index, kind, bytes(16)))


def segment_of(bodies):
    segment = HEADER.encode()
    for body in bodies:
        offset = len(segment)
        segment += records.encode_record_header(HEADER.seed, offset, [body], 1, 1, 1, offset)
        segment += body
    return segment


BODIES = list(sample_bodies())
SEGMENT = segment_of(BODIES)


def seeds():
    return [b"".join(BODIES[1:end]) for end in range(2, len(BODIES) + 1)]


def checker():
    return nullcontext(check)


def check(data):
    offset = int.from_bytes(data[:2]) % (len(SEGMENT) - records.BLOCK_BYTES)
    check_damage(records.BLOCK_BYTES + offset, data[2:])
    assert records.crc_of(memoryview(data)) == zlib.crc32(data)
    index = LogIndex()
    with suppress(Inconsistent):
        for body in (BODIES[0], data[: len(data) // 8 * 8]):
            index.fold(memoryview(body), 1, records.BLOCK_BYTES)


def check_damage(at, damage):
    segment = memoryview(SEGMENT[:at] + damage + SEGMENT[at + len(damage) :])
    for sealed_bytes in (None, len(SEGMENT)):
        scan = records.Scan(segment, HEADER.seed, sealed_bytes)
        bodies = [bytes(record.body) for record in scan]
        assert bodies == BODIES[: len(bodies)]
        if sealed_bytes and bodies != BODIES:
            assert scan.verdict == records.CORRUPT
    for record in records.records_after(segment, HEADER.seed, at):
        assert bytes(record.body) in BODIES
