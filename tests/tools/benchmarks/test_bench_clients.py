"""Smoke test for the many-clients benchmark."""

import pytest

from leftfold.tools.benchmarks import clients
from leftfold.tools.benchmarks.rivals.redis_server import missing


@pytest.mark.long
def test_every_result_is_measured_and_shown(capsys):
    if missing():
        pytest.skip(missing())
    results = clients.run(0.05, 1, loads=[(5, 2)])
    clients.show(results)

    (row,) = results["rows"]
    assert row["redis"][0] > 0 and row["leftfold"][0] > 0
    assert "A sync of this disk" in capsys.readouterr().out


@pytest.mark.long
def test_on_a_slow_disk_both_wait_and_all_clients_share_a_sync():
    if missing():
        pytest.skip(missing())
    alone, many = clients.run(0.3, 1, loads=[(1, 1), (20, 1)], slower_ms=20)["rows"]

    assert max(*alone["redis"], *alone["leftfold"]) <= 50
    assert many["leftfold"][0] > alone["leftfold"][0]
