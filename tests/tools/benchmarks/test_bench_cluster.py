"""Smoke test for the three-replica benchmark."""

import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from processes.cluster import STEADY_FLAGS

from leftfold.tools.benchmarks import cluster as bench_cluster
from leftfold.tools.benchmarks.cluster import Sizes
from leftfold.tools.benchmarks.rivals import etcd
from leftfold.tools.benchmarks.rivals import pysyncobj as syncobj
from leftfold.tools.replicas.local_cluster import Members
from leftfold.tools.replicas.status_file import is_leftfold

pytestmark = pytest.mark.long

SIZES = Sizes(commands=2_000, singles=30, kills=1, calm_s=1.0, away=2_000)


@pytest.fixture(autouse=True)
def steady_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """A measurement fails if the leader changes by itself, as it may while other tests run."""
    monkeypatch.setattr(bench_cluster, "Members", partial(Members, arguments=STEADY_FLAGS))


def processes() -> list[int]:
    """The leftfold processes whose directory is under this test's temporary directory."""
    mine = tempfile.gettempdir().encode()
    pids: list[int] = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            if mine in path.read_bytes() and is_leftfold(int(path.parent.name)):
                pids.append(int(path.parent.name))
        except OSError:
            continue  # It has just exited.
    return pids


@pytest.mark.parametrize("present", [True, False])
def test_installed_systems_are_measured_and_missing_ones_are_named(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    present: bool,
) -> None:
    installed = {"leftfold"}
    if present:
        installed |= {"etcd"} if etcd.program() else set()
        installed |= {"pysyncobj"} if syncobj.is_installed() else set()
    else:
        monkeypatch.setattr(etcd, "program", lambda: None)
        monkeypatch.setattr(syncobj, "is_installed", lambda: False)
    results = bench_cluster.run(["latency"], 1, SIZES, tmp_path)

    assert set(results["latency"][0]) == installed
    assert {*results["absent"]} == {"etcd", "pysyncobj"} - installed
    assert all(
        0 < latency["p50_us"] <= latency["p99_us"] for latency in results["latency"][0].values()
    )
    assert results["latency"][0]["leftfold"]["query_percent_of_command"] > 0
    bench_cluster.show(results)
    printed = capsys.readouterr().out
    assert all(f"not measured: {name}" in printed for name in results["absent"])
    assert [*tmp_path.iterdir()] == []


def test_killing_the_leader_causes_a_gap_and_leaks_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    [results] = bench_cluster.run(["kills"], 1, SIZES)["kills"]

    assert len(results["gaps_ms"]) == 1 and results["worst_ms"] > 0
    assert [*tmp_path.iterdir()] == [] and processes() == []


def test_the_calm_load_follows_a_new_leader_and_counts_the_election(tmp_path, monkeypatch):
    running, clusters = bench_cluster.running, []

    @contextmanager
    def noted(directory):
        with running(directory) as cluster:
            clusters.append(cluster)
            yield cluster

    @contextmanager
    def killing_the_leader(*_):
        clusters[0].kill(clusters[0].leader())
        yield lambda done: None

    monkeypatch.setattr(bench_cluster, "running", noted)
    monkeypatch.setattr(bench_cluster, "progress", killing_the_leader)
    results = bench_cluster.calm(tmp_path, Sizes(calm_s=15, busy=1))
    assert results["elections"] >= 1 and not results["same_leader"]
    assert results["transfers_per_s"] > 0 and results["loads_failed"] == 0


def test_a_restart_of_all_three_is_timed(tmp_path: Path) -> None:
    (results,) = bench_cluster.run(["restart"], 1, SIZES, tmp_path)["restart"]
    assert results["answered_after_ms"] > 0
