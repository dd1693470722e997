"""The benchmark of the cost of recording metrics: a short run, and its statistics."""

import json
import random
import sys

import pytest

from leftfold.tools.benchmarks import recording as bench_recording
from leftfold.tools.benchmarks.recording import LOADS, interval, trimmed_mean, verdict

pytestmark = pytest.mark.long


def test_a_pair_compares_a_replica_that_records_with_one_that_does_not(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["bench_recording", "--pairs", "2", "--commands", "2000", "--json"]
    monkeypatch.setattr(sys, "argv", arguments)
    bench_recording.main()
    results = json.loads(capsys.readouterr().out)

    assert results["pairs"] == 2
    for name in LOADS:
        comparison = results[name]
        assert comparison["on_us"] > 0
        assert comparison["off_us"] > 0
        assert comparison["low"] <= comparison["overhead"] <= comparison["high"]
        assert len(comparison["each"]) == 2
        assert comparison["verdict"] == verdict(comparison["low"], comparison["high"])
    parts = results["from_its_parts"]
    assert parts["figures"] > 10, "every hop records"
    assert parts["low"] <= parts["overhead"] <= parts["high"]


def test_the_confidence_interval_has_its_nominal_coverage() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    covered = 0
    for _ in range(60):
        low, high = interval([rng.gauss(0.03, 0.05) for _ in range(20)])
        covered += low <= 0.03 <= high

    assert covered >= 44, "too few of the 60 intervals at 95% contain the mean"


def test_the_trimmed_mean_ignores_an_outlier() -> None:
    assert trimmed_mean([0.02] * 9 + [7.0]) == pytest.approx(0.02)
    assert trimmed_mean([0.5]) == 0.5


def test_the_verdict_considers_the_whole_interval() -> None:
    assert verdict(-0.01, 0.05) == "at most 5%"
    assert verdict(0.01, 0.06) == "not decided"
    assert verdict(0.051, 0.06) == "more than 5%"
