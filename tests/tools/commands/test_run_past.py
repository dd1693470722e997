"""Neither damage to a member's log, nor a repair that has not ended, makes it look like a new member."""

import pytest
from attrs import evolve
from processes.deployed_start import check_deployed_restart
from samples.journal_samples import entries, write

from leftfold.runtime.journal import vote_copy
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.records import BLOCK_BYTES
from leftfold.runtime.journal.salvage import NOTHING_KNOWN
from leftfold.runtime.journal.segments import Disk, list_segments
from leftfold.runtime.protocol.slots import pack_hard_state
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.replica.identity import mark_begun, new_identity, open_identity
from leftfold.tools.commands.parts.run_past import NO_PAST, past_of

APP = "leftfold.actors.ledger:app"


@pytest.fixture
def identity(tmp_path):
    """A member that began its cluster alone, and so refuses to start empty beside backups."""
    founder = evolve(new_identity(APP), founders={1: "127.0.0.1:1"})
    return open_identity(tmp_path, APP, founder)


def open_journal(directory, identity):
    options = {"segment_bytes": 64 * BLOCK_BYTES, "has_peers": lambda _: True}
    return Journal.open(directory / "journal", identity, **options)


def write_batches(directory, identity, count):
    journal = open_journal(directory, identity)
    for index in range(1, count + 1):
        write(journal, pack_hard_state(5, 1, 0) + entries(index, index, term=5))
    journal.close()
    mark_begun(directory)
    return list_segments(directory / "journal")[0][1]


def overwrite(path, offset, content):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(content)


@pytest.mark.parametrize("offset", [20, BLOCK_BYTES + 16], ids=["header", "first batch"])
def test_a_damaged_log_is_left_to_recovery(tmp_path, identity, offset):
    overwrite(write_batches(tmp_path, identity, 20), offset, b"????")

    check_deployed_restart(ReplicaConfig(directory=tmp_path, app=APP))


def test_a_log_that_awaits_all_its_entries_is_not_a_new_one(tmp_path, identity):
    overwrite(write_batches(tmp_path, identity, 20), BLOCK_BYTES + 16, b"????")
    journal = open_journal(tmp_path, identity)
    assert journal.note and not journal.log_index.last
    journal.close()

    check_deployed_restart(ReplicaConfig(directory=tmp_path, app=APP))


def test_the_copy_of_the_vote_outlasts_a_log_that_one_block_held(tmp_path, identity):
    overwrite(write_batches(tmp_path, identity, 2), BLOCK_BYTES, bytes(BLOCK_BYTES))
    vote_copy.write(tmp_path / "journal", vote_copy.Copy(vote_copy.Vote(5, 1), 2), Disk())

    check_deployed_restart(ReplicaConfig(directory=tmp_path, app=APP))


def test_a_founder_that_has_heard_from_nobody_has_no_past(tmp_path, identity):
    assert past_of(tmp_path) == NO_PAST
    write_batches(tmp_path, identity, 0)
    NOTHING_KNOWN.write(tmp_path / "journal")
    assert past_of(tmp_path) == NO_PAST
