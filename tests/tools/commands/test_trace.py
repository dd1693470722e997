"""`leftfold trace` finds a command by session and request, on a running or a dead replica."""

import json
from collections import deque
from pathlib import Path
from typing import Any

import pytest
from processes.replica import replica, wait_until
from test_top import LEDGER

from leftfold.actors.ledger import Deposit, Transfer
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.metrics.definitions import record_reached
from leftfold.runtime.metrics.entry_times import ROWS, WORDS, EntryTimes, took_ns
from leftfold.runtime.metrics.hop_times import Row
from leftfold.runtime.replica.config import MIB
from leftfold.shm import Counters, Schema
from leftfold.tools.benchmarks.cluster import running as three_replicas
from leftfold.tools.benchmarks.replica import Ledger
from leftfold.tools.cli import call
from leftfold.tools.history.decoding import lines_of
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.metrics.hops import Trails, by_duration


def commands_of(directory: Path) -> list[dict[str, Any]]:
    """Every command in the log, with numbers and bytes."""
    history = open_history(directory)
    lines = (
        line
        for entry, body in history.entries(history.first, history.last)
        for line in lines_of(entry, body, None)
    )
    return [line for line in lines if line["kind"] == "command"]


def traced(
    directory: Path, line: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> dict[str, Any]:
    """The output of `leftfold trace --json` for a line of the log."""
    capsys.readouterr()
    arguments = ["trace", str(directory), line["session"], str(line["request"]), "--json"]
    assert call(arguments) == 0
    trace: dict[str, Any] = json.loads(capsys.readouterr().out)
    return trace


@pytest.mark.long
def test_a_command_is_followed_from_the_log_to_its_reply(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with replica(tmp_path / "replica", LEDGER) as running:
        with BlockingClient("127.0.0.1", running.port) as client:
            client.ask("book", Deposit("a", 100))
            client.ask("book", Deposit("b", 1))
            for _ in range(5):
                client.ask("book", Transfer("a", "b", 7))
        line = commands_of(running.directory)[-1]
        wait_until(
            lambda: "sequenced_to_applied" in traced(running.directory, line, capsys)["took_ns"],
            "consensus learns that it was applied, slightly after the client",
        )
        trace = traced(running.directory, line, capsys)
        assert call(["trace", str(running.directory), line["session"], str(line["request"])]) == 0
        output = capsys.readouterr().out
        running.kill("supervisor")
    again = traced(running.directory, line, capsys)

    assert trace["command"]["message"] == "Transfer"
    assert trace["command"]["fields"] == {"source": "a", "target": "b", "cents": 7}
    assert (trace["entry"]["index"], trace["command"]["ordinal"]) == (
        line["index"],
        line["ordinal"],
    )
    assert trace["command"]["time_ns"] == line["time_ns"]
    assert trace["batch"]["first"] <= line["index"] <= trace["batch"]["last"]
    assert trace["batch"]["bytes"] < MIB
    assert trace["reply"]["status"] == "OK"
    assert trace["sent_again"] == []
    took = trace["took_ns"]
    assert 0 < took["sequenced_to_durable"] <= took["sequenced_to_applied"]
    assert "to book" in output
    assert "Transferred(source_cents=65, target_cents=36)" in output
    assert "sequenced to durable" in output
    assert again == trace, "a dead replica gives the same trace"


@pytest.mark.campaign
def test_an_unknown_request_or_a_bad_session_is_an_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with replica(tmp_path / "replica", LEDGER) as running:
        with BlockingClient("127.0.0.1", running.port) as client:
            client.ask("book", Deposit("a", 100))
        line = commands_of(running.directory)[-1]
        assert call(["trace", str(running.directory), line["session"], "99"]) == 1
        assert "is not in the log" in capsys.readouterr().err
        assert call(["trace", str(running.directory), "abc", "1"]) == 1
        assert "32 hex digits" in capsys.readouterr().err


def test_a_trail_keeps_the_last_entries_and_no_others(tmp_path: Path) -> None:
    Counters.create(
        tmp_path / "counters", {"test": Schema(histograms=("ns",), words={"trail": WORDS})}
    )
    with Counters.attach(tmp_path / "counters", "test") as counters:
        plain = counters.histograms["ns"]
        trail = EntryTimes(plain.words, plain.pinned, counters.words["trail"])
        waiting = deque((index, 1_000 * index) for index in range(1, ROWS + 101))
        record_reached(waiting, ROWS + 50, 10**9, trail)
        words = tuple(counters.words["trail"])
        count = trail.snapshot().count

    assert count == ROWS + 50
    assert len(waiting) == 50
    assert took_ns(words, 50) is None
    assert took_ns(words, ROWS + 51) is None
    for index in (51, 52, ROWS, ROWS + 50):
        assert took_ns(words, index) == 10**9 - 1_000 * index


@pytest.mark.long
def test_a_command_is_followed_through_a_cluster(tmp_path, capsys):
    directory = tmp_path / "cluster"
    with three_replicas(tmp_path) as cluster:
        assert call(["trace", str(directory)]) == 1
        assert "send a command first" in " ".join(capsys.readouterr().err.split())
        with BlockingClient.connect(cluster.layout.addresses) as client:
            for _ in range(150):  # From the hundredth on, followers apply several at a time.
                client.ask("book", Ledger.deposit("a", 1))
            last = cluster.counter(cluster.leader(), "commit_index")
            wait_until(
                lambda: all(cluster.counter(id, "applied_index") >= last for id in (1, 2, 3)),
                "all have applied the last command",
            )
    hops = traced(directory, commands_of(directory / "replica-1")[-1], capsys)["hops"]
    leader = hops[0]["replica"]
    own = {hop["step"]: hop["at_ns"] for hop in hops if hop["replica"] == leader}
    synced_ns = min(
        hop["at_ns"] for hop in hops if hop["replica"] != leader and hop["process"] == "journal"
    )
    times_ns = [own["sequences it"], own["sends it to followers"], synced_ns]
    times_ns += [own["has a follower's answer"], own["applies it"], own["has the reply"]]
    assert times_ns == sorted(times_ns)

    assert call(["trace", str(directory / leader), "--json"]) == 0
    recent = json.loads(capsys.readouterr().out)
    assert 0 < recent["median"]["took_ns"] <= recent["slowest"]["took_ns"]
    assert {hop["replica"] for hop in recent["median"]["hops"]} == {leader}
    assert call(["trace", str(directory)]) == 0
    assert "journal writes and syncs it" in capsys.readouterr().out
    assert call(["trace", str(directory), "0" * 32]) == 1


def test_an_entry_without_a_reply_of_its_own_does_not_take_that_of_the_next():
    rows = [Row(number, 0, 100 * number, 100 * number + 5) for number in (1, 2, 3)]
    rings = {"ingress": rows, "apply": rows, "egress": rows[::2]}
    assert by_duration([Trails(Path(), rings, {1: 100, 2: 200, 3: 300})]) == [(5, 1), (5, 3)]
