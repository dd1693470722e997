"""Smoke test for the benchmark of the web server's rates."""

import pytest

from leftfold.tools.benchmarks import web_rates


@pytest.mark.long
def test_each_front_is_measured_or_named_as_missing(tmp_path, capsys):
    report = web_rates.run(web_rates.Load(users=1, connections=4, seconds=1), 1, tmp_path)
    web_rates.show(report)

    fronts = {*web_rates.LOGINS, *web_rates.RIVALS, web_rates.PAGES}
    assert report["runs"].keys() == fronts - report["absent"].keys()
    assert all(min(results.values()) > 0 for (results,) in report["runs"].values())
    assert "FastAPI" in capsys.readouterr().out
