"""One C call writes a common-case batch, with the same bytes as Python would write. The batch is
reported only once it is durable."""

import os
import random
import zlib
from types import SimpleNamespace

import pytest
from harnesses.journal_rings import JournalRings
from processes.replica import wait_until
from samples.journal_samples import OWNER, entries, entry, heads

from leftfold.runtime._native import ffi, lib
from leftfold.runtime.errors import DISK_FULL, FSYNC_FAILED, JournalFailed
from leftfold.runtime.journal import vote_copy
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.records import BLOCK_BYTES, Scan, encode_record_header
from leftfold.runtime.protocol import slots

SEGMENT_BYTES = 256 * 1024


@pytest.fixture
def journal(tmp_path):
    opened = Journal.open(tmp_path / "journal", OWNER, segment_bytes=SEGMENT_BYTES)
    yield opened
    opened.abandon()


@pytest.fixture
def rings(journal):
    """A journal process with one entry in its log, since the first batch never takes the fast
    path."""
    harness = JournalRings(journal)
    harness.recovered()
    harness.persist.write(entries(1, 1))
    harness.work()
    harness.take(harness.persisted)
    yield harness
    harness.end()


def record_python_writes(journal, monkeypatch):
    """Return a list that collects the batches that Python writes from now on."""
    batches = []
    original = Journal.write

    def write(self, *run):
        batches.append(b"".join(bytes(part) for part in run))
        original(self, *run)

    monkeypatch.setattr(Journal, "write", write)
    return batches


def test_the_checksum_matches_zlib():
    seed = random.randrange(1 << 32)
    print("seed", seed)
    rng = random.Random(seed)
    for size in (*range(300), 1000, 4097, 131_072):
        content, start = rng.randbytes(size), rng.randrange(1 << 32)
        assert lib.crc32_of(start, ffi.from_buffer(content), size) == zlib.crc32(content, start)


def test_a_new_vote_is_written_twice(rings, journal, monkeypatch):
    by_python = record_python_writes(journal, monkeypatch)
    rings.process.repeats_votes = True
    rings.persist.write(vote := slots.pack_hard_state(2, 3, 1))
    assert rings.process.work()
    assert by_python == [vote] and vote_copy.read(journal.directory).vote == (2, 3)


def test_c_writes_the_same_record_as_python(rings, journal, monkeypatch):
    by_python = record_python_writes(journal, monkeypatch)
    vote = journal.log_index.term, journal.log_index.voted_for
    at, taken = journal.current.offset, 0
    for index in range(2, 60):
        run = entries(index, index, body_bytes=index) + slots.pack_hard_state(*vote, index - 1)
        rings.persist.write(run)
        assert rings.process.work()
        ((kind, _, slot),) = rings.take(rings.persisted)
        taken += len(run)
        persisted = slots.unpack_persisted(memoryview(slot))
        assert (kind, *persisted) == (slots.PERSISTED, 1, index, len(entries(1, 1)) + taken)
        record = journal.current.path.read_bytes()[at : at + 56 + len(run)]
        header = encode_record_header(journal.current.seed, at, [run], index, index, 1, at)
        assert record == header + run
        at += len(record)
        assert journal.current.offset == at

    assert by_python == []
    log = journal.log_index
    assert (log.term, log.voted_for, log.commit, log.last) == (*vote, 58, 59)
    journal.close()
    reopened = Journal.open(journal.directory, OWNER, segment_bytes=SEGMENT_BYTES)
    assert heads(reopened.read(1, 59, 1 << 20)) == [(index, 1) for index in range(1, 60)]
    assert reopened.log_index.commit == 58
    reopened.abandon()


def test_the_process_sleeps_after_a_batch_but_not_while_files_are_prepared(rings):
    rings.persist.write(entries(2, 2))
    assert rings.process.work()
    assert not rings.process.more
    wait_until(rings.process.work, "the idle process preallocates a file")
    assert rings.process.more


def test_a_short_pause_gets_a_mark_and_only_a_long_one_gets_files_prepared(
    rings, journal, monkeypatch
):
    """A client that pauses for a few milliseconds would find the disk busy each time."""
    process, calls = rings.process, []
    monkeypatch.setattr(Journal, "prepare", lambda _: calls.append("prepare") or False)
    for pause_ns, is_marked, is_prepared in (
        (1_000_000, False, False),
        (50_000_000, True, False),
        (100_000_000, True, True),
    ):
        now_ns = process._wrote_ns + pause_ns
        process.clock = SimpleNamespace(monotonic_ns=lambda now_ns=now_ns: now_ns)
        while process.work():
            rings.take(rings.persisted)
        assert (journal.is_marked, bool(calls)) == (is_marked, is_prepared)


@pytest.mark.parametrize(
    "run",
    [
        entry(2, term=2),
        entry(1, body=b"another"),
        entry(2, kind=4, body=b"members"),
        slots.pack_truncate(2) + bytes(-len(slots.pack_truncate(2)) % 8),
        entries(2, 2) + slots.pack_read(1, 1, 1 << 20),
        entries(2, 3, body_bytes=2000),
    ],
    ids=["term", "overwrites", "members", "truncates", "request", "long"],
)
def test_unusual_runs_are_written_by_python(rings, journal, monkeypatch, run):
    by_python = record_python_writes(journal, monkeypatch)
    rings.process._batch_writer._batch.bytes_max = 4000
    rings.persist.write(run)
    rings.process.work()

    assert len(by_python) == 1
    ((kind, _, slot),) = rings.take(rings.persisted)
    assert kind == slots.PERSISTED
    assert slots.unpack_persisted(memoryview(slot))[2] == len(entries(1, 1)) + len(run)


def test_a_commit_index_beyond_the_log_fails_an_assertion(rings):
    rings.persist.write(slots.pack_hard_state(0, 0, 9))
    with pytest.raises(Exception, match="commit 9 exceeds the last index 1"):  # I6
        rings.process.work()


def test_every_entry_is_readable_when_c_and_python_alternate(rings, journal):
    """This holds across segment rollovers and across log index entries."""
    index = 1
    while len(journal.closed) < 2:
        for _ in range(50):
            index += 1
            assert rings.persist.write(entries(index, index, body_bytes=3000))
            rings.work()
            rings.take(rings.persisted)
    for begin in range(1, index + 1, 7):
        assert heads(journal.read(begin, begin, 1 << 20)) == [(begin, 1)]
    for closed in journal.closed.values():
        content = closed.extent.path.read_bytes()
        assert list(Scan(memoryview(content), closed.extent.seed, len(content)))
        assert len(content) > BLOCK_BYTES


@pytest.mark.parametrize(
    ("device", "tag", "message"),
    [("/dev/full", DISK_FULL, "The disk is full"), ("/dev/null", FSYNC_FAILED, "Cannot sync")],
)
def test_a_batch_that_fails_to_reach_the_disk_is_not_reported(rings, journal, device, tag, message):
    original_file, journal.current.file = journal.current.file, os.open(device, os.O_RDWR)
    rings.persist.write(entries(2, 2))
    try:
        with pytest.raises(JournalFailed):
            rings.process.work()
    finally:
        os.close(journal.current.file)
        journal.current.file = original_file

    ((kind, actual_tag, slot),) = rings.take(rings.persisted)
    assert (kind, actual_tag) == (slots.FAILED, tag)
    assert slot[8:].decode().startswith(message)
    assert journal.log_index.last == 1


def test_a_batch_is_reported_later_and_once_if_the_ring_is_full(rings, journal):
    while rings.process.persisted.write(slots.pack_disk_space(slots.DISK_FREE)):
        pass
    rings.persist.write(entries(2, 2))
    rings.work()
    rings.persist.write(entries(3, 3))
    rings.work()
    assert journal.log_index.last == 3

    rings.take(rings.persisted)
    rings.work()
    ((kind, _, slot),) = rings.take(rings.persisted)
    assert kind == slots.PERSISTED
    assert slots.unpack_persisted(memoryview(slot)) == (1, 3, len(entries(1, 3)))
