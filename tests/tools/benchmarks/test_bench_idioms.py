"""Smoke test for the benchmark of everyday idioms."""

import pytest

from leftfold.tools.benchmarks import idioms


@pytest.mark.long
def test_idioms_are_measured_at_two_sizes(capsys):
    results = idioms.run(100, 2_000, 1)
    idioms.show(results)

    assert results["2000"]["actor_us"]["empty_a_local_set"] > 0
    assert "move to another actor" in capsys.readouterr().out
