"""Smoke test for the benchmark of the paths that no other one times."""

import sys

import pytest

from leftfold.tools.benchmarks import breadth
from leftfold.tools.benchmarks.paths.costs import cost_of


def test_the_peak_memory_is_the_programs_own(tmp_path):
    small, large = (
        cost_of([sys.executable, "-S", "-c", f"b'x' * ({mib} << 20)"], tmp_path) for mib in (0, 30)
    )

    assert 20 < large.peak_mib - small.peak_mib < 40


@pytest.mark.long
@pytest.mark.parametrize("group", breadth.GROUPS)
def test_each_path_is_measured_next_to_its_floor(group, capsys):
    sizes = breadth.Sizes(actors=200, releases=2, subscriptions=40, records=100)
    results = breadth.run(sizes, [group], ["carrier"])
    breadth.show(results)

    assert results["rows"]
    assert all(row["amount"] > 0 and row["floor_amount"] > 0 for row in results["rows"])
    assert "ratio" in capsys.readouterr().out
