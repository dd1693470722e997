"""Smoke test for the transactions benchmark."""

import tarfile
from pathlib import Path

import pytest

from leftfold.tools.benchmarks import transactions
from leftfold.tools.benchmarks.load.plain_bank_app import Holder, app
from leftfold.tools.benchmarks.plain import Driver


@pytest.mark.long
def test_every_row_is_compared_with_the_other_release(tmp_path, capsys):
    with tarfile.open(Path(__file__).parents[2] / "released/1acb925/leftfold.tar.xz") as tar:
        tar.extractall(tmp_path, filter="data")
    report = transactions.run(tmp_path, runs=1, entries=2, accounts=2000)
    transactions.show(report)

    assert report["cpu_ns"].keys() == transactions.TIMED.keys()
    assert all(row["ratio"] > 0 for row in report["cpu_ns"].values())
    assert 0 < report["rollback_ns"]["median"] <= report["rollback_ns"]["max"]
    assert "a Table of 2,000 keys is rolled back" in capsys.readouterr().out


def test_the_rollback_of_a_deletion_does_not_rebuild_a_nearly_full_table():
    def first_rollback_ns():
        driver = Driver(app)
        driver.apply([("large", Holder.fill_table(510_000))])
        return driver.apply([("large", Holder.delete_and_reject(3))])

    # CPU time, and the best of several tries: it takes microseconds, and a rebuild over 5 ms.
    assert any(first_rollback_ns() < 1_000_000 for _ in range(5))
