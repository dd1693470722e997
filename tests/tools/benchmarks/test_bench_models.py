"""The short form of the benchmark of an undeclared model."""

import json

import pytest
from processes.turns import CLUSTER_TURNS

from leftfold.tools.benchmarks import models


@pytest.mark.long
def test_each_step_is_measured(capsys: pytest.CaptureFixture[str]) -> None:
    CLUSTER_TURNS.wait()
    models.main(["--orders", "2000", "--crowd", "2000", "--json"])

    results = json.loads(capsys.readouterr().out)
    assert results["command_us"].keys() == {"1000", "2000"}
    assert all(0 < both["plain"] < both["leftfold"] for both in results["command_us"].values())
    assert results["storage_ms"].keys() == models.STEPS.keys()
    assert results["waits_ms"].keys() == {"20", "1"}
    for both in results["waits_ms"].values():
        assert all(both[kind][step] > 0 for kind in models.KINDS for step in models.PAUSES)
