"""Smoke test for the records benchmark."""

import pytest

from leftfold.tools.benchmarks import records


@pytest.mark.long
def test_records_are_measured_in_a_dict_and_in_a_table(capsys):
    results = records.run(40_000, 1)
    records.show(results)

    assert min(results["transfer_us"].values()) > 0
    assert "snapshot_s" in capsys.readouterr().out
