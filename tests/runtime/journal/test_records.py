"""However a segment is damaged, the journal never reads a wrong record: it stops before the damage
and reports it."""

import random

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st
from samples.journal_samples import OWNER, entries

from leftfold.runtime.journal.records import (
    BLOCK_BYTES,
    CORRUPT,
    INTACT,
    RECORD_HEADER_BYTES,
    TORN,
    BadHeader,
    LaterVersion,
    Scan,
    SegmentHeader,
    encode_record_header,
)
from leftfold.runtime.journal.segments import READ_BYTES, Disk, read_segment

HEADER = SegmentHeader(OWNER.cluster_id, OWNER.replica_id, 7, 1, 0, 0, 0, b"a salt of 16 b..")
BATCHES = [(1, 1), (2, 4), (5, 5), (6, 12), (13, 14)]
ZEROS = bytes(2048)


def segment(batches=BATCHES, marked=False, header=HEADER):
    """Return the content and record offsets of a segment with one synced record per batch."""
    content = bytearray(header.encode())
    offsets = []
    for first, last in batches:
        body = entries(first, last)
        offset = len(content)
        offsets.append(offset)
        content += encode_record_header(header.seed, offset, [body], first, last, 1, offset) + body
    if marked:
        end, last = len(content), batches[-1][1] if batches else 0
        content += encode_record_header(header.seed, end, [], 0, last, 1, end)
    return content + ZEROS, offsets


def scan(content, sealed=None, header=HEADER):
    """Return the record bodies that a scan yields, and the finished scan."""
    result = Scan(memoryview(content), header.seed, sealed)
    return [bytes(record.body) for record in result if record.body], result


def bodies(batches=BATCHES):
    return [entries(first, last) for first, last in batches]


def test_written_records_are_read_back():
    content, offsets = segment()

    read, result = scan(content)

    assert read == bodies()
    assert (result.verdict, result.length) == (INTACT, len(content) - len(ZEROS))
    assert result.synced == offsets[-1]


def test_a_mark_shows_that_the_batch_before_it_was_synced():
    content, _ = segment(marked=True)

    read, result = scan(content)

    assert read == bodies()
    assert result.synced == result.length == len(content) - len(ZEROS) - RECORD_HEADER_BYTES


@pytest.mark.parametrize("filled", [True, False], ids=["zeros follow", "file ends"])
def test_every_cut_leaves_exactly_the_records_before_it(filled):
    """A crash may lose the end of the file at any byte: exactly the complete records before it are
    read."""
    content, offsets = segment()
    ends = [*offsets[1:], len(content) - len(ZEROS)]
    for cut in range(BLOCK_BYTES, ends[-1] + 1):
        rest = bytes(len(content) - cut) if filled else b""
        cut_content = bytes(content[:cut]) + rest
        whole = sum(cut_content[:end] == content[:end] for end in ends)

        read, result = scan(cut_content)

        assert read == bodies()[:whole], cut
        assert result.verdict in (INTACT, TORN), cut
        assert result.length == (ends[whole - 1] if whole else BLOCK_BYTES), cut


def flips(offsets, end):
    """The bits to flip: all of every record header, and a sample of each body."""
    rng = random.Random(20261123)
    for number, offset in enumerate(offsets):
        body_start = offset + RECORD_HEADER_BYTES
        body_end = [*offsets, end][number + 1]
        sample = rng.sample(range(body_start, body_end), 24)
        for at in [*range(offset, body_start), *sample]:
            for bit in range(8):
                yield number, at, bit


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("marked", [False, True])
def test_a_flipped_bit_is_corruption_unless_it_is_in_the_last_unmarked_batch(marked):
    """The error has the right offset, and the records before it are read. An unmarked last batch
    may have been in flight, so it is removed."""
    content, offsets = segment(marked=marked)
    end = len(content) - len(ZEROS) - RECORD_HEADER_BYTES * marked
    for number, at, bit in flips(offsets, end):
        content[at] ^= 1 << bit
        read, result = scan(content)
        content[at] ^= 1 << bit

        assert read == bodies()[:number], (at, bit)
        if number == len(offsets) - 1 and not marked:
            assert result.verdict == TORN, (at, bit)
            assert result.length == result.synced + len(bodies()[-2]) + RECORD_HEADER_BYTES
        else:
            assert (result.verdict, result.bad_offset) == (CORRUPT, offsets[number]), (at, bit)


def test_a_damaged_mark_is_treated_as_missing():
    content, offsets = segment(marked=True)
    mark = len(content) - len(ZEROS) - RECORD_HEADER_BYTES
    for at in range(mark, mark + RECORD_HEADER_BYTES):
        for bit in range(8):
            content[at] ^= 1 << bit
            read, result = scan(content)
            content[at] ^= 1 << bit

            assert read == bodies()
            assert (result.verdict, result.length, result.synced) == (TORN, mark, offsets[-1])


def test_every_flipped_bit_of_a_segment_header_is_refused():
    block = bytearray(HEADER.encode())
    for at in range(144):
        for bit in range(8):
            block[at] ^= 1 << bit
            with pytest.raises(BadHeader):
                SegmentHeader.decode(block)
            block[at] ^= 1 << bit

    assert SegmentHeader.decode(block) == HEADER


def test_a_newer_version_is_not_reported_as_damage(monkeypatch):
    monkeypatch.setattr("leftfold.runtime.journal.records.VERSION", 2)
    block = HEADER.encode()
    monkeypatch.undo()

    with pytest.raises(LaterVersion, match="2"):
        SegmentHeader.decode(block)


def test_records_of_a_recycled_segment_are_not_read():
    """Its old records are intact and were once valid, but they follow a new header."""
    old, offsets = segment(marked=True)
    for new in (evolve(HEADER, segment_id=8), evolve(HEADER, salt=b"another salt....")):
        content = new.encode() + old[BLOCK_BYTES:]

        read, result = scan(content, header=new)

        assert read == []
        assert (result.verdict, result.length) == (TORN, BLOCK_BYTES)
    for records in range(1, len(BATCHES)):
        fresh, _ = segment(BATCHES[:records], header=new)
        fresh = fresh[: len(fresh) - len(ZEROS)]
        read, result = scan(fresh + old[len(fresh) :], header=new)

        assert read == bodies(BATCHES[:records])
        assert result.verdict != CORRUPT
    assert offsets


def test_a_record_at_the_wrong_offset_is_not_read():
    """A misdirected write has put a valid record of the same segment at another offset."""
    content, offsets = segment(marked=True)
    third = content[offsets[2] : offsets[3]]
    length = len(content)
    content[length - 1024 : length - 1024 + len(third)] = third
    misplaced = content[: offsets[3]] + third + ZEROS

    assert scan(content)[0] == bodies()
    assert scan(content)[1].verdict == TORN
    assert scan(misplaced)[0] == bodies()[:3]
    assert scan(misplaced)[1].verdict == TORN


def test_client_data_cannot_make_a_torn_batch_look_corrupt():
    """A command that contains what looks like a record does not count as a valid record after the
    damage."""
    content, offsets = segment()
    image = bytes(content[offsets[0] : offsets[1]])
    offset = len(content) - len(ZEROS)
    body = image * 3
    batch = encode_record_header(HEADER.seed, offset, [body], 15, 15, 1, offset) + body
    torn = content[:offset] + batch[:20] + b"?" + batch[21:] + ZEROS

    read, result = scan(torn)

    assert read == bodies()
    assert (result.verdict, result.bad_offset) == (TORN, offset)


def test_a_lost_record_before_a_later_one_is_corruption():
    """A write that never reached the disk leaves zeros, which otherwise mark the end of the log."""
    content, offsets = segment()
    content[offsets[1] : offsets[2]] = bytes(offsets[2] - offsets[1])

    read, result = scan(content)

    assert read == bodies()[:1]
    assert (result.verdict, result.bad_offset) == (CORRUPT, offsets[1])


def test_a_sealed_segment_ends_at_its_recorded_length():
    content, offsets = segment()

    read, result = scan(content, sealed=offsets[3])

    assert read == bodies()[:3]
    assert (result.verdict, result.length, result.synced) == (INTACT, offsets[3], offsets[3])


def test_a_torn_sealed_segment_is_corruption():
    content, offsets = segment()
    end = len(content) - len(ZEROS)
    content[end - 1] ^= 1

    assert scan(content, sealed=end)[1].verdict == CORRUPT
    assert scan(content, sealed=end)[1].bad_offset == offsets[-1]
    assert scan(content[: end - 9], sealed=end)[1].verdict == CORRUPT
    assert scan(content[: end - 9], sealed=end)[1].bad_offset == end - 9


@pytest.mark.campaign
@given(
    st.lists(
        st.tuples(st.integers(BLOCK_BYTES, 6400), st.binary(min_size=1, max_size=600)), max_size=4
    ),
    st.booleans(),
)
def test_no_damage_leads_to_a_wrong_record(damage, marked):
    """Whatever is overwritten, the scan returns a prefix of the written records."""
    content, _ = segment(marked=marked)
    for at, replacement in damage:
        at = min(at, len(content) - len(replacement))
        content[at : at + len(replacement)] = replacement

    read, _ = scan(content)

    assert read == bodies()[: len(read)]


@pytest.mark.parametrize("pieces", ["x..", "x.x", ".x.x", "xx.xx"])
def test_a_segment_is_read_whole_wherever_its_zeros_are(tmp_path, pieces):
    content = b"".join(bytes(READ_BYTES - 1) + bytes([piece == "x"]) for piece in pieces) + b"end"
    (tmp_path / "segment").write_bytes(content)

    read, error = read_segment(tmp_path / "segment", Disk())

    assert (bytes(read) == content, error) == (True, None)
