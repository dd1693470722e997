"""The console's API: state at any step, the last change of a field, traces, and generated tests."""

import os
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from planted import plain, refunds, rounding, timers
from processes.console_server import Refused, RunningConsole, console, save_log
from processes.replica import APPS, replica, wait_until

from leftfold import BlockingClient
from leftfold.actors import ledger
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import CommandFailed, Folded
from leftfold.tools.cli import call

BIG = 2**70 + 1


@pytest.fixture(scope="module", params=[5, 6], ids="cluster version {}".format)
def bank(request, tmp_path_factory) -> Iterator[RunningConsole]:
    fold = Folded(rounding.app, rules=request.param)
    fold.ask("alice", rounding.Deposit(100), caller="ann")
    fold.advance(seconds=60)
    fold.ask("alice", rounding.Split(31, "bob", "carol"), caller="ann")
    with pytest.raises(rounding.Rejected):
        fold.ask("bob", rounding.Split(500, "alice", "carol"), caller="ben")
    fold.advance(seconds=60)
    fold.ask("carol", rounding.Deposit(BIG))
    directory = save_log(fold, "planted.rounding:app", tmp_path_factory.mktemp("bank") / "data")
    with console(directory) as running:
        assert running.indexed()["steps"] == 4
        yield running


def fields(running: RunningConsole, at: int, actor: str, key: str, *path: str) -> dict:
    rows = running.api("actor", at=at, actor=actor, key=key, path=path)["rows"]
    return {row["label"]: (row["text"], row["changed"]) for row in rows}


def run_test(source: str) -> None:
    assert "does not reproduce" not in source
    names = {}
    exec(source, names)  # noqa: S102
    (test,) = (value for name, value in names.items() if name.startswith("test_"))
    test()


@pytest.mark.long
def test_actors_are_shown_as_they_were_with_their_last_change_marked(bank):
    assert [row["key"] for row in bank.api("actors", at=1)["rows"]] == ["alice"]
    assert [row["key"] for row in bank.api("actors", at=4, search="O")["rows"]] == ["bob", "carol"]
    assert fields(bank, 2, "Account", "alice") == {
        "cents": ("69", True),
        "deposited": ("100", False),
    }
    assert fields(bank, 4, "Account", "carol")["deposited"] == (str(BIG), True)
    assert not bank.api("actor", at=1, actor="Account", key="bob", path=[])["exists"]


def test_a_field_leads_to_the_command_that_last_changed_it(bank):
    def change(at: int, key: str, field: str) -> dict:
        return bank.api("change", at=at, actor="Account", key=key, path=[field])

    assert change(4, "bob", "cents") == {"step": 2, "was": None, "text": "16"}
    assert change(4, "alice", "cents") == {"step": 2, "was": "100", "text": "69"}
    assert change(4, "alice", "deposited")["step"] == change(1, "alice", "cents")["step"] == 1
    assert change(0, "alice", "cents") == {"step": None}


def test_commands_are_filtered(bank):
    def steps(**filters) -> list[int]:
        return [row["step"] for row in bank.api("steps", at=4, **filters)["rows"]]

    second_ms = bank.api("summary", step=2)["time_ms"]
    assert steps() == steps(actor="Account") == [4, 3, 2, 1]
    assert steps(key="bob") == [3, 2]
    assert steps(caller="ann") == [2, 1]
    assert steps(failed=True) == steps(error="INSUFFICIENT") == steps(caller="ben") == [3]
    assert steps(message="deposit") == [4, 1]
    assert steps(from_ms=second_ms, to_ms=second_ms) == [3, 2]
    assert bank.api("locate", position=bank.api("summary", step=2)["position"]) == {"step": 2}


def test_a_command_shows_its_calls_lines_values_and_events(bank):
    explanation = bank.api("explain", step=2)
    assert [item["name"] for item in explanation["calls"]] == [
        "Account.split",
        *["Account.credit"] * 2,
    ]
    lines = {line["text"].strip(): line for line in explanation["calls"][0]["lines"]}
    assert lines["half = (command.cents + 1) // 2"]["values"] == {"half": "16"}
    assert lines["self.cents -= command.cents"]["values"] == {"self.cents": "69"}
    assert lines['raise Rejected("insufficient funds")']["hits"] == 0
    assert lines["context.send(name, Credit(half))"]["hits"] == 2
    assert [(item["key"], item["text"]) for item in explanation["events"]] == [
        ("bob", "Credited(cents=16)"),
        ("carol", "Credited(cents=16)"),
    ]
    assert bank.api("explain", step=3)["calls"][0]["raised"] == "Rejected: insufficient funds"


@pytest.mark.long
def test_each_command_can_be_copied_as_a_test_that_passes(bank):
    sources = [bank.api("pytest", step=step)["source"] for step in (1, 2, 3, 4)]
    assert 'scenario.given("alice", Account(cents=100, deposited=100))' in sources[1]
    assert 'scenario.given("bob", Account(cents=16))' in sources[2]
    for source in sources:
        run_test(source)


def get(url: str) -> tuple[int, str]:
    """The status, and the address after redirects or else the refusal."""
    try:
        with urllib.request.urlopen(url) as response:
            return response.status, response.url
    except urllib.error.HTTPError as error:
        with error:
            return error.code, f"{error.headers}{error.read().decode()}"


def test_nobody_is_answered_without_the_secret(bank):
    origin, secret, _ = bank.url.rsplit("/", 2)
    assert len(secret) == 32
    for path in ("/", f"/{secret[:-1]}/", f"/{'0' * 32}/", "/%C3%A9/"):
        with pytest.raises(Refused, match="403 Open the link that"):
            RunningConsole(origin + path, bank.process).api("overview")
        status, refusal = get(origin + path)
        assert status == 403 and secret not in refusal
    with pytest.raises(Refused) as refused:
        bank.api("overview", {"Host": "other.example"})
    assert secret not in str(refused.value)
    assert get(bank.url) == get(f"{origin}/{secret}") == (200, bank.url)


def test_the_browsers_command_line_has_a_link_that_works_once(tmp_path: Path, monkeypatch):
    browser, opened = tmp_path / "browser", tmp_path / "opened"
    browser.write_text(f'#!/bin/sh\necho "$1" > {opened}\n')
    browser.chmod(0o700)
    monkeypatch.setenv("BROWSER", str(browser))
    fold = Folded(rounding.app)
    directory = save_log(fold, "planted.rounding:app", tmp_path / "data")
    with console(directory, APPS, "--open") as running:
        link = wait_until(lambda: opened.exists() and opened.read_text().strip(), "the browser")

        assert running.url.split("/")[-2] not in link
        assert get(link) == (200, running.url)
        assert get(link)[0] == 403


def test_other_hosts_origins_and_bad_requests_are_refused(bank):
    for headers in (
        {"Host": "other.example"},
        {"Origin": "http://other.example"},
        {"Origin": "null"},
    ):
        with pytest.raises(Refused, match="403"):
            bank.api("overview", headers)
    assert (
        bank.api("overview", {"Host": "localhost:9", "Origin": "http://localhost:9"})["steps"] == 4
    )
    for route, arguments, reason in (
        ("_ask", {}, "404"),
        ("steps", {}, "missing a required argument"),
        ("steps", {"at": "x"}, "Expected `int`"),
        ("steps", {"at": BIG}, "out of range"),
        ("explain", {"step": 9}, "There is no step 9"),
        ("locate", {"position": "x"}, "not a position"),
        (
            "actor",
            {"at": 1, "actor": "Account", "key": "eve", "path": []},
            "No command has reached",
        ),
    ):
        with pytest.raises(Refused, match=reason):
            bank.api(route, **arguments)


@pytest.mark.long
def test_plain_actors_and_functions(tmp_path: Path):
    fold = Folded(plain.app)
    fold.at(plain.Account, "alice").deposit(100)
    fold.ask(plain.transfer("alice", "bob", 30))
    fold.finish(fold.effects[0], 7)
    with console(save_log(fold, "planted.plain:app", tmp_path / "data")) as running:
        running.indexed()
        first = running.api("explain", step=1)
        assert (first["text"], first["outcome"]) == ("Account.deposit(cents=100)", "100")
        assert running.api("change", at=3, actor="Bank", key="main", path=["issued"])["step"] == 1
        assert running.api("change", at=3, actor="Account", key="bob", path=["cents"])["step"] == 2
        assert running.api("explain", step=2)["calls"][0]["name"] == "transfer"
        for step in (1, 2, 3):
            run_test(running.api("pytest", step=step)["source"])


@pytest.mark.long
def test_timers_effects_and_failures(tmp_path: Path):
    fold = Folded(timers.app)
    fold.ask("shop", timers.Cancel(fold.ask("shop", timers.Place("tea")).order))
    with pytest.raises(CommandFailed):
        fold.advance(seconds=900)
    with console(save_log(fold, "planted.timers:app", tmp_path / "timers")) as running:
        running.indexed()
        assert running.api("explain", step=1)["timers"][0]["text"] == "Expire(order=7001)"
        gone = running.api("change", at=3, actor="Shop", key="shop", path=["orders", "7001"])
        assert gone == {"step": 2, "was": '"tea"', "text": None}
        (failed,) = running.api("steps", at=3, error="KeyError: 7001")["rows"]
        assert (failed["kind"], failed["status"]) == ("timer", "FAILED")
        with pytest.raises(CommandFailed, match="KeyError: 7001"):
            run_test(running.api("pytest", step=3)["source"])
    fold = Folded(refunds.app)
    fold.ask(1, refunds.Pay(5))
    fold.ask(1, refunds.Refund())
    fold.finish(fold.effects[0], None)
    with console(save_log(fold, "planted.refunds:app", tmp_path / "refunds")) as running:
        running.indexed()
        (effect,) = running.api("explain", step=2)["timers"]
        assert (effect["kind"], effect["text"]) == ("effect", "PayBack(cents=5)")
        assert running.api("change", at=3, actor="Order", key="1", path=["refunded"])["step"] == 3
        run_test(running.api("pytest", step=3)["source"])


@pytest.mark.long
def test_a_table_too_large_for_the_index_is_answered_by_checkpoints(tmp_path: Path):
    fold = Folded(ledger.app, strict=False)
    for first in range(0, 45_000, 1_000):
        slots = []
        for number in range(first, first + 1_000):
            name = "rare" if number in (500, 700) else f"account {number % 300}"
            slots.append(fold.slot("main", ledger.Deposit(name, 1)))
            fold._requests[""] += 1
        fold.apply(EntryKind.COMMANDS, b"".join(slots))
    with console(save_log(fold, "leftfold.actors.ledger:app", tmp_path / "data")) as running:
        last = running.indexed()["steps"]
        where = {"actor": "Ledger", "key": "main"}
        (row,) = running.api("actor", at=701, path=["accounts"], search="rare", **where)["rows"]
        assert (row["text"], row["was"]) == ("2", "1")
        change = {"resume": last}
        while "resume" in change:
            change = running.api("change", at=change["resume"], path=["accounts", "rare"], **where)
        assert change == {"step": 701, "was": "1", "text": "2"}
        (changed,) = running.api("explain", step=last)["changes"]
        assert (changed["path"], changed["text"]) == (["accounts", "account 299"], "150")


@pytest.mark.long
def test_it_follows_a_running_replica_and_leaves_no_process(tmp_path: Path):
    directory = tmp_path / "data"
    with replica(directory, "planted.rounding:app") as served, console(directory) as running:
        assert running.indexed()["steps"] == 0
        with BlockingClient.connect(f"127.0.0.1:{served.port}") as client:
            client.ask("alice", rounding.Deposit(7))
        running.indexed(steps=1)
        assert fields(running, 1, "Account", "alice")["cents"] == ("7", True)
        assert running.api("explain", step=1)["calls"][0]["name"] == "Account.deposit"
        live = running.api("live")
        assert [(item["state"], item["role"]) for item in live["replicas"]] == [("ready", "leader")]
        assert [(item["handler"], item["calls"]) for item in live["handlers"]] == [
            ("Account.deposit", 1)
        ]
        pids = descendants(running.process.pid)
        assert len(pids) >= 2
    wait_until(lambda: not any(map(is_running, pids)), "the indexer and its checkpoint to exit")


def descendants(pid: int) -> list[int]:
    parents = {}
    for name in filter(str.isdecimal, os.listdir("/proc")):
        if stat := status_of(int(name)):
            parents[int(name)] = int(stat[1])
    pids = [pid]
    for parent in pids:
        pids += [child for child in parents if parents[child] == parent]
    return pids[1:]


def status_of(pid: int) -> list[str]:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return []


def is_running(pid: int) -> bool:
    return status_of(pid)[:1] not in ([], ["Z"])


def test_a_directory_without_a_replica_is_refused(tmp_path: Path, capsys):
    assert call(["console", str(tmp_path)]) == 1
    assert "is not the directory of a replica" in capsys.readouterr().err
