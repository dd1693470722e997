"""Smoke test for the benchmark of the paths that no other one times."""

import pytest

from leftfold.tools.benchmarks import breadth


@pytest.mark.long
@pytest.mark.parametrize("group", breadth.GROUPS)
def test_each_path_is_measured_next_to_its_floor(group, capsys):
    sizes = breadth.Sizes(actors=200, releases=2, subscriptions=40, records=100)
    results = breadth.run(sizes, [group], ["carrier"])
    breadth.show(results)

    assert results["rows"]
    assert all(row["amount"] > 0 and row["floor_amount"] > 0 for row in results["rows"])
    assert "ratio" in capsys.readouterr().out
