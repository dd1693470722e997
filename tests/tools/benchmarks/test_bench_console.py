"""Smoke test for the console benchmark."""

import pytest

from leftfold.tools.benchmarks import console

pytestmark = pytest.mark.long


def test_three_clicks_are_timed(capsys: pytest.CaptureFixture[str]) -> None:
    results = console.run(commands=200, actors=10, runs=2)
    console.show(results)

    assert [len(clicks) for clicks in results["runs"]] == [3, 3]
    assert "previous change" in capsys.readouterr().out
