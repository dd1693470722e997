"""Smoke test for the mirror's benchmark."""

import pytest

from leftfold.tools.benchmarks import mirror
from leftfold.tools.benchmarks.rivals import postgresql_bank


@pytest.mark.long
@pytest.mark.skipif(bool(postgresql_bank.missing()), reason="needs PostgreSQL's server")
def test_the_first_load_and_the_lag_are_measured(capsys):
    results = mirror.run(1_000, [1_000], 2, 0)
    mirror.show(results)

    assert results["rates"][1_000]["lag_s"] > 0
    assert "times COPY's" in capsys.readouterr().out
