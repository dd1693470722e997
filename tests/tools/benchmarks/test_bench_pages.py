"""Smoke test for the benchmark of pages."""

import pytest

from leftfold.tools.benchmarks import pages


@pytest.mark.long
def test_every_order_is_measured(capsys):
    report = pages.run(actors=2000, pages=3)
    pages.show(report)

    assert report["page_us"].keys() == pages.TITLES.keys() and min(report["page_us"].values()) > 0
    assert "among 2,000 actors" in capsys.readouterr().out
