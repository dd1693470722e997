"""A command whose result lacks something exits with another code than 0, and names the option that
asks for less. Those of `sql`, `restore` and `profile` are tested with their other behavior."""

import json
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from processes.command import leftfold
from samples.written_log import LAST, WrittenLog, written_deposits

from leftfold import Job
from leftfold.actors import ledger
from leftfold.actors.system_messages.job_requests import JobRow, JobRows
from leftfold.actors.system_messages.system_requests import Affected, ParkedRow, ParkedRows
from leftfold.tools.cli import call
from leftfold.tools.commands import jobs, parked
from leftfold.tools.history.log_reader import open_history

LOG_COMMANDS = pytest.mark.parametrize("command", [["log"], ["log", "stat"]], ids=" ".join)


@pytest.fixture
def trimmed(tmp_path):
    log = written_deposits(tmp_path / "data")
    log.snapshot(LAST - 1)
    log.close()
    min((log.directory / "journal").glob("0*")).unlink()
    return str(log.directory)


@LOG_COMMANDS
def test_a_range_of_the_log_that_is_not_retained(command, trimmed, capsys):
    first = open_history(Path(trimmed)).first

    assert call([*command, trimmed, "--from", "2"]) == 1
    assert f"use --from {first}." in capsys.readouterr().err
    assert call([*command, trimmed, "--from", str(first)]) == call([*command, trimmed]) == 0


@LOG_COMMANDS
def test_a_log_whose_app_is_missing(command, tmp_path, capsys):
    log = WrittenLog(tmp_path / "data", ledger.app, "nowhere_to_be_found:app")
    log.commands(log.command("main", ledger.Deposit("alice", 100)))
    log.close()

    assert call([*command, str(log.directory)]) == 1
    without_consent = capsys.readouterr()
    assert "--raw" in without_consent.err
    assert call([*command, str(log.directory), "--raw"]) == 0
    assert capsys.readouterr() == (without_consent.out, "")


def test_a_command_whose_reply_cannot_be_replayed(trimmed):
    partial = leftfold("trace", trimmed, f"{LAST - 1}.0")

    assert partial.returncode == 1 and "The reply is unknown" in partial.stderr
    assert "Deposit" in partial.stdout
    assert leftfold("trace", trimmed, f"{LAST}.0").returncode == 0


def test_a_search_from_an_entry_that_is_not_retained(trimmed):
    def search(until, first):
        return leftfold("replay", trimmed, "--until", until, "--from", first)

    refused = search("True", 2)

    assert refused.returncode == 2 and f"use --from {LAST}." in refused.stderr
    assert (search("True", LAST).returncode, search("False", LAST).returncode) == (0, 1)


def test_a_list_of_jobs_is_whole_unless_it_has_a_limit(monkeypatch, capsys):
    row = JobRow(Job(7, 1, 0, 0, 0, 0, 1, False, 0), "Bet.pay", 0, None, [], "")
    rows = [row] * 1_000
    client = SimpleNamespace(query=lambda *_: JobRows(rows, len(rows), ""))
    monkeypatch.setattr(jobs, "system_client", lambda _: nullcontext(client))
    command = ["jobs", "--json", "--connect", "127.0.0.1:1"]

    for options, count in ([], 1_000), (["--limit", "5"], 5):
        assert call([*command, *options]) == 0
        assert len(json.loads(capsys.readouterr().out)["jobs"]) == count


def test_parked_items_that_are_not_all_listed_or_retried(monkeypatch, capsys):
    rows = [ParkedRow(1, "timer", "Bet.close", "Bet 'a'", 0, "no")] * (parked.LISTED_MAX + 1)
    client = SimpleNamespace(
        query=lambda *_: ParkedRows(rows, len(rows)), ask=lambda *_: Affected(2)
    )
    monkeypatch.setattr(parked, "system_client", lambda _: nullcontext(client))
    command = ["parked", "--connect", "127.0.0.1:1"]
    retry = [*command, "--retry", "all", "--dropped"]

    assert (call(command), call([*command, "--limit", "5"]), call(retry)) == (1, 0, 1)
    assert "99 cannot be delivered" in capsys.readouterr().err
    del rows[2:]
    assert call(command) == call(retry) == 0
