"""The benchmark of messages over sockets runs."""

import pytest

from leftfold.tools.benchmarks import message_calls
from leftfold.tools.benchmarks.load.messages_app import orders


@pytest.mark.long
def test_a_short_run_times_each_client(tmp_path):
    rows = message_calls.run(items=1, runs=1, directory=tmp_path)["cpu_us"][1]
    assert len(rows) == 10
    assert all(row.keys() == orders(0).keys() and min(row.values()) > 0 for row in rows.values())
