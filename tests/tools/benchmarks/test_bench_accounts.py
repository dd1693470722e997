"""Smoke test for the many-accounts benchmark."""

import pytest

from leftfold.tools.benchmarks import accounts


@pytest.mark.long
def test_every_result_is_measured_and_shown(capsys):
    results = accounts.run([100], 1_000, 1)
    accounts.show(results)

    assert all(value > 0 for value in results["rows"][0]["this"][0].values())
    assert "transfers/s" in capsys.readouterr().out
