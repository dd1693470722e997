"""The benchmark of `leftfold sql` runs, and checks its own answers."""

import pytest

from leftfold.tools.benchmarks import sql


@pytest.mark.campaign
def test_both_statements_are_timed(capsys: pytest.CaptureFixture[str]) -> None:
    found = sql.run(actors=300, runs=1)
    sql.show(found)

    assert [len(runs) for runs in found["seconds"].values()] == [1, 1]
    assert "from Account" in capsys.readouterr().out
