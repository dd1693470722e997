"""A replica with peers keeps its journal up to the damage, and notes how far the log reached so
that it can be repaired.

No failure during these steps can lose the note.
"""

import errno
import random
from pathlib import Path

import pytest
from attrs import evolve
from samples.journal_samples import OWNER, FailingDisk, entries, entry, snapshot_of

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.errors import CorruptJournal, JournalFailed, OperatorError
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.records import BLOCK_BYTES
from leftfold.runtime.journal.salvage import NOTE_NAME, Note
from leftfold.runtime.journal.segments import list_segments
from leftfold.runtime.protocol import slots

SMALL = 16 * 1024
BATCHES = 60
PER_BATCH = 5


def hard_state(batch: int) -> bytes:
    """The term and the vote change every ten batches."""
    return slots.pack_hard_state(1 + batch // 10, 1 + batch // 10 % 3, PER_BATCH * batch)


def written(directory: Path) -> list[tuple[int, int, int]]:
    """Write a journal of several segments. Return (segment, offset, previous index) per batch."""
    journal = Journal.open(directory, OWNER, segment_bytes=SMALL)
    positions: list[tuple[int, int, int]] = []
    for batch in range(BATCHES):
        last = journal.log_index.last
        run = entries(last + 1, last + PER_BATCH, term=1 + batch // 10, body_bytes=200)
        journal.write(run + hard_state(batch))
        journal.sync()
        current = journal.current
        size = len(run) + len(hard_state(batch)) + 56
        positions.append((current.header.segment_id, current.offset - size, last))
    journal.close()
    return positions


def flip(directory: Path, segment: int, offset: int) -> None:
    path = dict(list_segments(directory))[segment]
    content = bytearray(path.read_bytes())
    content[offset] ^= 0x40
    path.write_bytes(content)


def content_of(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def repairable(directory: Path, **options: object) -> Journal:
    return Journal.open(
        directory,
        OWNER,
        segment_bytes=SMALL,
        has_peers=lambda members: True,
        **options,  # pyright: ignore[reportArgumentType]
    )


def check(journal: Journal, before: int) -> None:
    """Assert that every entry before the damage survives, along with what is known about the
    entries after it."""
    recovered = journal.recovered
    assert recovered.last == before
    assert recovered.damage == (BATCHES * PER_BATCH, 6)
    assert (recovered.term, recovered.voted_for) == (6, 3)
    kept = journal.read(1, before, 1 << 30) if before else b""
    assert len(list(slots.slots_of(memoryview(kept)))) == before


@pytest.mark.parametrize("batch", [0, 1, 20, 37, BATCHES - 2])
def test_entries_before_the_damage_are_kept_and_the_lost_range_is_noted(
    tmp_path: Path, batch: int
) -> None:
    segment, offset, before = written(tmp_path)[batch]
    flip(tmp_path, segment, offset + 100)

    for _ in range(2):  # The note applies at every start until the replica is repaired.
        journal = repairable(tmp_path)
        check(journal, before)
        journal.close()
    journal = repairable(tmp_path)
    journal.write(entries(before + 1, before + 3, term=6, body_bytes=8))
    journal.sync()
    journal.repaired()
    journal.close()
    whole = Journal.open(tmp_path, OWNER, segment_bytes=SMALL)
    assert whole.recovered.damage is None and whole.recovered.last == before + 3
    assert (whole.recovered.term, whole.recovered.voted_for) == (6, 3)
    whole.close()


def test_a_damaged_journal_of_a_single_replica_is_refused_with_file_and_offset(
    tmp_path: Path,
) -> None:
    segment, offset, _ = written(tmp_path)[20]
    flip(tmp_path, segment, offset + 100)
    before = content_of(tmp_path)
    for has_peers in (None, lambda members: False):
        with pytest.raises(CorruptJournal, match=f"at offset {offset}"):
            Journal.open(tmp_path, OWNER, segment_bytes=SMALL, has_peers=has_peers)
        assert content_of(tmp_path) == before


def test_a_vote_from_an_earlier_term_does_not_carry_over_to_the_notes_term(tmp_path: Path) -> None:
    """After a crash between the note and the truncation, the remaining log has an earlier term."""
    journal = Journal.open(tmp_path, OWNER, segment_bytes=SMALL)
    journal.write(entries(1, 3, term=2) + slots.pack_hard_state(2, 7, 0))
    journal.sync()
    journal.close()
    Note("00000001.log", 5000, 9, 3, term=4, voted_for=0).write(tmp_path)

    for _ in range(2):
        journal = repairable(tmp_path)
        recovered = journal.recovered
        assert (recovered.term, recovered.voted_for, recovered.damage) == (4, 0, (9, 3))
        journal.close()


def test_a_journal_whose_vote_may_be_lost_is_refused(tmp_path: Path) -> None:
    """The record after the damage has no term or vote, so the lost part may have held a newer
    vote."""
    journal = Journal.open(tmp_path, OWNER, segment_bytes=SMALL)
    offsets: list[int] = []
    for index in range(1, 4):
        offsets.append(journal.current.offset)
        journal.write(entries(index, index))
        journal.sync()
    journal.close()
    flip(tmp_path, 1, offsets[1] + 60)
    with pytest.raises(CorruptJournal, match=f"at offset {offsets[1]}"):
        repairable(tmp_path)


def test_a_snapshot_that_covers_the_lost_entries_leaves_nothing_to_repair(tmp_path: Path) -> None:
    segment, offset, _ = written(tmp_path)[20]
    flip(tmp_path, segment, offset + 100)
    covered = snapshot_of(BATCHES * PER_BATCH, term=6)
    for reported_offset in (offset, None):
        journal = repairable(tmp_path, covered=covered)
        recovered = journal.recovered
        assert (journal.bypassed and journal.bypassed.offset) == reported_offset
        assert (recovered.first, recovered.last) == (BATCHES * PER_BATCH + 1, BATCHES * PER_BATCH)
        assert (recovered.damage, recovered.term, recovered.voted_for) == (None, 6, 3)
        journal.close()


def test_entries_that_no_snapshot_covers_are_noted_as_lost(tmp_path: Path) -> None:
    segment, offset, _ = written(tmp_path)[20]
    flip(tmp_path, segment, offset + 100)
    for _ in range(2):
        journal = repairable(tmp_path, covered=snapshot_of(150, term=3))
        recovered = journal.recovered
        assert (recovered.first, recovered.last) == (151, 150)
        assert recovered.damage == (BATCHES * PER_BATCH, 6)
        assert (recovered.term, recovered.voted_for) == (6, 3)
        journal.close()


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("call", ["unlink", "sync", "rename_file", "write"])
def test_a_failure_at_any_step_does_not_lose_the_note(tmp_path: Path, call: str) -> None:
    """The next start recovers the same state, whichever steps had completed."""
    count = 0
    while True:
        count += 1
        directory = tmp_path / str(count)
        segment, offset, before = written(directory)[20]
        flip(directory, segment, offset + 100)
        failing = FailingDisk(call, errno.EIO, count)
        try:
            repairable(directory, disk=failing.disk()).abandon()
        except OperatorError, JournalFailed:
            assert (directory / NOTE_NAME).exists() or count == 1
        else:
            assert count > 1, "nothing failed"
            return
        journal = repairable(directory)
        check(journal, before)
        journal.close()


@pytest.mark.parametrize("call", ["unlink", "sync_all"])
def test_failing_to_remove_the_note_stops_the_replica_like_any_disk_error(
    tmp_path: Path, call: str
) -> None:
    segment, offset, _ = written(tmp_path)[20]
    flip(tmp_path, segment, offset + 100)
    journal = repairable(tmp_path)
    journal.disk = FailingDisk(call, errno.EIO, 1).disk()

    with pytest.raises(JournalFailed, match=r"Cannot (remove|sync) .* stops without trying again"):
        journal.repaired()
    journal.abandon()


@pytest.mark.long
def test_damage_at_any_byte_is_handled(tmp_path: Path) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    for round in range(25):
        directory = tmp_path / str(round)
        positions = written(directory)
        at = rng.randrange(BATCHES - 1)
        segment, offset, before = positions[at]
        end = positions[at + 1][1] if positions[at + 1][0] == segment else offset + 1200
        flip(directory, segment, rng.randrange(offset, end))
        assert offset >= BLOCK_BYTES
        journal = repairable(directory)
        # A segment's opening slots come before its first batch, in the same record.
        assert journal.recovered.last == before
        check(journal, before)
        journal.close()


def test_an_initial_member_starts_with_an_empty_note(tmp_path: Path) -> None:
    """The note stays until Raft repairs it: the cluster may be new, or the directory emptied.

    Later damage leaves the note empty unless the log holds a vote, which proves that the log was
    complete.
    """
    journal = Journal.open(tmp_path, OWNER, segment_bytes=SMALL, founding=True)
    assert journal.recovered.damage == (0, 0)
    journal.close()
    offsets = written(tmp_path)
    segment, offset, before = offsets[20]
    flip(tmp_path, segment, offset + 100)
    journal = repairable(tmp_path)
    recovered = journal.recovered
    assert (recovered.last, recovered.term, recovered.voted_for) == (before, 6, 3)
    assert recovered.damage == (BATCHES * PER_BATCH, 6)
    journal.repaired()
    journal.close()

    journal = Journal.open(tmp_path, OWNER, segment_bytes=SMALL, founding=True)
    assert journal.recovered.damage is None, "the journal is not new"
    journal.close()


@pytest.mark.parametrize(("before", "after"), [(b"alone", b"peers"), (b"peers", b"alone")])
@pytest.mark.parametrize("known_to", ["snapshot", "later entry"])
def test_the_newest_members_decide_on_a_repair(tmp_path, before, after, known_to):
    journal = Journal.open(tmp_path, OWNER, segment_bytes=SMALL)
    offsets = []
    for index, members in enumerate([before, after, after], 1):
        offsets.append(journal.current.offset)
        is_change = index < 3 or known_to == "later entry"
        kind = EntryKind.CONFIGURATION if is_change else EntryKind.TIME
        journal.write(entry(index, 1, members, kind) + hard_state(0))
        journal.sync()
    journal.close()
    flip(tmp_path, 1, offsets[1] + 60)
    options = {
        "segment_bytes": SMALL,
        "covered": evolve(snapshot_of(2), membership=after) if known_to == "snapshot" else None,
        "has_peers": lambda members: members == b"peers",
    }

    if after == b"peers":
        journal = Journal.open(tmp_path, OWNER, **options)
        assert journal.recovered.damage == (3, 1)
        journal.close()
    else:
        with pytest.raises(CorruptJournal):
            Journal.open(tmp_path, OWNER, **options)


@pytest.mark.parametrize(
    "undoing", [slots.pack_truncate(3), entry(3, 1, b"")], ids=["truncated", "overwritten"]
)
def test_an_undone_change_of_members_does_not_prevent_a_repair(tmp_path, undoing):
    journal = Journal.open(tmp_path, OWNER, segment_bytes=SMALL)
    runs = [
        entry(1, 1, b"peers", EntryKind.CONFIGURATION),
        entry(2, 1, b""),
        entry(3, 1, b"alone", EntryKind.CONFIGURATION),
        undoing,
    ]
    offsets = []
    for run in runs:
        offsets.append(journal.current.offset)
        journal.write(run + hard_state(0))
        journal.sync()
    journal.close()
    flip(tmp_path, 1, offsets[1] + 60)

    journal = Journal.open(
        tmp_path, OWNER, segment_bytes=SMALL, has_peers=lambda members: members == b"peers"
    )
    assert journal.recovered.damage is not None
    journal.close()
