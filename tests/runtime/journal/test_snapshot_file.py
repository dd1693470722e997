"""A snapshot file reads back exactly as written, and any damage is detected and located."""

import os
import random
import struct
import zlib

import pytest
from attrs import evolve, frozen
from samples.journal_samples import OWNER, snapshot_of
from samples.snapshot_samples import encoded, pieces_of, sample

from leftfold.runtime.errors import (
    CorruptSnapshot,
    ForeignSnapshot,
    LeftfoldError,
    NewerFormat,
    OperatorError,
)
from leftfold.runtime.protocol import snapshot_file as snapshotfile
from leftfold.runtime.protocol.snapshot_file import (
    CONTENT_BYTES_MAX,
    HEADER_BLOCK_BYTES,
    Encoder,
    check,
    contents,
    read_header,
    read_trailer,
    resealed,
)


@pytest.fixture
def path(tmp_path):
    return tmp_path / "a.lfs"


def refusal(path, content):
    """Return the error that `check` raises for this content, or None if it accepts it."""
    path.write_bytes(content)
    return refusal_now(path)


def refusal_now(path):
    """Return the error that `check` raises for the file as it is, or None."""
    size = path.stat().st_size
    try:
        check(path)
    except CorruptSnapshot as damage:
        assert damage.file == path
        assert 0 <= damage.offset <= size
        assert str(path) in str(damage)
        assert f"offset {damage.offset}" in str(damage)
        return damage
    except NewerFormat as newer:
        assert str(path) in str(newer)
        return newer
    return None


@pytest.mark.parametrize("count", [0, 1, 3])
def test_a_written_snapshot_reads_back(path, count):
    header = evolve(snapshot_of(7, 3), build="b 1.2 ä", membership=bytes(range(99)), origin=2)
    pieces = pieces_of(7, count)
    path.write_bytes(encoded(header, pieces))

    assert check(path) == header == read_header(path)
    assert list(contents(path)) == pieces
    trailer = read_trailer(path)
    assert (trailer.content_bytes, trailer.chunks) == (sum(map(len, pieces)), count)


def test_the_largest_chunk_and_the_largest_header_fit(path):
    """Random bytes make zstd expand the chunk, and the header's strings fill its block."""
    string_bytes = HEADER_BLOCK_BYTES - 80
    header = evolve(snapshot_of(1), build="b" * 1000, membership=bytes(string_bytes - 1000))
    noise = random.Random(1).randbytes(CONTENT_BYTES_MAX)
    path.write_bytes(encoded(header, [noise, b"\0" * CONTENT_BYTES_MAX]))

    assert check(path) == header
    assert list(contents(path)) == [noise, b"\0" * CONTENT_BYTES_MAX]
    with pytest.raises(AssertionError, match="fit in the block"):
        evolve(header, build="b" * 1001).encode()
    for invalid in (b"", bytes(CONTENT_BYTES_MAX + 1)):
        with pytest.raises(AssertionError):
            Encoder(header).chunk(invalid)


def test_all_build_names_are_kept_and_releases_that_know_only_one_can_read_the_file(path):
    """Those releases derive the chunk checksums from the header as they would write it."""
    header = evolve(snapshot_of(7), build="new\nold", membership=b"us")
    path.write_bytes(encoded(header, pieces_of(7, 2)))

    assert check(path) == header
    assert header.seed == evolve(header, build="old").seed
    full = evolve(header, membership=bytes(HEADER_BLOCK_BYTES - 80 - len("old")))
    path.write_bytes(encoded(full, pieces_of(7, 2)))
    assert check(path) == evolve(full, build="old"), "names that do not fit are omitted"


def test_the_content_is_the_same_whatever_the_header_and_the_level(path, tmp_path):
    other = tmp_path / "b.lfs"
    first = Encoder(snapshot_of(7), 1)
    second = Encoder(evolve(snapshot_of(7), replica_id=3, build="another"), 9)
    for target, encoder in ((path, first), (other, second)):
        target.write_bytes(encoder.header() + encoder.chunk(b"content" * 999) + encoder.end())

    assert read_trailer(path) == read_trailer(other)
    assert list(contents(path)) == list(contents(other))


@pytest.mark.long
def test_every_flipped_byte_of_a_small_file_is_detected(path):
    """Checksums cover every byte of the header, the chunks and the trailer."""
    whole = sample(7)
    assert refusal(path, whole) is None
    with path.open("r+b", buffering=0) as file:
        for at in range(len(whole)):
            os.pwrite(file.fileno(), bytes([whole[at] ^ 1 << (at % 8)]), at)
            assert refusal_now(path) is not None, f"byte {at} of {len(whole)}"
            os.pwrite(file.fileno(), whole[at : at + 1], at)
    assert refusal_now(path) is None


@pytest.mark.long
def test_every_truncation_and_every_extension_is_detected(path):
    whole = sample(7)
    path.write_bytes(whole)
    for length in reversed(range(len(whole))):
        os.truncate(path, length)
        assert isinstance(refusal_now(path), CorruptSnapshot), length
    for addition in (b"\0", whole, whole[HEADER_BLOCK_BYTES:]):
        assert isinstance(refusal(path, whole + addition), CorruptSnapshot)


@pytest.mark.long
def test_sampled_flips_in_a_large_body_are_detected(path):
    seed = random.SystemRandom().randrange(1 << 32)
    print("seed", seed)
    rng = random.Random(seed)
    whole = encoded(snapshot_of(7), [rng.randbytes(100_000) for _ in range(12)])
    for _ in range(150):
        broken = bytearray(whole)
        broken[rng.randrange(len(whole))] ^= 1 << rng.randrange(8)
        assert refusal(path, broken) is not None


def chunks_of(whole):
    """(start, end) of each chunk."""
    bounds, at = [], HEADER_BLOCK_BYTES
    while size := int.from_bytes(whole[at : at + 4], "little"):
        bounds.append((at, at + 12 + size))
        at += 12 + size
    return bounds


def test_swapped_chunks_are_detected_within_a_file_and_between_files(path):
    """This holds even for identical chunks, since each is tied to one file and one position."""
    twice = encoded(snapshot_of(7), [b"same" * 99, b"same" * 99, b"else"])
    (first, _), (second, second_end), _ = chunks_of(twice)
    swapped = twice[:first] + twice[second:second_end] + twice[first:second] + twice[second_end:]
    other = encoded(snapshot_of(8), [b"same" * 99, b"same" * 99, b"else"])
    grafted = other[:first] + twice[first:second] + other[second:]
    dropped = twice[:first] + twice[second:]

    for broken, offset in ((swapped, first), (grafted, first), (dropped, first)):
        damage = refusal(path, broken)
        assert isinstance(damage, CorruptSnapshot)
        assert damage.offset == offset
    assert isinstance(refusal(path, other[:second_end] + twice[second_end:]), CorruptSnapshot)


def with_checksum(block):
    """The header block with a correct checksum for its changed content."""
    block = bytearray(block)
    struct.pack_into("<I", block, 8, zlib.crc32(block[12:HEADER_BLOCK_BYTES]))
    return bytes(block)


def test_a_newer_version_is_refused_and_not_reported_as_damaged(path):
    whole = bytearray(sample(7))
    struct.pack_into("<I", whole, 12, snapshotfile.VERSION + 1)
    path.write_bytes(with_checksum(whole[:HEADER_BLOCK_BYTES]) + whole[HEADER_BLOCK_BYTES:])

    for read in (check, read_header, read_trailer):
        with pytest.raises(NewerFormat, match=r"a\.lfs has snapshot format 2 .*too old to read"):
            read(path)


def test_an_invalid_header_with_a_valid_checksum_is_refused(path):
    """The cases are lengths that exceed the block, and a build name that is not valid UTF-8."""
    good = sample(7)
    for at, value in ((72, 4096), (72, 1 << 31), (72 + 4 + 7, 4090), (72 + 4 + 7, 4020)):
        block = bytearray(good[:HEADER_BLOCK_BYTES])
        struct.pack_into("<I", block, at, value)
        assert isinstance(refusal(path, with_checksum(block)), CorruptSnapshot), (at, value)
    block = bytearray(good[:HEADER_BLOCK_BYTES])
    block[76] = 0xFF
    assert isinstance(refusal(path, with_checksum(block)), CorruptSnapshot)


def test_an_invalid_chunk_with_a_valid_checksum_is_refused(path):
    """The chunk is not zstd data, has the wrong length, decompresses to too much, or has trailing
    bytes."""
    header = snapshot_of(7)
    zstd = Encoder(header)._compressor
    frame = zstd.compress(b"x" * 1000, zstd.FLUSH_FRAME)
    bomb = zstd.compress(bytes(50_000_000), zstd.FLUSH_FRAME)
    for packed, size in (
        (b"none", 4),
        (frame, 999),
        (frame, 1001),
        (bomb, 9),
        (frame + b"!", 1000),
    ):
        chunk = snapshotfile._chunk(header.seed, 0, packed, size)
        damage = refusal(path, header.encode() + chunk)
        assert isinstance(damage, CorruptSnapshot)
        assert damage.offset == HEADER_BLOCK_BYTES
        assert "zstd" in damage.why or "length" in damage.why
    for lengths in ((1 << 30, 5), (5, 1 << 30), (5, 0)):
        damage = refusal(path, header.encode() + struct.pack("<III", *lengths, 0) + bytes(99))
        assert isinstance(damage, CorruptSnapshot)
        assert damage.why == "the chunk's length is invalid"


def test_a_file_that_is_not_a_snapshot_is_refused(path, tmp_path):
    for content in (b"", b"LFSNAPSH", b"\x7fELF" + bytes(9000), bytes(9000)):
        assert isinstance(refusal(path, content), CorruptSnapshot)
    with pytest.raises(OperatorError, match=r"Cannot read .*missing\.lfs at offset 0"):
        check(tmp_path / "missing.lfs")
    with pytest.raises(OperatorError, match="Cannot read"):
        check(tmp_path)


@frozen
class Owner:
    cluster_id: bytes
    replica_id: int


@pytest.mark.parametrize("other", [Owner(OWNER.cluster_id, 2), Owner(bytes(16), 1)])
def test_a_foreign_file_is_refused_and_can_be_resealed(path, tmp_path, other):
    path.write_bytes(sample(7))
    header = read_header(path)
    header.refuse_foreign(path, OWNER)
    with pytest.raises(ForeignSnapshot, match=r"a\.lfs \(offset 16\) belongs to replica 1 of"):
        header.refuse_foreign(path, other)

    mine = tmp_path / "b.lfs"
    mine.write_bytes(b"".join(resealed(path, other, origin=1)))

    check(mine).refuse_foreign(mine, other)
    assert list(contents(mine)) == list(contents(path))
    assert read_header(mine).origin == 1


def test_a_damaged_file_is_not_resealed(path):
    whole = sample(7)
    for at in (9, HEADER_BLOCK_BYTES + 30, len(whole) - 1):
        broken = bytearray(whole)
        broken[at] ^= 1
        path.write_bytes(broken)
        with pytest.raises(CorruptSnapshot):
            list(resealed(path, OWNER))


@pytest.mark.long
def test_random_bytes_cause_no_unexpected_exception(path):
    seed = random.SystemRandom().randrange(1 << 32)
    print("seed", seed)
    rng = random.Random(seed)
    whole = sample(7)
    for _ in range(300):
        broken = bytearray(whole)
        for _ in range(rng.randrange(1, 5)):
            at = rng.randrange(len(whole))
            broken[at : at + rng.randrange(40)] = rng.randbytes(rng.randrange(40))
        if rng.random() < 0.5:
            broken[:HEADER_BLOCK_BYTES] = with_checksum(broken[:HEADER_BLOCK_BYTES])
        path.write_bytes(broken)
        for read in (check, read_header, read_trailer, lambda path: list(resealed(path, OWNER))):
            try:
                read(path)
            except LeftfoldError:
                continue
    assert os.listdir(path.parent) == [path.name]
