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
from leftfold.actors.machine.requests.jobs import ROWS_MAX
from leftfold.actors.machine.requests.pages import page_of
from leftfold.actors.system_messages.effect_requests import CountEffects, EffectCount, EffectCounts
from leftfold.actors.system_messages.job_requests import JobRow, JobRows
from leftfold.actors.system_messages.system_requests import (
    Affected,
    EffectRow,
    EffectRows,
    ParkedRow,
    ParkedRows,
)
from leftfold.tools.cli import call
from leftfold.tools.commands import effects, jobs, parked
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


def job_row(id):
    return JobRow(Job(id, 1, 0, 0, 0, 0, 1, False, 0), "Bet.pay", 0, None, [], "")


def listed_jobs(monkeypatch, capsys, ids, *options, between_pages=lambda ids: None):
    def query(_, request):
        page = JobRows([*map(job_row, ids[request.skip :][:ROWS_MAX])], len(ids), "")
        between_pages(ids)
        return page

    monkeypatch.setattr(jobs, "system_client", lambda _: nullcontext(SimpleNamespace(query=query)))
    assert call(["jobs", "--json", "--connect", "127.0.0.1:1", *options]) == 0
    listed = json.loads(capsys.readouterr().out)
    return [job["id"] for job in listed["jobs"]], listed["total"]


def test_a_list_of_jobs_is_whole_unless_it_has_a_limit(monkeypatch, capsys):
    ids = [*range(1_000)]

    assert listed_jobs(monkeypatch, capsys, ids) == (ids, 1_000)
    assert listed_jobs(monkeypatch, capsys, ids, "--limit", "21") == (ids[:21], 1_000)
    assert listed_jobs(monkeypatch, capsys, ids[:9], "--limit", "5") == (ids[:5], 9)


@pytest.mark.parametrize(
    "change",
    [lambda ids: ids.insert(0, len(ids)), lambda ids: ids.append(ids.pop(0))],
    ids=["a job starts", "a job ends"],
)
def test_each_job_is_listed_once_although_the_list_changes(change, monkeypatch, capsys):
    listed, total = listed_jobs(monkeypatch, capsys, [*range(50)], between_pages=change)

    assert (sorted(listed), total) == ([*range(50)], 50)


@pytest.mark.parametrize(
    ("counted", "kept", "code"), [(3, 2, 0), (3, 0, 0), (2, 3, 0), (100, 101, 1), (101, 100, 0)]
)
def test_given_up_effects_that_change_after_they_are_counted(
    counted, kept, code, monkeypatch, capsys
):
    row = EffectRow("key", "Charge", "Bet 'a'", "given up", 0, 1, "")

    def query(_, request):
        if isinstance(request, CountEffects):
            return EffectCounts([EffectCount(1, "Charge", given_up=counted)])
        return EffectRows([row] * min(kept, request.count), kept)

    client = SimpleNamespace(query=query)
    monkeypatch.setattr(effects, "system_client", lambda _: nullcontext(client))

    assert call(["effects", "--given-up", "--json", "--connect", "127.0.0.1:1"]) == code
    assert json.loads(capsys.readouterr().out)["given_up_total"] == kept


@pytest.mark.parametrize("limit", [2_200, 9_000])
def test_no_effect_is_passed_over_when_others_end_meanwhile(limit, monkeypatch, capsys):
    pending = [EffectRow(str(key), "Charge", "Bet 'a'", "ready", 0, 0, "") for key in range(2_500)]

    def query(_, request):
        if isinstance(request, CountEffects):
            return EffectCounts([])
        page = EffectRows([*page_of(pending, request.skip, request.count)], len(pending))
        del pending[:10]
        return page

    client = SimpleNamespace(query=query)
    monkeypatch.setattr(effects, "system_client", lambda _: nullcontext(client))

    assert call(["effects", "--json", "--limit", str(limit), "--connect", "127.0.0.1:1"]) == 0
    listed = json.loads(capsys.readouterr().out)
    keys = [int(effect["key"]) for effect in listed["effects"]]
    assert keys == [*range(keys[0], keys[-1] + 1)]
    assert keys[0] <= int(pending[0].key) and keys[-1] >= min(limit, 2_500) - 1
    assert (listed["total"] == len(keys)) == (limit > 2_500)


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
