"""The short form of the benchmark of releases that convert a large model."""

import json

import pytest
from processes.turns import CLUSTER_TURNS

from leftfold.tools.benchmarks import model_releases


@pytest.mark.long
def test_each_release_is_measured(capsys: pytest.CaptureFixture[str]) -> None:
    CLUSTER_TURNS.wait()
    model_releases.main(["--orders", "2000", "--json"])

    results = json.loads(capsys.readouterr().out)
    for change in model_releases.CHANGES:
        times = results["attributes_ms"][change]
        assert times["release"] > 0
        assert times["rollback"] > 0
    assert all(results["upcasters_ms"][name] > 0 for name in model_releases.UPCASTERS)
    model_releases.show(results)
    assert "renames an attribute" in capsys.readouterr().out
