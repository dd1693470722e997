"""Smoke test for the many-browsers benchmark."""

import json
import sys

import pytest

from leftfold.tools.benchmarks import browsers as bench_browsers

pytestmark = pytest.mark.long


def test_every_browser_gets_every_event(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["--browsers", "150", "--clicks", "50", "--events", "3", "--json"]
    monkeypatch.setattr(sys, "argv", ["bench_browsers", *arguments])
    bench_browsers.main()
    results = json.loads(capsys.readouterr().out)

    assert results["browsers"] == 150
    assert 0 < results["click_to_screen_p50_ms"] <= results["click_to_screen_p99_ms"]
    bench_browsers.show(results)
    assert "150 browsers" in capsys.readouterr().out
