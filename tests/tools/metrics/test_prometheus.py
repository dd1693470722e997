"""The metrics follow Prometheus's conventions, and the alerts and dashboard use only real ones."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from paths import ROOT

from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.metrics.member_rows import MemberRow, write_rows
from leftfold.runtime.replica.topology import CONSENSUS, LOGIC, PROCESSES
from leftfold.shm import Counters, Schema
from leftfold.tools.metrics.prometheus import NS_BITS, Collector, buckets_of, help_of
from leftfold.tools.metrics.sample import Reading
from leftfold.tools.replicas.backup_record import BackupRecord

FILES = ROOT / "tools/metrics"
ALERTS = (FILES / "alerts.yml").read_text()
DASHBOARD = json.loads((FILES / "dashboard.json").read_text())
SUFFIXES = {"counter": ("_total",), "gauge": ("",), "histogram": ("_bucket", "_sum", "_count")}


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """The directory of a stopped replica."""
    Counters.create(tmp_path / "counters", schema())
    status = {"state": "stopped", "generation": 7, "app": None, "pids": {}}
    (tmp_path / "replica.json").write_text(json.dumps(status))
    return tmp_path


def test_alerts_and_dashboard_use_only_existing_metrics(directory: Path) -> None:
    BackupRecord(3_600, 0).save(directory)
    families = list(Collector(directory).collect())
    exported = {family.name + end for family in families for end in SUFFIXES[family.type]}
    expressions = [target["expr"] for panel in DASHBOARD["panels"] for target in panel["targets"]]
    expressions += re.findall(r"expr: (.*(?:\n {10}.*)*)", ALERTS)

    assert set(re.findall(r"leftfold_\w+", " ".join(expressions))) - exported == set()
    assert len(expressions) > 20


def test_backups_of_other_histories_are_counted(directory: Path) -> None:
    BackupRecord(3_600, 0, of_other_histories=35).save(directory)
    samples = {family.name: family.samples for family in Collector(directory).collect()}

    assert samples["leftfold_backups_of_other_histories"][0].value == 35


def test_failed_queries_count_as_failures_of_their_handlers(directory: Path) -> None:
    failures = {"counts": {"A.add": 1}, "parked": 0, "queries": {"A.total": 2}}
    status = json.loads((directory / "replica.json").read_text()) | {"failures": failures}
    (directory / "replica.json").write_text(json.dumps(status))
    samples = {family.name: family.samples for family in Collector(directory).collect()}

    counts = {each.labels["handler"]: each.value for each in samples["leftfold_handler_failures"]}
    assert counts == {"A.add": 1, "A.total": 2}


def test_each_alert_has_its_heading_in_the_manual() -> None:
    names = re.findall(r"alert: (\w+)", ALERTS)
    headings = re.findall(
        r"^## (Leftfold\w+)$", (ROOT / "docs/reference/alerts.md").read_text(), re.MULTILINE
    )

    assert names == headings
    assert re.findall(r"runbook: docs/reference/alerts.md#(\w+)", ALERTS) == [
        name.lower() for name in names
    ]


def test_the_manuals_config_is_valid(tmp_path: Path) -> None:
    promtool = shutil.which("promtool")
    if promtool is None:
        pytest.skip("promtool is not installed: apt install prometheus")
    page = (ROOT / "docs/operations/monitoring.md").read_text()
    (config,) = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
    (tmp_path / "prometheus.yml").write_text(config)
    (tmp_path / "leftfold-alerts.yml").write_text(ALERTS)

    subprocess.run([promtool, "check", "config", "prometheus.yml"], cwd=tmp_path, check=True)


def test_alerts_fire_when_they_should(tmp_path: Path) -> None:
    promtool = shutil.which("promtool")
    if promtool is None:
        pytest.skip("promtool is not installed: apt install prometheus")
    shutil.copy(FILES / "alerts.yml", tmp_path)
    shutil.copy(Path(__file__).with_name("alerts_test.yml"), tmp_path)

    process = subprocess.run(
        [promtool, "test", "rules", "alerts_test.yml"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )

    assert process.returncode == 0, process.stdout + process.stderr


def test_each_member_has_its_link_until_it_is_removed(directory: Path, monkeypatch) -> None:
    monkeypatch.setattr(Reading, "alive", True)
    words = Counters.attach(directory / "counters", CONSENSUS).words["members"]
    rows = [MemberRow(2, True, 70_000_000, 2_000_000), MemberRow(3, False, 0, 0)]
    write_rows(words, [*rows, MemberRow(4, False, 0, 0)])
    write_rows(words, rows)

    samples = [sample for family in Collector(directory).collect() for sample in family.samples]
    assert {(s.name, s.labels["member"], s.value) for s in samples if "member" in s.labels} == {
        ("leftfold_member_linked", "2", 1),
        ("leftfold_member_linked", "3", 0),
        ("leftfold_member_round_trip_seconds", "2", 0.07),
        ("leftfold_member_sync_seconds", "2", 0.002),
    }


def test_every_metric_has_a_description() -> None:
    for process, metrics in schema().items():
        for name in (*metrics.counters, *metrics.histograms):
            assert help_of(process, name) != f"{name} of {process}.", "describe it in prometheus.py"


def test_counters_never_decrease(directory: Path) -> None:
    """Increment every counter repeatedly, and check each scrape against the one before."""
    seen: dict[str, float] = {}
    for step in range(1, 4):
        for process in PROCESSES:
            with Counters.attach(directory / "counters", process) as counters:
                for counter in counters.counters.values():
                    counter.add(step)
                if process == LOGIC:
                    counters.words["times"][:3] = memoryview(
                        bytearray(b"".join(n.to_bytes(8, "little") for n in (1, step, 10 * step)))
                    ).cast("Q")
        for family in Collector(directory).collect():
            if family.type == "counter":
                value = sum(sample.value for sample in family.samples)
                assert value >= seen.get(family.name, 0), family.name
                seen[family.name] = value
    assert seen["leftfold_consensus_commands"] == 6
    assert seen["leftfold_handler_seconds"] == pytest.approx(3e-8)


def test_buckets_include_their_bound_and_are_exact(tmp_path: Path) -> None:
    Counters.create(tmp_path / "counters", {"role": Schema(histograms=("ns",))})
    values = [1, 1023, 1024, 2047, 2048, 5_000_000, 2**34 - 1, 2**34, 2**50]
    with Counters.attach(tmp_path / "counters", "role") as counters:
        for value in values:
            counters.histograms["ns"].record(value)
        buckets = buckets_of(counters.histograms["ns"].snapshot(), NS_BITS, 10**9)

    assert buckets[-1] == ("+Inf", len(values))
    assert [bound for bound, _ in buckets[:2]] == ["1.023e-06", "2.047e-06"]
    for bound, within in buckets[:-1]:
        assert within == sum(value / 10**9 <= float(bound) for value in values)
