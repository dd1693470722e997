"""Threads with one client and with one each, in short: both rates are there."""

import pytest

from leftfold.tools.benchmarks import threads

pytestmark = pytest.mark.campaign


def test_both_ways_are_measured(capsys: pytest.CaptureFixture[str]) -> None:
    found = threads.run(threads=3, commands=10, runs=1)
    threads.show(found)

    assert found["shared"][0] > 0 and found["own"][0] > 0
    assert "3 threads" in capsys.readouterr().out
