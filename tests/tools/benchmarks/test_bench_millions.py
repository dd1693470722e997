"""Smoke test for the benchmark of ten million actors."""

import pytest

from leftfold.tools.benchmarks import millions


@pytest.mark.long
def test_every_result_is_measured_and_shown(capsys):
    results = millions.run([1_050], 0.01)
    millions.show(results)

    assert all(results["rows"][0][name] > 0 for name in millions.ROWS)
    assert "a restart" in capsys.readouterr().out
