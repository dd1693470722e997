"""Smoke test for the state machine benchmark."""

import json
import sys

import pytest

from leftfold.tools.benchmarks import machine as bench_machine

pytestmark = pytest.mark.long


def run(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, *arguments: str
) -> str:
    monkeypatch.setattr(
        sys,
        "argv",
        ["bench_machine", "--commands", "6000", "--runs", "2", "--accounts", "50", *arguments],
    )
    bench_machine.main()
    return capsys.readouterr().out


def test_the_total_and_its_parts_are_measured(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    results = json.loads(run(capsys, monkeypatch, "--json"))

    assert results["commands"] == 6_000 and len(results["runs"]["machine_ns"]) == 2
    for times in (results["least"], results["median"]):
        parts = sum(times[f"{part}_ns"] for part in ("decode", "handler", "encode", "rest"))
        assert times["machine_ns"] == pytest.approx(parts) and parts > 0
    assert results["python_by_machine"] > 0


def test_without_json_it_prints_a_table(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    output = run(capsys, monkeypatch)

    assert "6,000 transfers between 50 accounts" in output and "times as long" in output


def test_every_transfer_is_answered_and_kept_up_to_the_window() -> None:
    work = bench_machine.work_of(20_000, 50)
    machine = work.machine(False)
    bench_machine.fold(machine, work.entries)
    sessions = list(machine.state.sessions)

    assert sum(session.last for session in sessions) == 20_000
    assert {len(session.replies) for session in sessions} == {bench_machine.UNANSWERED_MAX}
    assert not machine.state.quarantined and len(work.entries) == 8
