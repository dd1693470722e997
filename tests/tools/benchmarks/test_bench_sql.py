"""Smoke test for the `leftfold sql` benchmark, which checks its own query results."""

import pytest

from leftfold.tools.benchmarks import sql


@pytest.mark.long
def test_each_statement_is_timed(capsys: pytest.CaptureFixture[str]) -> None:
    results = sql.run(actors=300, runs=1)
    sql.show(results)

    assert [len(runs) for runs in results["seconds"].values()] == [1] * 4
    assert "from Account" in capsys.readouterr().out
