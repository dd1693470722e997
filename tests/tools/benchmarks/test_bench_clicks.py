"""Smoke test for the clicks benchmark, which also runs the browser client in Node.js."""

import shutil
from pathlib import Path

import pytest

from leftfold.tools.benchmarks import clicks as bench_clicks


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("node"), reason="install Node.js, 20.10 or later")
def test_leftfold_is_measured_and_missing_systems_are_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    report = bench_clicks.run(tmp_path, players=20, clicks=25, runs=1)
    bench_clicks.show(report)

    (results,) = report["runs"]["leftfold"]
    assert 0 < results["p50_ms"] <= results["p99_ms"] and results["to_all_p50_ms"] > 0
    assert set(report["absent"]) == {"Colyseus", "Socket.IO"}
    assert "not measured: Colyseus: npm install" in capsys.readouterr().out
    assert "@colyseus/core@0.18" in report["absent"]["Colyseus"]
