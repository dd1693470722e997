"""A replay starts at the nearest snapshot, and gives the same state as one from the beginning."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes.command import leftfold
from samples.journal_samples import discard_before
from samples.written_log import LAST, LEDGER, WrittenLog, written_deposits

from leftfold.actors.ledger import Deposit, Ledger, app
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.journal.snapshot_store import snapshot_name
from leftfold.runtime.protocol.snapshot_file import read_header
from leftfold.tools.history.comparing.digest_worker import digest_log
from leftfold.tools.history.fold import begin, check_index, fold
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.history.searching.condition import Condition
from leftfold.tools.history.searching.search import find_first


@pytest.fixture
def log(tmp_path: Path) -> Iterator[WrittenLog]:
    """Entries of two deposits each from 3 to LAST, in segments of eight kilobytes."""
    log = written_deposits(tmp_path / "data")
    yield log
    log.close()


def replay(log: WrittenLog, *arguments: str) -> subprocess.CompletedProcess[str]:
    return leftfold("replay", log.directory, *arguments)


def cut(log: WrittenLog, index: int) -> int:
    """Discard the log below an index, as retention does, and return the first index left."""
    assert discard_before(log.journal, index) > 0
    return log.journal.log_index.first


def test_a_replay_starts_at_the_nearest_snapshot(log: WrittenLog) -> None:
    for index in (10, 20, 30):
        log.snapshot(index)
    history = open_history(log.directory)

    began = {at: begin(history, app, at).state.index for at in (5, 9, 10, 11, 29, 30, LAST)}

    assert began == {5: 0, 9: 0, 10: 10, 11: 10, 29: 20, 30: 30, LAST: 30}


def test_the_state_is_the_same_from_a_snapshot_and_from_the_beginning(log: WrittenLog) -> None:
    positions = [(20, None), (21, 0), (21, 1), (LAST, None)]
    history = open_history(log.directory)
    from_the_beginning = [fold(history, app, *position) for position in positions]
    log.snapshot(20)
    cut(log, 21)
    history = open_history(log.directory)
    assert history.first > 1

    from_the_snapshot = [fold(history, app, *position) for position in positions]

    for expected, actual in zip(from_the_beginning, from_the_snapshot, strict=True):
        assert expected.state_digest() == actual.state_digest()
        assert expected.digest == actual.digest


@pytest.mark.long
def test_the_digests_are_those_of_the_whole_log_when_its_beginning_is_gone(log: WrittenLog) -> None:
    whole, before = digest_log(log.directory), digest_log(log.directory, 30)
    log.snapshot(20)
    log.snapshot(25)
    cut(log, 21)

    for expected, actual in (
        (whole, digest_log(log.directory)),
        (before, digest_log(log.directory, 30)),
    ):
        assert expected.state_digest == actual.state_digest
        assert expected.outputs_digest == actual.outputs_digest
        assert expected.commands > actual.commands > 0


@pytest.mark.campaign
def test_replay_works_on_a_log_whose_beginning_is_gone(log: WrittenLog) -> None:
    whole = replay(log, "--json", "--to", "30.0").stdout
    log.snapshot(20)
    cut(log, 21)

    after = replay(log, "--json", "--to", "30.0")

    assert after.returncode == 0, after.stderr
    assert json.loads(after.stdout) == json.loads(whole)


def test_a_log_that_begins_later_without_a_snapshot_is_refused(log: WrittenLog) -> None:
    first = cut(log, 21)

    process = replay(log, "--to", "30")

    assert process.returncode == 1
    assert f"The log begins at {first}, and there is no snapshot" in process.stderr
    assert len(process.stderr.splitlines()) == 1


def test_a_position_before_the_retained_log_is_refused_with_the_range(log: WrittenLog) -> None:
    log.snapshot(20)
    cut(log, 21)
    history = open_history(log.directory)

    check_index(history, 20)
    with pytest.raises(OperatorError, match=f"Entry 19 cannot be reached.* from 20 to {LAST}"):
        check_index(history, 19)


def test_a_snapshot_followed_by_a_gap_is_ignored(log: WrittenLog) -> None:
    """As after retention removed the log that an old snapshot would need."""
    log.snapshot(3)
    log.snapshot(30)
    assert cut(log, 31) > 5
    history = open_history(log.directory)

    assert list(history.snapshots) == [30]
    assert history.earliest == 30


def test_a_damaged_snapshot_is_named_and_the_one_before_it_used(
    log: WrittenLog, capsys: pytest.CaptureFixture[str]
) -> None:
    log.snapshot(10)
    newer = log.snapshot(20)
    content = bytearray(newer.read_bytes())
    content[4200] ^= 1
    newer.write_bytes(content)
    history = open_history(log.directory)

    machine = begin(history, app, 25)

    warning = capsys.readouterr().err
    assert machine.state.index == 10
    assert (
        str(newer) in warning and "at offset 4096" in warning and "snapshot of index 10" in warning
    )


def test_if_every_snapshot_is_damaged_a_complete_log_is_replayed(
    log: WrittenLog, capsys: pytest.CaptureFixture[str]
) -> None:
    damaged = log.snapshot(20)
    damaged.write_bytes(damaged.read_bytes()[:-100])
    history = open_history(log.directory)

    assert begin(history, app, 25).state.index == 0
    assert "from the log's beginning" in capsys.readouterr().err
    cut(log, 21)
    with pytest.raises(OperatorError, match=str(damaged)):
        begin(open_history(log.directory), app, 25)


def test_a_snapshot_of_another_replica_or_under_another_name_is_not_used(
    log: WrittenLog, tmp_path: Path
) -> None:
    actual = WrittenLog(tmp_path / "other", app, LEDGER)
    actual.append(EntryKind.TERM_START)
    foreign = actual.snapshot(1)
    actual.close()
    own = log.snapshot(20)
    cut(log, 21)
    own.rename(own.with_name(snapshot_name(22)))
    with pytest.raises(OperatorError, match="it is the snapshot of index 20"):
        begin(open_history(log.directory), app, 25)
    foreign.rename(own.with_name(snapshot_name(22)))
    with pytest.raises(OperatorError, match="belongs to replica 1 of cluster"):
        begin(open_history(log.directory), app, 25)


def test_until_searches_a_compacted_log_from_its_snapshot(log: WrittenLog) -> None:
    log.snapshot(20)
    cut(log, 21)
    condition = Condition.compile("Ledger['main'].accounts['bob'] >= 1", app)

    position = find_first(open_history(log.directory), app, condition, (1, 0), LAST, None)

    assert position == (21, 0)


def test_a_log_restarted_after_a_snapshot_is_read_from_there(log: WrittenLog) -> None:
    """This happens on a replica that was far behind; after a kill, older segments may still
    exist."""
    snapshot = log.snapshot(LAST)
    kept = {path: path.read_bytes() for path in (log.directory / "journal").glob("*.log")}
    log.journal.restart_after(read_header(snapshot))
    log.commands(log.command("main", Deposit("alice", 1)))
    for path, content in kept.items():
        path.write_bytes(content)

    history = open_history(log.directory)

    assert (history.first, history.last, list(history.snapshots)) == (LAST + 1, LAST + 1, [LAST])
    assert fold(history, app, LAST + 1).instance(Ledger, "main").accounts["alice"] == LAST - 1
    assert [index for index, _, _ in history.records() if index] == [LAST + 1]


def test_an_open_history_can_be_read_after_its_files_are_removed(log: WrittenLog) -> None:
    path = log.snapshot(20)
    history = open_history(log.directory)
    digest = fold(history, app, 30).state_digest()
    path.unlink()
    for segment in (log.directory / "journal").glob("*.log"):
        segment.rename(segment.with_suffix(".gone"))

    assert fold(history, app, 30).state_digest() == digest
    assert begin(history, app, 25).state.index == 20
