"""`status` names a damaged batch, although no replica becomes ready while the cluster waits for it."""

import json
from unittest import mock

from leftfold.shm import Snapshot
from leftfold.tools.commands import status
from leftfold.tools.metrics.sample import Reading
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
    reading = Reading(tmp_path, 0, record, {"consensus": Snapshot({"leader": 0}, {}, {})})
    reply = {"leader": 0, "damaged_batch": "Start replica 3."}

    with mock.patch.object(status, "AdminClient") as connect:
        connect().__enter__().control().body = json.dumps(reply)
        report = status.make_report(tmp_path, reading, reading)

    assert "Start replica 3." in status.show(report).renderables[0].plain
