"""The Prometheus endpoint of a real replica, scraped over HTTP and parsed by prometheus-client."""

import subprocess
import sys
import urllib.request
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S, replica, wait_until
from prometheus_client.parser import text_string_to_metric_families
from test_top import LEDGER

from leftfold.runtime.replica.topology import PROCESSES
from leftfold.shm import Counters
from leftfold.tools.benchmarks.load import frames_load as load
from leftfold.tools.cli import call

Samples = dict[tuple[str, tuple[tuple[str, str], ...]], float]


@contextmanager
def endpoint(directory: Path) -> Generator[str]:
    """Serve a directory's metrics, and yield the URL. The server must exit with 0 on SIGTERM."""
    serving = subprocess.Popen(
        [sys.executable, "-m", "leftfold.tools", "metrics", str(directory), "--port", "0"],
        stdout=subprocess.PIPE,
        text=True,
    )
    assert serving.stdout is not None
    try:
        yield serving.stdout.readline().strip()
    finally:
        serving.terminate()
        code = serving.wait(DEADLINE_S)
        serving.stdout.close()
    assert code == 0


def scrape(address: str) -> Samples:
    """All samples, by name and labels."""
    with urllib.request.urlopen(address, timeout=DEADLINE_S) as response:
        text = response.read().decode()
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


@pytest.mark.long
def test_a_scrape_matches_the_counters_of_a_running_and_a_dead_replica(tmp_path: Path) -> None:
    (tmp_path / "replica").mkdir()
    with endpoint(tmp_path / "replica") as address:
        assert scrape(address) == {("leftfold_up", ()): 0.0}
        with replica(tmp_path / "replica", LEDGER) as running:
            load.throughput("127.0.0.1", running.port, commands=2_000, sessions=2)
            # The load generator closes its sessions, including those used for setup, without
            # waiting for the replies.
            expected = 2_000 + load.ACCOUNTS + 2 * (8 + 2)
            counters_file = tmp_path / "replica" / "counters"
            wait_until(
                lambda: Counters.read(counters_file)["consensus"].counters["commands"] == expected,
                "the last session is closed",
            )
            alive = scrape(address)
            running.kill("supervisor")
        roles = Counters.read(tmp_path / "replica" / "counters")
        dead = scrape(address)

    assert alive["leftfold_up", ()] == 1.0
    assert dead["leftfold_up", ()] == 0.0
    commands = roles["consensus"].counters["commands"]
    assert alive["leftfold_consensus_commands_total", ()] == commands == expected
    assert dead["leftfold_consensus_commands_total", ()] == commands
    assert alive["leftfold_consensus_commit_index", ()] > 0
    for metric in ("ready", "leads", "leader_known"):
        assert (alive[f"leftfold_{metric}", ()], dead[f"leftfold_{metric}", ()]) == (1.0, 0.0)
    fsync = roles["journal"].histograms["fsync_ns"]
    assert 0 < alive["leftfold_journal_fsync_seconds_count", ()] <= fsync.count
    assert dead["leftfold_journal_fsync_seconds_count", ()] == fsync.count
    assert dead["leftfold_journal_fsync_seconds_sum", ()] == pytest.approx(fsync.sum / 1e9)
    handler = (("actor", "Ledger"), ("handler", "Ledger.transfer"), ("message", "Transfer"))
    assert alive["leftfold_handler_calls_total", handler] == 2_000
    assert 0 < dead["leftfold_handler_seconds_total", handler] < 60
    for process in PROCESSES:
        assert alive["leftfold_cpu_seconds_total", (("process", process),)] > 0
        assert alive["leftfold_doorbell_total", (("process", process), ("what", "waits"))] >= 0
    assert not any(name == "leftfold_cpu_seconds_total" for name, _ in dead)


@pytest.mark.parametrize(
    ("option", "begins"), [("--alerts", "# Alert rules"), ("--dashboard", "{")]
)
def test_alert_rules_and_a_dashboard_can_be_printed(
    option: str, begins: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(["metrics", option]) == 0

    assert capsys.readouterr().out.startswith(begins)


@pytest.mark.parametrize("name", ["nowhere", "file"])
def test_a_missing_directory_is_a_one_line_error(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "file").touch()

    assert call(["metrics", str(tmp_path / name), "--port", "0"]) == 1

    output = capsys.readouterr()
    assert output.out == ""
    assert f"There is no directory {tmp_path / name}" in output.err
    assert output.err.count("\n") == 1


@pytest.mark.long
def test_a_port_in_use_and_a_missing_package_are_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with endpoint(tmp_path) as address:
        port = address.split(":")[2].split("/")[0]
        assert call(["metrics", str(tmp_path), "--port", port]) == 1
    assert "--port" in capsys.readouterr().err
    monkeypatch.setitem(sys.modules, "prometheus_client", None)
    assert call(["metrics", str(tmp_path), "--port", "0"]) == 1

    assert "pip install prometheus-client" in capsys.readouterr().err
    data = tmp_path / "data"
    assert call(["run", "leftfold.actors.ledger:app", "--dir", str(data), "--metrics", "0"]) == 1
    assert "pip install prometheus-client" in capsys.readouterr().err and not data.exists()
