"""`leftfold log stat` counts every byte of the journal's batches once, in the right category."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from samples.written_log import SESSION, WrittenLog

from leftfold.actors.ledger import Deposit, PayIn, app
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.journal.records import BLOCK_BYTES
from leftfold.tools.cli import call
from leftfold.tools.history.log_reader import open_history

APP = "leftfold.actors.ledger:app"


@pytest.fixture
def written(tmp_path: Path) -> Iterator[WrittenLog]:
    """Three commands for two actors, in two entries, among entries of other kinds."""
    log = WrittenLog.create(tmp_path / "data", app, APP)
    log.commands(
        log.command("main", Deposit("alice", 100)), log.command("main", Deposit("bob", 50))
    )
    log.append(EntryKind.TIME)
    log.commands(log.command("eve", PayIn(7)))
    yield log
    log.close()


def report(capsys: pytest.CaptureFixture[str], directory: Path, *arguments: str) -> dict[str, Any]:
    assert call(["log", "stat", str(directory), "--json", *arguments]) == 0
    stats: dict[str, Any] = json.loads(capsys.readouterr().out)
    return stats


def test_every_byte_of_the_batches_is_counted_once(
    written: WrittenLog, capsys: pytest.CaptureFixture[str]
) -> None:
    stats = report(capsys, written.directory)

    in_files = sum(
        extent.end - BLOCK_BYTES for extent in open_history(written.directory).extents.values()
    )
    assert sum(stats["bytes_by_purpose"].values()) == stats["bytes"] == in_files
    assert stats["entries"] == {"term_start": 1, "commands": 3, "time": 1}
    assert stats["commands"] == 3
    overhead = stats["bytes"] - stats["bytes_by_purpose"]["body"]
    assert stats["bytes_per_command_over_the_body"] == round(overhead / 3, 3)


def test_commands_are_grouped_by_message_actor_and_session(
    written: WrittenLog, capsys: pytest.CaptureFixture[str]
) -> None:
    bodies = [
        len(app.encode(command)[1]) for command in (Deposit("alice", 100), Deposit("bob", 50))
    ]

    stats = report(capsys, written.directory)

    deposit, pay_in = stats["messages"]
    assert (deposit["message"], deposit["actor"]) == ("Deposit", "Ledger")
    assert (deposit["commands"], deposit["body_bytes"]) == (2, sum(bodies))
    assert (pay_in["message"], pay_in["actor"], pay_in["commands"]) == ("PayIn", "Account", 1)
    assert [line["actor"] for line in stats["actors"]] == ["Ledger", "Account"]
    (session,) = stats["sessions"]
    assert (session["session"], session["commands"]) == (SESSION.hex(), 3)
    assert session["body_bytes"] == stats["bytes_by_purpose"]["body"]


def test_from_and_to_choose_entries(
    written: WrittenLog, capsys: pytest.CaptureFixture[str]
) -> None:
    stats = report(capsys, written.directory, "--from", "3", "--to", "4")

    assert (stats["first"], stats["last"]) == (3, 4)
    assert stats["entries"] == {"commands": 1, "time": 1}
    assert (stats["commands"], stats["batches"]) == (2, 2)


def test_text_output_shows_names_and_shares(
    written: WrittenLog, capsys: pytest.CaptureFixture[str]
) -> None:
    code = call(["log", "stat", str(written.directory)])

    output = capsys.readouterr().out
    assert code == 0
    assert "commands  3, each" in output
    assert "Deposit" in output and "Account" in output and SESSION.hex() in output


def test_without_the_app_it_prints_numbers(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = WrittenLog(tmp_path / "data", app, "nowhere_to_be_found:app")
    log.commands(log.command("main", Deposit("alice", 100)))
    log.close()

    (message,) = report(capsys, log.directory, "--raw")["messages"]

    assert (message["message"], message["actor"]) == ("message 200", "unknown")


def test_an_empty_log_is_not_an_error(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    log = WrittenLog(tmp_path / "data", app, APP)
    log.close()

    stats = report(capsys, log.directory)

    assert (stats["commands"], stats["entries"], stats["messages"]) == (0, {}, [])


def test_help_names_what_is_counted(capsys: pytest.CaptureFixture[str]) -> None:
    assert call(["log", "stat", "--help"]) == 0
    assert "what fills" in capsys.readouterr().out
