"""The benchmark of clicks in a short form, which also runs the browsers' client in Node.js."""

import shutil
from pathlib import Path

import pytest

from leftfold.tools.benchmarks import clicks as bench_clicks


@pytest.mark.campaign
@pytest.mark.skipif(not shutil.which("node"), reason="install Node.js, 20.10 or later")
def test_leftfold_is_measured_and_what_is_not_installed_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    found = bench_clicks.run(tmp_path, players=20, clicks=25, runs=1)
    bench_clicks.show(found)

    (figures,) = found["runs"]["leftfold"]
    assert 0 < figures["p50_ms"] <= figures["p99_ms"] and figures["to_all_p50_ms"] > 0
    assert set(found["absent"]) == {"Colyseus", "Socket.IO"}
    assert "not measured: Colyseus: npm install" in capsys.readouterr().out
    assert "@colyseus/core@0.18" in found["absent"]["Colyseus"]
