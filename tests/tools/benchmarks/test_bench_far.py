"""The short form of the benchmark of distant replicas."""

import pytest
from processes.turns import CLUSTER_TURNS

from leftfold.tools.benchmarks import far


@pytest.mark.long
@pytest.mark.timeout(400)
def test_each_part_feels_the_simulated_network(tmp_path, capsys):
    CLUSTER_TURNS.wait()
    settings = far.Settings(round_trips_ms=[70], commands=3, quiet_s=0, megabytes=20, restarts=1)
    results = far.run(settings, parent=tmp_path)

    parts = results["parts"]
    assert [row["system"] for row in parts["quiet"]] == results["systems"]
    assert all(row["median_ms"] > 72 for row in parts["commands"])
    assert 0 < parts["snapshot"][0]["share_of_link"] < 1.2
    assert [*tmp_path.iterdir()] == []
    far.show(results)
    assert "near after s" in capsys.readouterr().out
