"""Smoke test for the export and import benchmark."""

import pytest

from leftfold.tools.benchmarks import export


@pytest.mark.long
def test_exporter_bare_publisher_and_importer_are_measured(capsys):
    results = export.run(1_000, 1, 1_000)
    export.show(results)

    assert [len(rates) for rates in results.values()] == [1, 1, 1, 4]
    assert "exporter / bare: " in capsys.readouterr().out
