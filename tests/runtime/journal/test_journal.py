"""The journal returns every synced entry after a restart, and refuses to start if one is missing or
damaged."""

import errno
import os
import shutil
import subprocess
import sys

import pytest
from attrs import evolve
from paths import SUPPORT
from samples.journal_samples import (
    OWNER,
    SMALL,
    FailingDisk,
    discard_before,
    entries,
    entry,
    heads,
    recovered_entries,
    snapshot_of,
    time_of,
    write,
)

from leftfold.runtime.errors import (
    DISK_FULL,
    EXIT_JOURNAL_FAILED,
    FSYNC_FAILED,
    CorruptJournal,
    ForeignJournal,
    JournalFailed,
    OperatorError,
)
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.records import BLOCK_BYTES, RECORD_HEADER_BYTES
from leftfold.runtime.journal.segments import SHORT_LOG_FILLED_BYTES, Disk
from leftfold.runtime.protocol import slots


def reopen(journal, *, clean=True):
    """Reopen the journal after a clean close or a simulated kill."""
    if clean:
        journal.close()
    else:
        journal.abandon()
    return Journal.open(journal.directory, OWNER, segment_bytes=journal.segment_bytes)


@pytest.fixture
def journal(tmp_path):
    opened = Journal.open(tmp_path / "journal", OWNER, segment_bytes=SMALL)
    yield opened
    for file in (opened.reader._file,):
        assert file < 0 or os.fstat(file)


def test_an_empty_journal_recovers_nothing(journal):
    for _ in range(2):
        assert journal.recovered == slots.Recovered(0, 0, 0, 1, 0, 0, 0, (), ())
        assert journal.read(1, 9, 100) == b""
        journal = reopen(journal)


@pytest.mark.parametrize("has_spare", [False, True])
def test_no_file_is_added_to_a_copy_that_replaces_the_directory(journal, tmp_path, has_spare):
    write(journal, slots.pack_hard_state(1, 1, 0))
    while has_spare and journal.prepare():
        pass
    shutil.copytree(journal.directory.rename(tmp_path / "moved"), journal.directory)
    names = sorted(journal.directory.iterdir())

    while journal.prepare():
        pass
    with pytest.raises(JournalFailed, match="removed, moved or replaced"):
        journal.start_segment()
    with pytest.raises(JournalFailed, match="removed, moved or replaced"):
        for index in range(1, SMALL):
            write(journal, entries(index, index, term=1))
    journal.spare.drop()

    assert sorted(journal.directory.iterdir()) == names
    journal.abandon()


@pytest.mark.parametrize("clean", [True, False])
def test_synced_entries_are_recovered(journal, clean):
    write(
        journal,
        slots.pack_hard_state(2, 1, 0) + entries(1, 3, term=1),
        entries(4, 6, term=2) + slots.pack_hard_state(2, 1, 5),
    )

    journal = reopen(journal, clean=clean)

    assert journal.recovered == slots.Recovered(
        2, 1, 5, 1, 6, time_of(6, 2), 2, ((1, 1), (4, 2)), ()
    )
    assert recovered_entries(journal) == entries(1, 3, term=1) + entries(4, 6, term=2)
    journal.close()


def test_the_log_keeps_its_segment_after_a_clean_stop_and_starts_a_new_one_after_a_kill(journal):
    write(journal, entries(1, 3))
    journal = reopen(journal)
    after_close = journal.segments
    write(journal, entries(4, 6))
    journal = reopen(journal, clean=False)
    after_kill = journal.segments
    journal = reopen(journal, clean=False)

    assert (after_close, after_kill, journal.segments) == (1, 2, 2)
    assert heads(recovered_entries(journal)) == [(index, 1) for index in range(1, 7)]
    journal.close()


def test_files_are_fully_preallocated_only_once_the_log_has_grown(tmp_path):
    size = 2 * SHORT_LOG_FILLED_BYTES
    journal = Journal.open(tmp_path / "journal", OWNER, segment_bytes=size)
    for first, last, filled in ((1, 3, (size // 2, 0)), (4, 2_000, (size, size))):
        write(journal, entries(first, last))
        assert not journal.is_prepared
        while journal.prepare():
            pass
        assert journal.is_prepared and (journal.current.filled, journal.spare.filled) == filled
        assert journal.spare.path.stat().st_size == size
    journal.close()


def test_an_idle_journal_that_is_killed_needs_no_new_segment(journal):
    write(journal, entries(1, 3))
    while journal.prepare():
        pass

    journal = reopen(journal, clean=False)

    assert journal.segments == 1
    assert heads(recovered_entries(journal)) == [(1, 1), (2, 1), (3, 1)]
    journal.close()


def test_a_possibly_unsynced_batch_is_rewritten_at_startup(journal):
    """A batch that may be only in the page cache goes to a new segment and is synced there; the old
    segment ends before it."""
    write(journal, entries(1, 3), entries(4, 6))
    journal.abandon()
    recorder = FailingDisk("none", 0, 0)
    first, second = (journal.directory / f"0000000{number}.log" for number in (1, 2))

    journal = Journal.open(journal.directory, OWNER, segment_bytes=SMALL, disk=recorder.disk())

    assert first.stat().st_size == BLOCK_BYTES + 2 * RECORD_HEADER_BYTES + 32 + len(entries(1, 3))
    assert entries(4, 6) in second.read_bytes()
    assert recorder.calls[:6] == [
        *("sync_all", "allocate", "write", "sync", "rename_file", "sync_all")
    ]
    journal.close()


def test_a_failed_rewrite_of_the_unmarked_batch_leaves_the_old_segment_intact(journal):
    write(journal, entries(1, 3), entries(4, 6))
    journal.abandon()
    failing = FailingDisk("sync", errno.EIO, 1)

    with pytest.raises(JournalFailed):
        Journal.open(journal.directory, OWNER, segment_bytes=SMALL, disk=failing.disk())

    journal = Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
    assert heads(recovered_entries(journal)) == [(index, 1) for index in range(1, 7)]
    journal.close()


def test_an_entry_at_or_below_the_last_index_overwrites(journal):
    write(journal, entries(1, 9, term=1), entries(6, 7, term=2), entries(8, 8, term=3))

    for _ in range(2):
        assert journal.recovered.boundaries == ((1, 1), (6, 2), (8, 3))
        assert heads(recovered_entries(journal)) == [(i, 1) for i in range(1, 6)] + [
            (6, 2),
            (7, 2),
            (8, 3),
        ]
        journal = reopen(journal)
    journal.close()


def test_an_overwrite_within_one_batch_takes_effect(journal):
    write(journal, entries(1, 9, 1) + slots.pack_truncate(4) + entries(4, 5, 2) + entries(2, 3, 3))

    for _ in range(2):
        assert heads(recovered_entries(journal)) == [(1, 1), (2, 3), (3, 3)]
        assert heads(journal.read(2, 2, 1000)) == [(2, 3)]
        journal = reopen(journal, clean=False)
    journal.close()


def test_a_truncation_resets_the_last_log_time_to_that_of_the_new_last_entry(journal):
    write(journal, entries(1, 9, term=1), slots.pack_truncate(5))

    for _ in range(2):
        assert (journal.recovered.last, journal.recovered.last_time_ns) == (4, time_of(4, 1))
        journal = reopen(journal)
    write(journal, slots.pack_truncate(1))
    assert (journal.recovered.last, journal.recovered.last_term) == (0, 0)
    write(journal, entries(1, 1, term=4))
    assert journal.recovered.boundaries == ((1, 4),)
    journal.close()


def test_a_segment_can_be_ended_after_a_truncation_to_before_its_start(journal):
    write(journal, entries(1, 9, term=1))
    journal.start_segment()
    write(journal, slots.pack_truncate(5), entries(5, 6, term=2))
    last = journal.log_index.last
    assert journal.first_in_current == 5

    journal.start_segment()

    assert journal.first_in_current == last + 1 == 7
    journal = reopen(journal)
    assert (journal.recovered.last, journal.recovered.boundaries) == (6, ((1, 1), (5, 2)))
    journal.close()


def test_skipped_commands_are_remembered_as_long_as_their_entry_is_kept(journal):
    skip = entry(2, 1, slots.pack_skip_body(77, 5), kind=3)
    second_skip = entry(3, 1, slots.pack_skip_body(78, 0), kind=3)
    write(journal, entry(1) + skip + second_skip)
    journal = reopen(journal)
    before = journal.recovered.skips
    write(journal, slots.pack_truncate(3))
    journal = reopen(journal)

    assert before == ((77, 5), (78, 0))
    assert journal.recovered.skips == ((77, 5),)
    journal.close()


def test_invalid_runs_fail_an_assertion(journal):
    write(journal, entries(1, 5, term=2) + slots.pack_hard_state(2, 0, 3))
    for run in (
        entries(7, 7, term=2),
        entries(3, 3, term=3),
        slots.pack_truncate(3),
        entries(6, 6, term=1),
        slots.pack_hard_state(2, 0, 6),
        slots.pack_drain(),
    ):
        with pytest.raises(Exception, match=r"follows|committed|exceeds|which no journal"):
            journal.write(run)
        journal = reopen(journal, clean=False)
    assert heads(recovered_entries(journal)) == [(index, 2) for index in range(1, 6)]
    journal.close()


def test_a_log_of_many_segments_can_be_read_from_any_index(journal):
    expected = []
    index = 1
    while journal.segments < 6:
        count = 1 + index % 7
        write(journal, entries(index, index + count - 1, body_bytes=index % 90))
        expected += [(at, 1) for at in range(index, index + count)]
        index += count
    for clean in (True, False):
        assert heads(recovered_entries(journal)) == expected
        for first in range(1, index, 37):
            for bytes_max in (0, 300, 5000):
                run = journal.read(first, index, bytes_max)
                assert heads(run) == expected[first - 1 :][: len(heads(run))]
                assert len(run) <= bytes_max or len(heads(run)) == 1
        assert heads(journal.read(3, 5, 1 << 20)) == expected[2:5]
        journal = reopen(journal, clean=clean)
    assert not list(journal.directory.glob("*.tmp"))
    journal.close()


@pytest.mark.campaign
def test_sequential_reads_do_not_search_from_the_start(journal, monkeypatch):
    """A replay in small reads visits each record once or twice, not once for every later entry."""
    big = Journal.open(journal.directory.parent / "big", OWNER, segment_bytes=1 << 22)
    for index in range(1, 2001):
        write(big, entry(index))
    walked = []
    record = type(big.reader)._record
    monkeypatch.setattr(
        type(big.reader),
        "_record",
        lambda reader, *position: walked.append(position) or record(reader, *position),
    )

    read = []
    while len(read) < 2000:
        read += heads(big.read(len(read) + 1, 2000, 400))

    assert read == [(index, 1) for index in range(1, 2001)]
    assert len(walked) <= 2 * 2000
    big.close()


def test_a_sequential_read_after_an_overwrite_finds_the_new_entries(journal):
    """A cached read position becomes invalid when the log is truncated before it."""
    write(journal, *[entry(index, 1) for index in range(1, 13)])
    read = heads(journal.read(1, 9, 1 << 20))
    write(journal, entries(8, 12, term=2))

    assert read[-1] == (9, 1)
    assert heads(journal.read(10, 12, 1 << 20)) == [(10, 2), (11, 2), (12, 2)]
    journal.close()


def test_the_index_in_memory_stays_small(journal):
    """It has one position per 256 KiB, and one for each segment."""
    big = Journal.open(journal.directory.parent / "big", OWNER, segment_bytes=1 << 22)
    for first in range(1, 8001, 100):
        write(big, entries(first, first + 99, body_bytes=1000))

    assert len(big.log_index.place_indexes) <= 8000 * 1048 // (256 * 1024) + big.segments
    assert heads(big.read(7777, 7778, 4096)) == [(7777, 1), (7778, 1)]
    big.close()


def last_record(path):
    """Return a segment's content, and the start and end offsets of its last record."""
    content = bytearray(path.read_bytes())
    offset = content.rindex(b"LFrecord")
    size = int.from_bytes(content[offset + 16 : offset + 20], "little")
    return content, offset, offset + RECORD_HEADER_BYTES + size


@pytest.mark.long
def test_a_torn_last_batch_is_removed_and_the_log_continues(journal):
    """The last batch is cut at every 7th byte. The log then continues, and the next start finds no
    trace of the torn batch."""
    write(journal, entries(1, 3), entries(4, 9))
    journal.abandon()
    path = journal.directory / "00000001.log"
    content, offset, end = last_record(path)
    for cut in range(offset + 1, end, 7):
        shutil.rmtree(journal.directory)
        journal.directory.mkdir()
        path.write_bytes(content[:cut] + bytes(len(content) - cut))
        journal = Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
        torn = journal.torn
        write(journal, entries(4, 5, term=2))
        journal = reopen(journal)

        assert torn is not None
        assert str(offset) in torn
        assert heads(recovered_entries(journal)) == [(1, 1), (2, 1), (3, 1), (4, 2), (5, 2)]
        journal.close()


def test_a_damaged_last_batch_is_removed_unless_it_was_marked_as_synced(journal):
    write(journal, entries(1, 3), entries(4, 6))
    journal.abandon()
    path = journal.directory / "00000001.log"
    content, offset, _ = last_record(path)
    unmarked = bytes(content)
    content[offset + 99] ^= 4
    path.write_bytes(content)
    journal = Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
    assert journal.recovered.last == 3
    journal.abandon()

    (journal.directory / "00000002.log").unlink()
    path.write_bytes(unmarked)
    marked = Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
    marked.close()
    path = journal.directory / "00000002.log"
    content = bytearray(path.read_bytes())
    content[BLOCK_BYTES + 99] ^= 4
    path.write_bytes(content)
    with pytest.raises(CorruptJournal) as caught:
        Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
    assert (caught.value.file, caught.value.offset) == (path, BLOCK_BYTES)
    assert path.read_bytes() == content, "nothing was changed"


def many_segments(journal):
    index = 1
    while journal.segments < 5:
        write(journal, entries(index, index + 9, body_bytes=80))
        index += 10
    journal.close()
    return sorted(journal.directory.glob("*.log"))


def test_a_missing_segment_is_reported_as_corruption(journal):
    paths = many_segments(journal)
    for missing in paths:
        kept = missing.read_bytes()
        missing.unlink()
        with pytest.raises(CorruptJournal, match="missing") as caught:
            Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
        assert caught.value.file == missing
        missing.write_bytes(kept)
    Journal.open(journal.directory, OWNER, segment_bytes=SMALL).close()


def test_a_missing_last_segment_is_refused_even_with_peers_because_it_held_the_vote(journal):
    many_segments(journal)[-1].unlink()
    with pytest.raises(CorruptJournal, match="the newest term and vote"):
        Journal.open(journal.directory, OWNER, segment_bytes=SMALL, has_peers=lambda members: True)


def test_a_segment_replaced_by_a_stale_copy_is_corruption(journal):
    """The wrong copy was restored: it is shorter than the next segment records, or it belongs to
    another log."""
    paths = many_segments(journal)
    other = Journal.open(journal.directory.parent / "other", OWNER, segment_bytes=SMALL)
    write(other, entries(1, 2, term=5))
    original = paths[0].read_bytes()
    other.close()
    for content in (original[:-100], (other.directory / "00000001.log").read_bytes()):
        paths[0].write_bytes(content)
        with pytest.raises(CorruptJournal):
            Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
    paths[0].write_bytes(original)
    Journal.open(journal.directory, OWNER, segment_bytes=SMALL).close()


def test_damage_at_runtime_is_detected_when_the_entry_is_read(journal):
    write(journal, entries(1, 3), entries(4, 6))
    path = journal.directory / "00000001.log"
    content, offset, _ = last_record(path)
    content[offset + 99] ^= 1
    path.write_bytes(content)

    assert heads(journal.read(1, 3, 1 << 20)) == [(1, 1), (2, 1), (3, 1)]
    with pytest.raises(CorruptJournal) as caught:
        Journal.open(journal.directory.parent / "x", OWNER)  # Other journals are unaffected.
        journal.reader.close()
        journal.read(4, 6, 1 << 20)
    assert (caught.value.file, caught.value.offset) == (path, offset)
    journal.abandon()


def test_the_journal_of_another_replica_is_refused(journal):
    journal.close()

    with pytest.raises(ForeignJournal):
        Journal.open(journal.directory, evolve(OWNER, replica_id=2), segment_bytes=SMALL)


def test_a_file_instead_of_the_journals_directory_is_reported(tmp_path):
    (tmp_path / "journal").write_bytes(b"")

    with pytest.raises(OperatorError, match="Cannot use the journal in"):
        Journal.open(tmp_path / "journal", OWNER)


def test_old_segments_can_be_deleted_without_losing_term_vote_or_commit(journal):
    """Term, vote and commit index are at the head of each segment."""
    write(journal, slots.pack_hard_state(3, 2, 0) + entries(1, 5, term=1))
    index = 6
    while journal.segments < 5:
        write(journal, entries(index, index + 9, term=3, body_bytes=80))
        index += 10
    removed = discard_before(journal, index - 5)
    before = journal.recovered
    journal.abandon()
    with pytest.raises(CorruptJournal, match="missing"):
        Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
    journal = Journal.open(
        journal.directory, OWNER, segment_bytes=SMALL, covered=snapshot_of(index - 6, 3)
    )

    assert removed >= 3
    assert 1 < before.first <= index - 5
    assert evolve(before, commit=index - 6) == journal.recovered, (
        "entries in a snapshot are committed"
    )
    assert (before.term, before.voted_for, before.last_term) == (3, 2, 3)
    assert before.boundaries == ((before.first, 3),)
    assert heads(recovered_entries(journal)) == [(at, 3) for at in range(before.first, index)]
    journal.close()


# Disk errors


def test_after_a_failed_sync_the_journal_writes_nothing_more(journal):
    write(journal, entries(1, 3))
    journal.disk = journal.current.disk = FailingDisk("sync", errno.EIO, 1).disk()
    journal.write(entries(4, 6))

    with pytest.raises(JournalFailed, match="without trying again") as caught:
        journal.sync()
    assert caught.value.tag == FSYNC_FAILED
    journal.abandon()

    journal = Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
    assert journal.segments == 2, "the batch whose sync failed is rewritten"
    assert heads(recovered_entries(journal)) == [(index, 1) for index in range(1, 7)]
    journal.close()


def test_a_full_disk_at_a_new_segment_is_reported_with_path_and_remedy(journal):
    write(journal, entries(1, 3))
    journal.spare.disk = FailingDisk("allocate", errno.ENOSPC, 1).disk()

    with pytest.raises(JournalFailed, match=r"disk is full.*spare\.tmp.*Free space") as caught:
        for first in range(4, 10_000, 10):
            write(journal, entries(first, first + 9))
    last = journal.current.header.first
    assert caught.value.tag == DISK_FULL
    journal.abandon()

    journal = Journal.open(journal.directory, OWNER, segment_bytes=SMALL)
    assert journal.recovered.last > last
    assert heads(recovered_entries(journal)) == [
        (at, 1) for at in range(1, journal.recovered.last + 1)
    ]
    journal.close()


FILL = """
import os, resource, sys
from pathlib import Path
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.errors import JournalFailed
sys.path.insert(0, sys.argv[2])
from samples.journal_samples import OWNER, entries
if sys.argv[3] == "limit":
    resource.setrlimit(resource.RLIMIT_FSIZE, (900_000, 900_000))
first = 1
try:
    journal = Journal.open(Path(sys.argv[1], "journal"), OWNER, segment_bytes=512 * 1024)
    if sys.argv[3] == "limit":
        journal.spare.size = journal.segment_bytes = 1024 * 1024
    while True:
        journal.write(entries(first, first + 9, body_bytes=4000))
        journal.sync()
        first += 10
        journal.keep_ahead()
except JournalFailed as failure:
    journal.abandon()
    print(first - 1, failure.tag, failure.sentence)
if sys.argv[3] == "tmpfs":
    for path in sorted(Path(sys.argv[1]).rglob("*.tmp")):
        path.unlink()
    reopened = Journal.open(Path(sys.argv[1], "journal"), OWNER, segment_bytes=16 * 1024)
    print(reopened.recovered.last, len(reopened.read(1, 10**9, 10**9)))
"""


def fill(directory, mode, *before):
    command = [sys.executable, "-c", FILL, str(directory), str(SUPPORT), mode]
    result = subprocess.run(
        [*before, *command], capture_output=True, text=True, timeout=120, check=False
    )
    assert result.returncode == 0, result.stderr
    return result.stdout.splitlines()


@pytest.mark.campaign
def test_a_file_size_limit_is_reported_as_a_full_disk(tmp_path):
    """RLIMIT_FSIZE makes the kernel refuse the write."""
    failure = fill(tmp_path, "limit")[0]
    acknowledged, tag = map(int, failure.split()[:2])

    journal = Journal.open(tmp_path / "journal", OWNER, segment_bytes=512 * 1024)

    assert tag == DISK_FULL
    assert "Free space" in failure
    assert journal.recovered.last >= acknowledged > 0
    journal.close()


@pytest.mark.campaign
def test_a_full_file_system_loses_no_acknowledged_entry(tmp_path):
    """The test fills a 2 MiB tmpfs in its own mount namespace."""
    inside = ["unshare", "-rm", "sh", "-c"]
    mount = f"mount -t tmpfs -o size=2m none {tmp_path}"
    if subprocess.run([*inside, mount], capture_output=True, check=False).returncode:
        pytest.skip("no mount namespaces here")

    failure, recovered = fill(tmp_path, "tmpfs", *inside, f'{mount} && exec "$0" "$@"')
    acknowledged, tag = map(int, failure.split()[:2])
    last, read_bytes = map(int, recovered.split())

    assert tag == DISK_FULL
    assert last >= acknowledged > 0
    assert read_bytes == len(entries(1, 1, body_bytes=4000)) * last


INJECTED = """
import sys
from pathlib import Path
sys.path.insert(0, sys.argv[2])
from samples.journal_samples import OWNER, entries
from harnesses.journal_rings import JournalRings
from leftfold.runtime.protocol import slots
from leftfold.runtime.errors import EXIT_JOURNAL_FAILED, JournalFailed
from leftfold.runtime.journal.journal import Journal
rings = JournalRings(Journal.open(Path(sys.argv[1]), OWNER, segment_bytes=1 << 20))
rings.recovered()
for index in range(1, 1000):
    rings.persist.write(entries(index, index))
    try:
        rings.process.work()
    except JournalFailed:
        ((kind, tag, slot),) = rings.take(rings.persisted)
        assert kind == slots.FAILED
        print("failed", tag, slot[8:].decode())
        sys.exit(EXIT_JOURNAL_FAILED)
    ((kind, _, slot),) = rings.take(rings.persisted)
    print("durable", slots.unpack_persisted(memoryview(slot))[1], flush=True)
"""


@pytest.mark.long
def test_no_reported_entry_is_lost_when_the_kernel_refuses_a_sync(tmp_path):
    """strace fails the 20th fdatasync of a real process with EIO. After a restart, the journal has
    every entry that was reported durable."""
    if shutil.which("strace") is None:
        pytest.skip("strace is not installed")
    trace = ["strace", "-f", "-o", os.devnull, "-e", "trace=fdatasync"]
    if subprocess.run([*trace, "true"], capture_output=True, check=False).returncode:
        pytest.skip("strace is not permitted here")
    command = [sys.executable, "-c", INJECTED, str(tmp_path / "j"), str(SUPPORT)]
    inject = ["-e", "inject=fdatasync:error=EIO:when=20"]

    result = subprocess.run(
        [*trace, *inject, *command], capture_output=True, text=True, timeout=120, check=False
    )

    assert result.returncode == EXIT_JOURNAL_FAILED, result.stderr
    *durable_lines, failed = result.stdout.splitlines()
    assert failed.startswith(f"failed {FSYNC_FAILED} Cannot sync ")
    last = int(durable_lines[-1].split()[1])
    journal = Journal.open(tmp_path / "j", OWNER, segment_bytes=1 << 20)
    assert last >= 1
    assert journal.recovered.last in (last, last + 1)
    assert heads(recovered_entries(journal)) == [
        (at, 1) for at in range(1, journal.recovered.last + 1)
    ]
    journal.close()


@pytest.mark.parametrize(("body_bytes", "fills"), [(3_000, range(4, 9)), (200_000, range(1))])
def test_few_batches_wait_for_zero_filling_under_load(tmp_path, body_bytes, fills):
    """This holds even when zero-filling lags far behind, as after a burst."""
    journal = Journal.open(tmp_path, OWNER, disk=Disk(sync=lambda file: None))
    journal.write(entries(1, 100, body_bytes=50_000))
    count = 0
    for index in range(101, 201):
        journal.sync()
        count += journal.keep_ahead()
        journal.write(entries(index, index, body_bytes=body_bytes))
    journal.close()
    assert count in fills
