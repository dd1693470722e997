"""Smoke test for the placement benchmark: its results are present and consistent."""

import json
import os
import sys

import pytest

from leftfold.runtime.replica.topology import PROCESSES
from leftfold.tools.benchmarks import placement as bench_placement

pytestmark = pytest.mark.long


def test_each_profile_that_fits_this_machine_is_measured(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = [
        "bench_placement",
        "--commands",
        "2000",
        "--singles",
        "50",
        "--runs",
        "1",
        "--json",
    ]
    monkeypatch.setattr(sys, "argv", arguments)
    bench_placement.main()
    results = json.loads(capsys.readouterr().out)

    few = len(os.sched_getaffinity(0)) < len(PROCESSES)
    assert list(results["medians"]) == ["shared", "spread", *([] if few else ["dedicated"])]
    for medians in results["medians"].values():
        cpu_us = [medians[f"{name}_cpu_us_per_single"] for name in PROCESSES]
        assert all(spent > 0 for spent in cpu_us)
        assert medians["cpu_us_per_single"] == pytest.approx(sum(cpu_us))
        assert 0 < medians["latency_p50_us"] <= medians["latency_p99_us"]
        assert medians["transfers_per_s"] > 0
    bench_placement.show(results)
    assert "CPU time per transfer" in capsys.readouterr().out
