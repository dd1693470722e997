"""Each kind of lookup finds what SQLite finds, and both are timed."""

import pytest
from attrs import evolve

from leftfold.tools.benchmarks import lookups


@pytest.mark.long
def test_each_kind_is_checked_and_timed(capsys):
    results = lookups.run(loans=4_000, rounds=1)
    lookups.show(results)

    assert results["kinds"].keys() == lookups.KINDS.keys()
    assert all(result["sqlite_cpu_ns"] > 0 for result in results["kinds"].values())
    assert f"{results['mean_ratio']:.2f}" in capsys.readouterr().out


@pytest.mark.campaign
def test_a_result_that_differs_from_sqlite_stops_the_run(monkeypatch):
    name, kind = next(iter(lookups.KINDS.items()))
    monkeypatch.setitem(lookups.KINDS, name, evolve(kind, run=lambda _: []))

    with pytest.raises(AssertionError, match="and SQLite"):
        lookups.run(loans=2_000, rounds=1)


def test_too_few_loans_are_refused():
    with pytest.raises(SystemExit, match="--loans is 2000 to 100000"):
        lookups.main(["--loans", "10"])
