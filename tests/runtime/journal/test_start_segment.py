"""A segment can be ended early, so that a quiet replica's old entries can be removed."""

import errno
from pathlib import Path

from attrs import evolve
from samples.journal_samples import discard_before
from samples.written_log import LEDGER, START_NS, WrittenLog

from leftfold.actors.ledger import app
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.journal.journal import Journal

SECOND_NS = 1_000_000_000


def test_the_entries_before_a_new_segment_can_be_removed(tmp_path: Path):
    log = WrittenLog.create(tmp_path, app, LEDGER)
    assert log.journal.begin_ns == START_NS + SECOND_NS

    log.journal.start_segment()
    log.journal.start_segment()
    assert log.journal.segments == 2, "an empty segment is not ended"
    log.journal.abandon()

    log.journal = Journal.open(tmp_path / "journal", log.identity, segment_bytes=log.segment_bytes)
    assert log.append(EntryKind.TIME) == 3
    assert discard_before(log.journal, 3) > 0
    assert (log.journal.log_index.first, log.journal.begin_ns) == (3, START_NS + 2 * SECOND_NS)
    log.close()


def test_on_a_full_disk_the_segment_continues(tmp_path: Path):
    def refuse(*_: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    log = WrittenLog.create(tmp_path, app, LEDGER)
    log.journal.spare.disk = evolve(log.journal.disk, allocate=refuse)

    log.journal.start_segment()

    assert (log.append(EntryKind.TIME), log.journal.segments) == (3, 1)
    log.close()
