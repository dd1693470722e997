"""Smoke test for the benchmark of threads that share one client or have one each."""

import pytest

from leftfold.tools.benchmarks import threads

pytestmark = pytest.mark.long


def test_both_ways_are_measured(capsys: pytest.CaptureFixture[str]) -> None:
    results = threads.run(threads=3, commands=10, runs=1)
    threads.show(results)

    assert results["shared"][0] > 0 and results["own"][0] > 0
    assert "3 threads" in capsys.readouterr().out
