"""Smoke test for the benchmark of jobs."""

import pytest

from leftfold.tools.benchmarks import jobs

pytestmark = pytest.mark.long


def test_every_figure_is_measured(capsys):
    report = jobs.run(bets=5_000, runs=1)
    jobs.show(report)

    assert report["runs"][0].keys() == jobs.FIGURES.keys() and min(report["runs"][0].values()) > 0
    assert "job / loop" in capsys.readouterr().out
