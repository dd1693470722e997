"""The benchmark of a cluster with TLS runs, and its ratios compare the right turns."""

import pytest

from leftfold.tools.benchmarks import secure


def turns(*rates):
    return [{"per_s": rate} for rate in rates]


def test_postgresql_counts_with_its_faster_pool_and_round_by_round():
    load = {
        secure.TLS: turns(100, 400, 900),
        secure.PLAIN: turns(1000, 1000, 1000),
        "PostgreSQL, pool of 16": turns(10, 40, 90),
        "PostgreSQL, pool of 64": turns(50, 100, 450),
    }

    assert secure._against_postgresql(load) == 2


@pytest.mark.long
def test_each_system_is_measured_or_named_as_missing(capsys):
    report = secure.run(accounts=50, seconds=0.05, kills=1)
    secure.show(report)

    systems = 2 if report["absent"] else 2 + len(secure.POOLS)
    assert [len(each) for each in report["loads"].values()] == [systems, systems, systems, 2]
    assert all(wait_ms > 0 for (wait_ms,) in report["waits_ms"].values())
    assert "PostgreSQL" in capsys.readouterr().out
