"""Smoke test for the idle-replica benchmark: its results are present and consistent."""

import json
import sys

import pytest

from leftfold.runtime.replica.topology import PROCESSES
from leftfold.tools.benchmarks import idle as bench_idle

pytestmark = pytest.mark.long


def test_every_process_is_in_the_sum(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["bench_idle", "--seconds", "1", "--settle", "0.1", "--json"]
    monkeypatch.setattr(sys, "argv", arguments)
    bench_idle.main()
    results = json.loads(capsys.readouterr().out)

    assert results["percent"].keys() == {*PROCESSES, "supervisor"} == results["pss_bytes"].keys()
    assert results["percent_of_a_core"] == pytest.approx(sum(results["percent"].values()))
    assert 0 < results["percent_of_a_core"]
    assert all(wakes >= 0 for wakes in results["wakes_per_s"].values())
    bench_idle.show(results)
    assert "of one core" in capsys.readouterr().out
