"""Smoke test for the live-query benchmark."""

import pytest

from leftfold.tools.benchmarks import live_queries

pytestmark = pytest.mark.long


def test_live_queries_are_timed_with_and_without_idle_ones(
    capsys: pytest.CaptureFixture[str],
) -> None:
    results = live_queries.run(idle=20, clicks=4)
    live_queries.show(results)

    assert [min(case.values()) > 0 for case in results["cases"].values()] == [True, True]
    assert "with 20 idle queries" in capsys.readouterr().out
