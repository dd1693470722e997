"""Smoke test for the comparison with Redis."""

import json
import sys
from typing import Any

import pytest

from leftfold.tools.benchmarks import redis as bench_redis
from leftfold.tools.benchmarks.rivals import redis_server

pytestmark = pytest.mark.long


def test_all_three_servers_are_measured_in_one_run(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    if reason := redis_server.missing():
        pytest.skip(reason)
    arguments = [
        "--commands",
        "20000",
        "--singles",
        "500",
        "--clients",
        "10",
        "--runs",
        "2",
        "--json",
    ]
    monkeypatch.setattr(sys, "argv", ["bench_redis", *arguments])
    bench_redis.main()
    results: dict[str, Any] = json.loads(capsys.readouterr().out)

    for name, (over, under) in bench_redis.RATIOS.items():
        ratios = [a / b for a, b in zip(results["runs"][over], results["runs"][under], strict=True)]
        assert results["runs"][name] == pytest.approx(ratios) and min(ratios) > 0
    assert all(len(values) == 2 and min(values) > 0 for values in results["runs"].values())
    bench_redis.show(results)
    assert "transfers_by_redis" in capsys.readouterr().out


def test_without_redis_it_says_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(redis_server.shutil, "which", lambda name: None)
    monkeypatch.setattr(sys, "argv", ["bench_redis"])

    with pytest.raises(SystemExit, match="apt install redis-server"):
        bench_redis.main()
