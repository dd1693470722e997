"""An app of 0.10.0 without any option is upgraded, although its log has a release that is no longer
accepted."""

import json

import pytest
from lossy_store import LAST, run, serving
from stores import HERE, unpack

from leftfold.actors.protocol.rules import NEWEST

ANN = "Customer", "ann"
AFTER_THE_LOSS = {"invoices": [{"net": 100, "total": 125}]}


def check(running, edition):
    assert edition in run(running, "call", *ANN, "edition")
    assert json.loads(run(running, "state", *ANN))["state"] == AFTER_THE_LOSS
    assert json.loads(run(running, "upgrade", "--json"))["rules"] == NEWEST


@pytest.mark.campaign
def test_it_replays_without_a_snapshot_rolls_back_and_is_strict_from_then_on(tmp_path):
    data = tmp_path / "replica"
    unpack(HERE / "529cadd", "lossy", "killed", data)
    assert not any(data.rglob("*.lfs"))

    with serving(data, LAST) as running:
        check(running, "last")
        run(running, "upgrade", "--back")
        check(running, "lossy")

    with serving(data, LAST.replace("125", "130")) as running:
        assert "Invoice.total would change when it is loaded" in running.output()
        check(running, "lossy")
