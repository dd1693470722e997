"""The short form of the benchmark of the tools on a large model."""

import pytest
from processes.turns import CLUSTER_TURNS

from leftfold.tools.benchmarks import objects
from leftfold.tools.benchmarks.rivals import postgresql_bank


@pytest.mark.long
@pytest.mark.skipif(bool(postgresql_bank.missing()), reason="needs PostgreSQL's server")
def test_each_tool_is_measured(capsys):
    CLUSTER_TURNS.wait()
    results = objects.run([1_000])
    objects.show(results)

    assert results["figures"][1_000].keys() == objects.TITLES.keys()
    assert all(figure > 0 for figure in results["figures"][1_000].values())
    assert "Folded" in capsys.readouterr().out
