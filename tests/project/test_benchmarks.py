"""Each benchmark has a short form that a test runs, so the command published with its results keeps
working."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from paths import ROOT, TESTS

from leftfold.tools.benchmarks import replica as bench_replica

BENCHMARKS = sorted(
    path.stem for path in (ROOT / "tools/benchmarks").glob("*.py") if path.stem != "__init__"
)
ELSEWHERE = {"replica": "test_benchmarks.py"}
"""The test that runs a benchmark, if it is not the test of the same name."""


@pytest.mark.parametrize("name", BENCHMARKS)
def test_each_benchmark_is_run_by_a_test(name: str) -> None:
    (test,) = TESTS.rglob(ELSEWHERE.get(name, f"test_bench_{name}.py"))
    text = test.read_text()

    assert any(f"{name}{call}" in text for call in (".main(", ".run(", '", "--json')), text


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "module", "package"),
    [
        ("export", "nats", "nats-py"),
        ("browsers", "picows", "picows"),
        ("failover", "httptools", "httptools"),
    ],
)
def test_a_benchmark_says_which_package_it_lacks(
    name: str, module: str, package: str, tmp_path: Path
) -> None:
    (tmp_path / "sitecustomize.py").write_text(f"import sys; sys.modules[{module!r}] = None")
    command = [sys.executable, "-P", "-m", f"leftfold.tools.benchmarks.{name}"]
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    assert result.returncode == 1
    (line,) = result.stderr.splitlines()
    assert line.startswith("This benchmark needs ") and package in line


@pytest.mark.long
def test_the_short_form_of_the_replica_benchmark_runs(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(bench_replica, "SINGLES", 50)
    arguments = ["bench_replica", "--commands", "5000", "--runs", "1", "--json"]
    monkeypatch.setattr(sys, "argv", arguments)
    bench_replica.main()
    results = json.loads(capsys.readouterr().out)

    assert results["commands"] == 5000
    restarted = results["median"].pop("restarted_per_s")
    replay_s = results["median"]["restart_s"] - results["median"]["empty_start_s"]
    assert restarted == pytest.approx(5500 / replay_s)  # Negative if the restart was faster.
    assert all(value > 0 for value in results["median"].values())
    assert {"transfers_per_s", "latency_p99_us", "replayed_per_s"} <= results["median"].keys()
