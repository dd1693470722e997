"""The short form of the benchmark of a grown app."""

import json

import pytest
from processes.turns import CLUSTER_TURNS

from leftfold.tools.benchmarks import grown


@pytest.mark.long
def test_each_step_is_measured(capsys: pytest.CaptureFixture[str]) -> None:
    CLUSTER_TURNS.wait()
    grown.main(["--accounts", "2000", "--json"])

    waits = json.loads(capsys.readouterr().out)["waits_ms"]["this"]
    assert waits.keys() == grown.TITLES.keys()
    assert all(waits[step] > 0 for step in grown.STEPS)
