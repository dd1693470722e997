"""Smoke tests for `leftfold bench`: it reports results, and names the systems that are missing."""

import json
import os
from functools import partial
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from processes.cluster import STEADY_FLAGS

from leftfold.shm import leftovers
from leftfold.tools.benchmarks import ring as bench_ring
from leftfold.tools.benchmarks.measure import ring_latency
from leftfold.tools.cli import EXIT_OPERATOR, EXIT_USAGE, call
from leftfold.tools.commands import bench
from leftfold.tools.metrics.percentile_curves import Curve
from leftfold.tools.replicas.local_cluster import Members

RING = "bench ring --messages 2000 --native-messages 5000 --runs 1 --rate 4000 --seconds 0.1"
REPLICA = "bench replica --commands 2000 --rate 1000 --seconds 1"


def run_bench(capsys: pytest.CaptureFixture[str], arguments: str, svg: Path) -> dict[str, Any]:
    code = call([*arguments.split(), "--json", "--svg", str(svg)])
    output = capsys.readouterr()

    assert code == 0, output.err
    results: dict[str, Any] = json.loads(output.out)
    return results


def curves_in(svg: Path) -> int:
    return len(ElementTree.parse(svg).findall("{http://www.w3.org/2000/svg}polyline"))


@pytest.mark.long
def test_a_ring_is_compared_with_other_queues(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    results = run_bench(capsys, RING, tmp_path / "ring.svg")

    assert set(results["latency"]) == set(ring_latency.systems()) <= set(results["messages_per_s"])
    for latency in results["latency"].values():
        assert latency["count"] == 400
        assert 0 < latency["p50_us"] <= latency["p99_us"] <= latency["max_us"]
    assert curves_in(tmp_path / "ring.svg") == len(results["latency"])
    assert leftovers(f"/leftfold-bench-{os.getpid()}") == []


def test_without_json_it_prints_tables_and_a_plot(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    native = {"batch": 8, "messages_per_s": {"in C": 2e8}, "absent": {"in Java": "no java"}}
    results = {"messages_per_s": {bench_ring.RING: 1e7}, "ring_is_faster_by": {}, "absent": []}
    monkeypatch.setattr(bench_ring, "run", lambda *args, **kwargs: results | {"native": native})
    monkeypatch.setattr(ring_latency, "measure", lambda name, *args: Curve(name, range(1000, 9000)))
    assert call(RING.split()) == 0
    output = capsys.readouterr().out

    assert "200,000,000" in output and "not measured: in Java: no java" in output
    assert "5 µs" in output and "●" in output and bench_ring.STANDARD in output


@pytest.mark.parametrize("present", [True, False])
@pytest.mark.long
def test_a_replica_is_compared_with_redis(
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    present: bool,
) -> None:
    if present and (reason := bench.missing()):
        pytest.skip(reason)
    if not present:
        monkeypatch.setattr(bench, "missing", lambda: "it is not installed")
    results = run_bench(capsys, REPLICA, tmp_path / "replica.svg")

    assert set(results["per_second"]) == {"leftfold"} | ({"redis"} if present else set())
    assert results["absent"] == ({} if present else {"redis": "it is not installed"})
    assert (
        len(results["latency"]) == len(results["per_second"]) == curves_in(tmp_path / "replica.svg")
    )
    for latency in results["latency"].values():
        assert latency["count"] == 1000
        assert 0 < latency["p50_us"] <= latency["p99_us"] <= latency["max_us"]


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        ("ring --rate 0", EXIT_USAGE),
        ("replica --seconds 0", EXIT_USAGE),
        ("replica --dir nowhere", EXIT_OPERATOR),
        ("--dir nowhere", EXIT_OPERATOR),
        ("accounts --dir /proc", EXIT_OPERATOR),
        ("replicas", EXIT_USAGE),
    ],
)
def test_a_bad_option_is_a_one_line_error(
    capsys: pytest.CaptureFixture[str], arguments: str, code: int
) -> None:
    assert call(["bench", *arguments.split()]) == code
    assert capsys.readouterr().err.count("\n") == 1


@pytest.mark.long
@pytest.mark.parametrize("with_redis", [True, False])
def test_without_a_subcommand_it_gives_an_overview(capsys, monkeypatch, tmp_path, with_redis):
    small_sizes = {
        "ACCOUNTS": (50,),
        "TRANSFERS": 1_000,
        "ROUND_S": 0.01,
        "ROUNDS": 1,
        "SINGLES": 10,
    }
    small_sizes |= {"BANK_ACCOUNTS": 50, "BANK_S": 0.01}
    for name, value in small_sizes.items():
        monkeypatch.setattr(bench, name, value)
    monkeypatch.setattr(bench.bench_cluster.etcd, "program", lambda: None)
    monkeypatch.setattr(bench.bench_cluster, "Members", partial(Members, arguments=STEADY_FLAGS))
    monkeypatch.setattr(
        bench.bench_clients, "run", partial(bench.bench_clients.run, loads=[(2, 1)])
    )
    if not with_redis:
        monkeypatch.setattr(bench, "missing", lambda: "it is not installed")
    elif reason := bench.missing():
        pytest.skip(reason)

    assert call(["bench", "--dir", str(tmp_path), *["--json"] * with_redis]) == 0
    output = capsys.readouterr()
    if with_redis:
        results = json.loads(output.out)
        assert results["bank"]["loads"]["transfer 1000"]["this"][0]["per_s"] > 0
        assert results["accounts"]["rows"][0]["this"][0]["transfers_per_s"] > 0
        assert results["clients"]["rows"][0]["redis"][0] > 0
        assert results["cluster"]["latency"][0]["leftfold"]["p50_us"] > 0
    else:
        assert output.out.split()[:4] == ["Through", "the", "Python", "clients:"]
        assert output.out.index("ask_many") < output.out.index("From a load generator")
        assert "transfers/s" in output.out and "not measured: etcd" in output.out
        assert "many-clients benchmark: it is not installed" in output.err
    assert list(tmp_path.iterdir()) == []


def test_a_benchmarks_replica_ignores_the_project_in_which_it_is_started(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "bank.py").write_text("raise SystemExit('the bank of the project')")
    (tmp_path / "leftfold.toml").write_text("not TOML")

    with bench.bench_bank.bank_replica(None) as replica:
        assert replica.port
