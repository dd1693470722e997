"""Smoke test for the large-state benchmark: all parts run, and their results are consistent."""

import json
import sys
from itertools import product
from typing import Any

import pytest

from leftfold.tools.benchmarks import large_state as bench_large_state

pytestmark = pytest.mark.long


def test_all_parts_at_a_hundredth_of_their_size(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes = ["--commands", "20000", "--accounts", "10000", "--tail", "2000", "--seconds", "1"]
    monkeypatch.setattr(sys, "argv", ["bench_large_state", *sizes, "--runs", "2", "--json"])
    monkeypatch.setattr(bench_large_state, "FULL_LOAD", 20_000)
    throughput = bench_large_state.load.throughput
    monkeypatch.setattr(  # Encoding the commands for the real peak would take a minute.
        bench_large_state.load,
        "throughput",
        lambda *arguments, **options: throughput(*arguments, **options) | {"per_second": 20_000},
    )
    bench_large_state.main()
    results: dict[str, Any] = json.loads(capsys.readouterr().out)
    bench_large_state.show(results)
    assert "echo server" in capsys.readouterr().out
    assert results["log"]["commands"] == 20_000
    assert 0 < results["log"]["log_bytes_per_command_over_the_body"] < 200
    for shape in bench_large_state.SHAPES:
        recovery = results["snapshot"][shape.name]
        assert 0 < recovery["until_restoring_s"] <= recovery["recovery_s"]
        measured = results["service"][shape.name]
        for load, window in product(
            (measured, *measured["other_rates"]), ("floor", "without", "with")
        ):
            latency = load[window]
            assert latency["commands"] == load["floor"]["commands"] > 0
            assert 0 < latency["p50_ms"] <= latency["p99_ms"] <= latency["p999_ms"]
            assert latency["p999_ms"] <= latency["max_ms"]
            assert 0 <= latency["steal_percent"] <= 100
            assert window == "floor" or latency["logic_busy_percent"] > 0
        assert [load["floor"]["per_second"] for load in measured["other_rates"]] == [20_000]
        assert len(measured["runs"]) == 2
        assert measured["without"] in measured["runs"]
        assert measured["fork_ms"] > 0
        assert measured["with"]["snapshot_s"] > 0 == measured["without"]["snapshot_s"]
