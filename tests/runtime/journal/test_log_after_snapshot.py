"""The log and the snapshots together cover every entry: the journal deletes none too early, and
refuses a gap between them."""

import os
import shutil

import pytest
from samples.journal_samples import (
    OWNER,
    discard_before,
    entries,
    entry,
    heads,
    snapshot_of,
    time_of,
)

from leftfold.runtime.errors import CorruptJournal, LostJournal
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.segments import Disk
from leftfold.runtime.protocol import slots

SMALL = 16 * 1024


def open_journal(directory, covered=None, disk=None):
    return Journal.open(directory, OWNER, segment_bytes=SMALL, covered=covered, disk=disk)


def write(journal, *runs):
    for run in runs:
        journal.write(run)
        journal.sync()


def grow(journal, segments, term=1):
    """Write batches of ten until there are this many segments. Return the last index."""
    index = journal.log_index.last
    while journal.segments < segments:
        write(journal, entries(index + 1, index + 10, term, body_bytes=80))
        index += 10
    return index


@pytest.fixture
def directory(tmp_path):
    return tmp_path / "journal"


@pytest.fixture
def journal(directory):
    return open_journal(directory)


def test_no_segment_with_a_needed_entry_is_deleted(journal):
    last = grow(journal, 6)
    starts = [closed.header.first for closed in journal.closed.values()][1:]

    for index in (1, starts[0] - 1, starts[0], starts[2] - 1, last):
        discard_before(journal, index)
        assert journal.log_index.first <= index
        assert heads(journal.read(index, last, 1 << 30))[0] == (index, 1)
    assert journal.segments == 1
    journal.close()


def test_released_segments_that_were_not_deleted_are_used_after_a_restart(journal, directory):
    last = grow(journal, 5)
    released = journal.release_before(last)
    first = journal.log_index.first
    assert [path.name for path in released] == [f"0000000{at}.log" for at in range(1, 5)]
    assert all(path.exists() for path in released)
    journal.close()
    os.unlink(released[0])

    journal = open_journal(directory, snapshot_of(last))

    assert 1 < journal.log_index.first < first
    assert heads(journal.read(first, last, 1 << 30)) == [(at, 1) for at in range(first, last + 1)]
    journal.close()


def test_a_log_that_begins_too_late_is_refused_with_the_missing_range(journal, directory):
    last = grow(journal, 4)
    discard_before(journal, last)
    first = journal.log_index.first
    journal.close()
    before = {path.name: path.read_bytes() for path in directory.iterdir()}

    with pytest.raises(
        CorruptJournal, match=f"entries 1 to {first - 1} are missing"
    ) as no_snapshot:
        open_journal(directory)
    with pytest.raises(CorruptJournal, match=f"entries {first - 1} to {first - 1} ") as too_old:
        open_journal(directory, snapshot_of(first - 2))
    assert "there is no usable snapshot" in str(no_snapshot.value)
    assert f"the usable snapshot ends with entry {first - 2}" in str(too_old.value)
    assert {path.name: path.read_bytes() for path in directory.iterdir()} == before

    journal = open_journal(directory, snapshot_of(first - 1))
    assert (journal.recovered.first, journal.recovered.last) == (first, last)
    journal.close()


def test_entries_in_a_snapshot_count_as_committed(journal, directory):
    write(journal, slots.pack_hard_state(1, 1, 0) + entries(1, 9))
    journal.close()

    journal = open_journal(directory, snapshot_of(7))

    assert journal.recovered.commit == 7
    with pytest.raises(Exception, match="is committed"):
        journal.write(entries(7, 7, term=2))
    journal.abandon()


def test_the_log_may_end_at_the_snapshot(journal, directory):
    write(journal, entries(1, 9))
    journal.close()
    for _ in range(2):
        journal = open_journal(directory, snapshot_of(9))
        assert (journal.recovered.first, journal.recovered.last, journal.recovered.commit) == (
            *(1, 9),
            9,
        )
        journal.close()


def test_a_log_that_ends_before_the_replicas_own_snapshot_has_lost_entries(journal, directory):
    """Acknowledged entries after the snapshot may be lost too, so the replica must not continue
    from it."""
    write(journal, entries(1, 9))
    journal.close()
    before = {path.name: path.read_bytes() for path in directory.iterdir()}

    with pytest.raises(CorruptJournal, match=r"ends here with entry 9, .* snapshot of entry 10"):
        open_journal(directory, snapshot_of(10))

    assert {path.name: path.read_bytes() for path in directory.iterdir()} == before


def test_a_torn_batch_that_a_snapshot_proves_durable_is_corruption(journal, directory):
    """Without the snapshot, the batch might have been in flight when the power failed."""
    write(journal, entries(1, 3), entries(4, 6))
    journal.abandon()
    path = directory / "00000001.log"
    content = bytearray(path.read_bytes())
    content[content.rindex(b"LFrecord") + 70] ^= 1
    path.write_bytes(content)

    with pytest.raises(CorruptJournal) as caught:
        open_journal(directory, snapshot_of(5))
    assert caught.value.offset == content.rindex(b"LFrecord")
    assert path.read_bytes() == content
    assert open_journal(directory, snapshot_of(3)).recovered.last == 3


def test_a_snapshot_without_a_journal_is_refused(directory):
    with pytest.raises(LostJournal, match=r"no journal, but .* entry 9: .*term and vote are lost"):
        open_journal(directory, snapshot_of(9))
    assert list(directory.iterdir()) == []


def test_a_term_that_contradicts_the_replicas_own_snapshot_is_refused(journal, directory):
    write(journal, entries(1, 9, term=2))
    journal.close()

    with pytest.raises(CorruptJournal, match=r"entry 5 has term 2 in the log, and term 1 in the"):
        open_journal(directory, snapshot_of(5, 1))
    open_journal(directory, snapshot_of(5, 2)).close()


def test_the_log_of_a_restored_replica_begins_after_its_snapshot(directory):
    snapshot = snapshot_of(40, 3)
    journal = Journal.create(directory, OWNER, snapshot, segment_bytes=SMALL)
    write(journal, entries(41, 42, term=3))
    journal.close()

    journal = open_journal(directory, snapshot)

    recovered = journal.recovered
    assert (recovered.term, recovered.voted_for, recovered.commit) == (3, 0, 40)
    assert (recovered.first, recovered.last, recovered.last_term) == (41, 42, 3)
    assert heads(journal.read(41, 99, 1 << 20)) == [(41, 3), (42, 3)]
    journal.close()
    with pytest.raises(AssertionError, match="there is a log already"):
        Journal.create(directory, OWNER, snapshot)


# After a snapshot received from a peer


def assert_restarted(journal, index, term, hard_state):
    recovered = journal.recovered
    assert (recovered.first, recovered.last, recovered.last_term) == (index + 1, index, term)
    assert recovered.last_time_ns == time_of(index, term)
    assert (recovered.term, recovered.voted_for, recovered.commit) == (*hard_state, index)
    assert recovered.boundaries == ()
    assert len(list(journal.directory.glob("*.log"))) == journal.segments


@pytest.mark.parametrize("log_length", [3, 9, 30])
def test_a_shorter_or_conflicting_log_is_replaced_after_a_received_snapshot(
    journal, directory, log_length
):
    """Term and vote are kept. All entries that the snapshot replaces are deleted, including those
    that conflict with a later term."""
    write(journal, slots.pack_hard_state(2, 3, 1) + entries(1, log_length, term=1))
    grow(journal, 3)
    write(journal, slots.pack_truncate(log_length + 1))
    journal.close()
    received = snapshot_of(20, 4, origin=2)

    for _ in range(2):
        journal = open_journal(directory, received)
        assert_restarted(journal, 20, 4, (2, 3))
        journal.close()
    journal = open_journal(directory, received)
    write(journal, entries(21, 25, term=4))
    journal.abandon()
    journal = open_journal(directory, received)
    assert heads(journal.read(21, 99, 1 << 20)) == [(at, 4) for at in range(21, 26)]
    journal.close()


def test_a_log_that_continues_a_received_snapshot_is_kept(journal, directory):
    write(journal, entries(1, 30, term=1))
    journal.close()

    journal = open_journal(directory, snapshot_of(20, 1, origin=2))

    assert (journal.recovered.first, journal.recovered.last) == (1, 30)
    journal.close()


def test_the_log_of_a_running_journal_is_replaced(journal, directory):
    write(journal, slots.pack_hard_state(2, 3, 1) + entries(1, 9, term=1))
    journal.read(1, 9, 1 << 20)
    received = snapshot_of(20, 4, origin=2)

    journal.restart_after(received)
    assert_restarted(journal, 20, 4, (2, 3))
    write(journal, entry(21, 4))
    assert heads(journal.read(21, 21, 1000)) == [(21, 4)]
    journal.close()
    assert open_journal(directory, received).recovered.last == 21


@pytest.mark.long
def test_a_crash_while_the_log_is_replaced_leaves_the_old_or_the_new_one(
    journal, directory, tmp_path
):
    """It never leaves a mixture of the two."""
    write(journal, slots.pack_hard_state(2, 3, 1) + entries(1, 3, term=1))
    grow(journal, 4)
    journal.close()
    received = snapshot_of(journal.log_index.last + 5, 4, origin=2)
    copy = tmp_path / "copy"
    shutil.copytree(directory, copy)
    cut, done = 0, False

    class Crash(BaseException):
        pass

    while not done:
        shutil.rmtree(directory)
        shutil.copytree(copy, directory)
        left = [cut]

        def counted(call, left=left):
            def through(*arguments):
                if not left[0]:
                    raise Crash
                left[0] -= 1
                return call(*arguments)

            return through

        plain = Disk()
        disk = Disk(
            *map(counted, (plain.write, plain.sync, plain.sync_all, plain.allocate)),
            unlink=counted(plain.unlink),
            rename_file=counted(plain.rename_file),
        )
        try:
            open_journal(directory, received, disk).close()
            done = True
        except Crash:
            pass
        journal = open_journal(directory, received)
        assert_restarted(journal, received.index, 4, (2, 3))
        write(journal, entry(received.index + 1, 4))
        journal.close()
        assert open_journal(directory, received).recovered.last == received.index + 1
        cut += 1
    assert cut > 8


def test_a_replaced_log_is_not_used_with_an_older_snapshot(journal, directory):
    """The entries between the two snapshots no longer exist."""
    write(journal, entries(1, 9, term=1))
    journal.restart_after(snapshot_of(20, 4, origin=2))
    journal.close()

    with pytest.raises(CorruptJournal, match="entries 6 to 20 are missing"):
        open_journal(directory, snapshot_of(5))
