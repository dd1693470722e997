"""Smoke test for the many-connections benchmark: all clients are served and stay connected."""

import json
import resource
import sys

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.tools.benchmarks import connections as bench_connections
from leftfold.tools.benchmarks.connections import Sizes

pytestmark = pytest.mark.long


def test_all_clients_are_served_and_memory_and_latency_are_reported(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = [
        "--connections",
        "300",
        "--sessions",
        "3001",
        "--active",
        "50",
        "--commands",
        "500",
    ]
    monkeypatch.setattr(sys, "argv", ["bench_connections", *arguments, "--json"])
    bench_connections.main()
    results = json.loads(capsys.readouterr().out)

    assert results["connections"] >= 250 and results["sessions"] >= 2951
    assert results["pss_bytes"].keys() == results["pss_bytes_before"].keys()
    assert len(results["pss_bytes"]) == 5 and min(results["pss_bytes"].values()) > 0
    for name in ("alone", "among_all"):
        assert results[name]["count"] == 500
        assert 0 < results[name]["p50_us"] <= results[name]["p99_us"] <= results[name]["max_us"]
    bench_connections.show(results)
    assert "among all" in capsys.readouterr().out


def test_a_low_open_file_limit_is_an_operator_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(which: int, limits: tuple[int, int]) -> None:
        raise ValueError("not allowed to raise maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda which: (100, 200))
    monkeypatch.setattr(resource, "setrlimit", refuse)
    with pytest.raises(OperatorError, match="ulimit"):
        bench_connections.run(Sizes())
