"""`status` names a damaged batch, although no replica becomes ready while the cluster waits for it."""

import json
from types import SimpleNamespace
from unittest import mock

from leftfold.tools.commands import status
from leftfold.tools.replicas import admin_client


def test_a_replica_that_is_not_ready_is_asked_about_a_damaged_batch(tmp_path, monkeypatch):
    record = {
        "state": "replaying",
        "generation": 2,
        "pids": {"supervisor": 0},
        "address": "mock",
        "port": 1,
    }
    (tmp_path / "replica.json").write_text(json.dumps(record))
    monkeypatch.setattr(admin_client, "is_leftfold", lambda _: True)
    consensus = SimpleNamespace(counters={"leader": 0}, histograms={})
    sample = SimpleNamespace(at_s=0, roles={"consensus": consensus})
    reply = {"leader": 0, "damaged_batch": "Start replica 3."}

    with mock.patch.object(status, "AdminClient") as connect:
        connect().__enter__().control().body = json.dumps(reply)
        report = status.make_report(tmp_path, sample, sample)

    assert "Start replica 3." in status.show(report).renderables[0].plain
