"""Whichever sector or block goes bad, a member refuses to start, or knows its vote and how far its log
may have reached."""

import errno
import os
import random
import shutil
from collections import Counter

import pytest
from attrs import evolve
from samples.journal_samples import OWNER, entries
from simulated_cluster.bad_blocks import KINDS, SIZES, BadBlock, preadv

from leftfold.raft.doubt import ANY_INDEX, LogEnd
from leftfold.runtime.errors import CorruptJournal, OperatorError
from leftfold.runtime.journal import vote_copy
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.records import BLOCK_BYTES, RECORD_HEADER_BYTES
from leftfold.runtime.journal.segments import Disk, list_segments
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.acknowledged import Acknowledged

DISK = Disk(sync=lambda _: None, sync_all=lambda _: None, read=preadv)


def opened(directory, *, has_peers=True, disk=DISK, blocks=3, **options):
    size = blocks * BLOCK_BYTES
    return Journal.open(
        directory, OWNER, segment_bytes=size, disk=disk, has_peers=lambda _: has_peers, **options
    )


def append(journal, body_bytes=64):
    """Write one entry, with a new term and vote for every seventh. Return the batch's offset."""
    index, offset = journal.log_index.last + 1, journal.current.offset
    term = 1 + index // 7
    run = entries(index, index, term=term, body_bytes=body_bytes)
    journal.write(run + slots.pack_hard_state(term, 1 + term % 3, index - 1))
    journal.sync()
    journal.repeat_vote()
    return offset


def written(directory, batches, **options):
    journal = opened(directory, **options)
    offsets = [append(journal) for _ in range(batches)]
    journal.abandon()
    return journal, offsets


def overwrite(path, offset, content):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(content)


def recovered(directory, **options):
    journal = opened(directory, **options)
    journal.abandon()
    return journal


def outcome_of_recovery(directory, before):
    try:
        recovered(directory)
    except CorruptJournal:
        return "refused"
    journal = recovered(directory)  # What it knows must survive another start.
    log, note = journal.log_index, journal.note
    assert (log.term, log.voted_for) == (before.term, before.voted_for)
    known = LogEnd(note.last_term, note.last) if note else LogEnd(log.last_term, log.last)
    assert max(known, journal.doubt or known) >= LogEnd(before.last_term, before.last)
    return "started"


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 25))]
)
def test_no_promise_is_forgotten(tmp_path, kind, seed):
    rng, outcomes = random.Random(f"{kind} {seed}"), Counter()
    journal = opened(tmp_path / "intact")
    for _ in range(rng.randrange(30, 60)):
        append(journal, rng.choice((8, 64, 64, 600)))
    rng.choice((journal.close, journal.abandon))()
    places = [
        (path.name, size, offset)
        for path in sorted(journal.directory.iterdir())
        for size in SIZES
        for offset in range(0, path.stat().st_size, size)
    ]
    for name, size, offset in places:
        copy = shutil.copytree(journal.directory, tmp_path / "damaged")
        block = BadBlock.draw(rng, copy / name, kind, size, offset)
        if not block.leaves_no_trace:
            block.strike()
            outcomes[outcome_of_recovery(copy, journal.log_index)] += 1
        shutil.rmtree(copy)
    assert outcomes["started"] > 2 * outcomes["refused"]


def test_a_last_batch_whose_header_reads_as_zeros_is_doubted(tmp_path):
    journal, offsets = written(tmp_path, 5)
    overwrite(journal.current.path, offsets[-1], bytes(RECORD_HEADER_BYTES))
    assert recovered(tmp_path).doubt == LogEnd(1, ANY_INDEX)


def test_a_log_that_ends_cleanly_before_its_newest_vote_is_doubted(tmp_path):
    journal, offsets = written(tmp_path, 9)
    overwrite(journal.current.path, offsets[3], bytes(BLOCK_BYTES))
    journal = recovered(tmp_path)
    assert (journal.log_index.last, journal.doubt) == (3, LogEnd(2, ANY_INDEX))


@pytest.mark.parametrize("damage", [bytes(BLOCK_BYTES), b"?" * BLOCK_BYTES], ids=["zeros", "noise"])
def test_a_sole_member_refuses_a_log_that_ends_before_its_newest_vote(tmp_path, damage):
    journal, offsets = written(tmp_path, 9, has_peers=False)
    overwrite(journal.current.path, offsets[3], damage)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(CorruptJournal, match="records a later vote, in term 2"):
        opened(tmp_path, has_peers=False)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_a_sole_member_starts_if_its_newest_vote_is_in_an_unmarked_batch(tmp_path):
    written(tmp_path, 7, has_peers=False)
    journal = recovered(tmp_path, has_peers=False)
    assert (journal.log_index.last, journal.log_index.term, journal.doubt) == (7, 2, None)


@pytest.mark.parametrize("damage", [bytes(BLOCK_BYTES), b"?" * BLOCK_BYTES], ids=["zeros", "noise"])
def test_a_sole_replica_refuses_a_log_that_ends_before_an_applied_entry(tmp_path, damage):
    def applied(index):
        return {"has_peers": False, "acknowledged": Acknowledged(Acknowledged.pack(index, 1))}

    journal, offsets = written(tmp_path, 6, has_peers=False)
    overwrite(journal.current.path, offsets[3], damage)
    with pytest.raises(CorruptJournal, match="entries after 3 were applied"):
        opened(tmp_path, **applied(4))
    assert recovered(tmp_path, **applied(3)).log_index.last == 3


@pytest.mark.parametrize("content", [b"", b"{}", b"\xff" * 64])
@pytest.mark.parametrize("name", ["damaged.json", "dropped.json"])
def test_a_damaged_record_of_damage_is_named(tmp_path, name, content):
    written(tmp_path, 3)
    (tmp_path / name).write_bytes(content)
    with pytest.raises(CorruptJournal, match=name):
        opened(tmp_path)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch to another user")
def test_a_journal_of_another_user_is_not_taken_for_a_lost_one(tmp_path):
    written(tmp_path / "journal", 3)
    os.seteuid(65534)
    try:
        with pytest.raises(OperatorError, match="Permission denied"):
            list_segments(tmp_path / "journal")
    finally:
        os.seteuid(0)


def test_the_vote_is_copied_as_soon_as_the_disk_has_room_for_it(tmp_path):
    def write(file, parts, offset):
        if is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        return DISK.write(file, parts, offset)

    written(tmp_path, 9)
    (tmp_path / vote_copy.FILE_NAME).unlink()
    is_full = False
    journal = recovered(tmp_path, disk=evolve(DISK, write=write))
    is_full = True
    journal.repeat_vote()
    assert vote_copy.read(tmp_path) == vote_copy.Copy()
    is_full = False
    journal.repeat_vote()
    assert vote_copy.read(tmp_path).vote == (2, 3)


def test_damage_in_the_middle_does_not_hide_damage_at_the_end(tmp_path):
    journal, offsets = written(tmp_path, 6)
    for offset in (offsets[1], offsets[-1]):
        overwrite(journal.current.path, offset, b"garbled!")
    journal = recovered(tmp_path)
    assert (journal.note.last, journal.doubt) == (5, LogEnd(1, ANY_INDEX))


@pytest.mark.parametrize("has_older_copy", [False, True])
def test_the_log_decides_after_a_release_that_kept_no_copy_of_the_vote(tmp_path, has_older_copy):
    written(tmp_path, 9)
    (tmp_path / vote_copy.FILE_NAME).unlink()
    if has_older_copy:
        vote_copy.write(tmp_path, vote_copy.Copy(vote_copy.Vote(1, 2)), DISK)
    journal = recovered(tmp_path)
    journal.repeat_vote()
    assert journal.doubt is None and vote_copy.read(tmp_path).vote == (2, 3)


@pytest.mark.parametrize("batch", [0, -1])
def test_a_lone_replica_drops_no_unreadable_block(tmp_path, batch):
    journal, offsets = written(tmp_path, 30)
    block = BadBlock.draw(None, journal.current.path, "unreadable", BLOCK_BYTES, offsets[batch])
    block.strike()
    with pytest.raises(OperatorError, match="Input/output error"):
        opened(tmp_path, has_peers=False)
    assert block.path.read_bytes() == block.content


@pytest.mark.campaign
def test_nothing_is_dropped_while_the_whole_device_fails(tmp_path):
    def fail(*_):
        raise OSError(errno.EIO, "Input/output error")

    written(tmp_path, 5, blocks=32)
    with pytest.raises(OperatorError, match=r"Input/output error \(.*00000001.log"):
        opened(tmp_path, disk=evolve(DISK, read=fail))
    assert recovered(tmp_path).log_index.last == 5
