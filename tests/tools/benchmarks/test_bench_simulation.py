"""Smoke test for the `simulate` benchmark."""

import pytest

from leftfold.tools.benchmarks import simulation

pytestmark = pytest.mark.long


def test_simulation_is_timed(capsys: pytest.CaptureFixture[str]) -> None:
    results = simulation.run(histories=5, runs=1)
    simulation.show(results)

    assert results["commands_per_s"]["cpu"][0] > 0
    assert "commands per second" in capsys.readouterr().out
