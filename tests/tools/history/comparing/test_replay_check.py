"""`upgrade --check` compares this Python's results with what the replicas recorded.

The logs are written as if by Python 3.10, which worded an error differently."""

import json
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from attrs import evolve
from imported_modules import imports_undone
from samples.app_sources import write
from samples.written_log import WrittenLog

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.builds.source_archive import SourceArchive
from leftfold.runtime.protocol.slots import outputs_note
from leftfold.tools.commands.upgrade import upgrade
from leftfold.tools.history.builds import builds_of
from leftfold.tools.history.comparing.replay_check import ReplayCheck, compare
from leftfold.tools.history.fold import begin, fold
from leftfold.tools.history.log_reader import open_history

NAME = "worded:app"
SOURCE = """
from leftfold import Actor, App, Rejected, command

WORDING = "not a number"

class Form(Actor[str]):
    problem: str = ""

    @command
    def parse(self, text: str) -> int:
        if not text.isdigit():
            raise Rejected(WORDING)
        return int(text)

    @command
    def remember(self) -> None:
        self.problem = WORDING

app = App(actors=[Form])
"""
CAUSE = f"Python 3.10 is now 3.{sys.version_info.minor}"


class OldLog:
    """A log whose entries record their digests, as a leader's do."""

    def __init__(self, directory: Path) -> None:
        self.sources = write(directory / "app", {"worded.py": SOURCE})
        app = load_app(NAME, self.sources)
        self.module = sys.modules["worded"]
        self.module.WORDING = "bad digits"
        offered = BuildLoader.of(app, NAME, self.sources, tried=False).offered
        archive = SourceArchive.unpack(offered.sources)
        archive = evolve(archive, extras=evolve(archive.extras, libraries={"Python": "3.10"}))
        self.record: BuildRecord = evolve(offered, sources=archive.pack())
        self.log = WrittenLog(directory / "data", app, NAME)
        self.log.append(EntryKind.TERM_START, [self.record.encode()])
        self.log.commands(self.log.open_session())

    def parse(self, *texts: str) -> int:
        parse = self.module.Form.parse
        return self.log.commands(*(self.log.command("a", parse(text)) for text in texts))

    def record_digest(self) -> int:
        history = open_history(self.log.directory)
        digest = fold(history, self.log.app, history.last).digest
        return self.log.append(EntryKind.TIME, note=outputs_note(1, digest))

    def check(self) -> ReplayCheck:
        self.module.WORDING = "not a number"
        history = open_history(self.log.directory)
        builds = builds_of(history, None, self.sources, local_name=NAME)
        start = partial(begin, history, builds.app, load=builds.load)
        return compare(history, builds, 1, history.last, start)


@pytest.fixture
def old(tmp_path: Path) -> Iterator[OldLog]:
    with imports_undone():
        written = OldLog(tmp_path)
        yield written
        written.log.close()


@pytest.mark.long
def test_every_difference_is_found_and_the_entries_between_them_pass(old: OldLog) -> None:
    indexes = []
    for texts in (["1"], [*"234567", "x"], ["8"], ["y"]):
        indexes.append(old.parse(*texts))
        old.record_digest()

    result = old.check()

    assert (result.compared, result.different) == (4, 2)
    assert [(span.last, span.commands) for span in result.spans] == [
        (indexes[1], 7),
        (indexes[3], 1),
    ]
    assert result.spans[0].suspects[0].new == [{"status": "REJECTED", "reason": "not a number"}]
    assert CAUSE in result.changes


@pytest.mark.campaign
def test_a_difference_that_reached_no_reply_is_found_in_the_snapshot(old: OldLog) -> None:
    old.log.commands(old.log.command("a", old.module.Form.remember()))
    old.log.snapshot(old.record_digest())

    result = old.check()

    assert not result.passes and not result.different
    (field,) = result.state.differences
    assert (field.field, field.a, field.b) == ("problem", "bad digits", "not a number")


@pytest.mark.campaign
def test_an_accepted_difference_is_not_reported_again(old: OldLog) -> None:
    old.parse("x")
    old.record_digest()
    old.module.WORDING = "not a number"
    old.parse("1")
    old.record_digest()

    assert old.check().passes


@pytest.mark.long
def test_the_digests_that_a_skip_makes_obsolete_are_ignored(old: OldLog) -> None:
    skipped = old.parse("1")
    old.record_digest()
    old.log.skip(skipped, 0)
    old.parse("2")
    old.record_digest()

    result = old.check()

    assert result.passes and result.compared == 1


@pytest.mark.long
def test_an_earlier_build_counts_until_a_snapshot_covers_it(old: OldLog) -> None:
    old.parse("x")
    old.record_digest()
    later = evolve(old.record, names=f"later\n{old.record.names}")
    upgraded = old.log.append(EntryKind.UPGRADE, [later.encode()])
    assert not old.check().passes

    old.module.WORDING = "bad digits"
    old.log.snapshot(upgraded)
    assert old.check().passes


@pytest.mark.long
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_the_command_finds_differences_before_and_among_the_compared_commands(
    old: OldLog,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    has_snapshot: bool,
) -> None:
    indexes = []
    for text in "x1y":
        indexes.append(old.parse(text))
        last = old.record_digest()
    if has_snapshot:
        old.log.snapshot(last)
    monkeypatch.chdir(old.sources)

    assert upgrade(check=NAME, directory=old.log.directory, last=1, json=True) == 1

    report = json.loads(capsys.readouterr().out)
    assert report["from"] == indexes[2]
    assert [span["last"] for span in report["replay"]["spans"]][:2] == [indexes[0], indexes[2]]


@pytest.mark.long
def test_the_command_names_python_although_the_code_is_unchanged(
    old: OldLog, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def check(code: int, **options: bool) -> str:
        assert upgrade(check=NAME, directory=old.log.directory, **options) == code
        return capsys.readouterr().out

    monkeypatch.chdir(old.sources)
    old.parse("1")
    assert f"{CAUSE}. Whether that changes any result is unknown" in check(0)
    old.record_digest()
    assert f"{CAUSE}. The replay still matches" in check(0)
    index = old.parse("x")
    old.record_digest()

    output = check(1)

    assert CAUSE in output and f"In entry {index}, the answer is not what clients" in output
    assert "Form.parse(text='x') to a: would be REJECTED: not a number" in output
    report = json.loads(check(1, json=True))
    assert (report["different_answers"], report["replay"]["different"]) == (0, 1)
