"""The short form of the benchmark of failovers."""

import shutil

import pytest
from processes.turns import CLUSTER_TURNS

from leftfold.tools.benchmarks import failover


@pytest.mark.long
def test_each_kind_of_client_is_timed(tmp_path, capsys):
    CLUSTER_TURNS.wait()
    results = failover.run(kills=1, freezes=1, parent=tmp_path)

    waits = results["waits_ms"]["this"]
    assert waits.keys() == failover.TITLES.keys() - (set() if shutil.which("node") else {"page"})
    assert all(len(each) == 1 and each[0] > 0 for each in waits.values())
    assert [*tmp_path.iterdir()] == []
    failover.show(results)
    assert "frozen: a FIX member" in capsys.readouterr().out
