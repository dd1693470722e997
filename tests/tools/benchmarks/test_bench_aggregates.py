"""Smoke test for the comparison of one domain model on three systems."""

import pytest

from leftfold.tools.benchmarks import aggregates


@pytest.mark.long
@pytest.mark.parametrize("system", aggregates.SYSTEMS)
def test_a_system_runs_each_load_and_keeps_its_totals(system, capsys):
    report = aggregates.run(clients=2, lines=5, seconds=0.01, runs=1, only=[system])
    if reason := report["absent"].get(system):
        pytest.skip(reason)
    aggregates.show(report)

    (results,) = report["systems"][system]
    assert [*results] == ["one client", "uncontended", "contended"]
    assert all(load["per_s"] > 0 for load in results.values())
    assert results["uncontended"]["conflicts_per_command"] == 0
    assert "uncontended" in capsys.readouterr().out


def test_it_says_how_to_install_a_rival(monkeypatch, capsys):
    monkeypatch.setattr(aggregates, "find_spec", lambda name: None)
    aggregates.show(aggregates.run(only=["zodb"]))

    assert "Not measured: zodb: pip install ZEO." in capsys.readouterr().out
