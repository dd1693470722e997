"""`leftfold demo` end to end: real processes, orders, kill -9, and cleanup."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S, shm_leftovers, wait_until
from processes.turns import CLUSTER_TURNS

from leftfold.shm import Counters
from leftfold.tools.cli import call
from leftfold.tools.commands import demo as command
from leftfold.tools.demo_traffic.order_flow import generate, write_csv
from leftfold.tools.demo_traffic.send_orders import SendResult
from leftfold.tools.replicas.status_file import is_leftfold


def demo(temporary: Path, *arguments: str) -> subprocess.Popen[str]:
    temporary.mkdir(exist_ok=True)
    return subprocess.Popen(
        [sys.executable, "-P", "-m", "leftfold.tools", "demo", "--replicas", "1", *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "TMPDIR": str(temporary)},
        start_new_session=True,
    )


@pytest.mark.campaign
def test_orders_survive_kill_9_and_everything_is_cleaned_up(tmp_path: Path) -> None:
    temporary = tmp_path / "t"
    process = demo(temporary, "--orders", "1500")
    output, errors = process.communicate(timeout=2 * DEADLINE_S)

    directory = re.search(r"its log in (\S+)\.\n", output)
    assert process.returncode == 0, output + errors
    assert errors == ""
    assert "1500 orders for" in output
    assert re.search(r"[1-9]\d* traded immediately, 0 rejected", output)
    assert re.search(r"p50 [\d.]+ ms, p99 [\d.]+ ms, p99.9 [\d.]+ ms", output)
    assert output.count("\nsame  ") == 3
    assert "DIFFERENT" not in output
    assert directory is not None
    assert not Path(directory[1]).exists()
    assert list(temporary.iterdir()) == []
    assert shm_leftovers(Path(directory[1])) == []


@pytest.mark.long
def test_orders_come_from_a_csv_file_and_the_data_can_be_kept(tmp_path: Path) -> None:
    flow = tmp_path / "flow.csv"
    flow.write_text("".join(write_csv(generate(3, 400))))
    kept = tmp_path / "kept"

    process = demo(tmp_path / "t", "--file", str(flow), "--keep", str(kept))
    output, errors = process.communicate(timeout=2 * DEADLINE_S)
    logged = subprocess.run(
        [
            *(sys.executable, "-m", "leftfold.tools"),
            *("log", str(kept / "exchange"), "--type", "Limit"),
        ],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=True,
    )

    assert process.returncode == 0, output + errors
    assert "400 orders" in output
    limits = sum(action.action == "add" for action in generate(3, 400))
    assert len(logged.stdout.splitlines()) == limits


def test_a_file_is_not_cut_at_the_number_of_generated_orders(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "EXPORT.CSV"
    path.write_text("".join(write_csv(generate(3, 30))))
    monkeypatch.setattr(command, "GENERATED_ORDERS", 10)
    monkeypatch.setattr(command, "demo_cluster", lambda flow, directory: len(list(flow)))

    assert command.demo(file=path) == 30


@pytest.mark.long
def test_ctrl_c_stops_the_demo_and_its_replica(tmp_path: Path) -> None:
    """The signal arrives while orders are being sent: no process and no file of the demo is
    left."""
    temporary = tmp_path / "t"
    process = demo(temporary, "--orders", "200000", "--keep", str(tmp_path / "kept"))
    replica = tmp_path / "kept" / "exchange" / "replica.json"
    counters = replica.with_name("counters")
    wait_until(lambda: replica.exists() and '"ready"' in replica.read_text(), "the replica serves")
    wait_until(lambda: Counters.read(counters)["consensus"].counters["commands"] > 100, "orders")
    pids = [int(pid) for pid in re.findall(r": (\d+)[,}]", replica.read_text().split("pids")[1])]
    process.send_signal(signal.SIGINT)
    _, errors = process.communicate(timeout=DEADLINE_S)

    assert process.returncode == 130
    assert "Traceback" not in errors
    wait_until(lambda: not any(is_leftfold(pid) for pid in pids), "the replica is gone")
    assert shm_leftovers(tmp_path / "kept" / "exchange") == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["--file", "nowhere.csv"], "Cannot read nowhere.csv"),
        (["--file", "/dev/null"], "/dev/null is empty."),
    ],
)
def test_an_unusable_file_is_reported_before_anything_starts(
    arguments: list[str], expected: str, tmp_path: Path
) -> None:
    process = demo(tmp_path / "t", *arguments)
    output, errors = process.communicate(timeout=DEADLINE_S)

    assert process.returncode == 1
    assert output == ""
    assert expected in errors
    assert expected in errors.splitlines()[0]


def test_a_file_without_orders_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    empty = tmp_path / "empty.csv"
    empty.write_text("".join(list(write_csv(generate(3, 1)))[:1]))

    assert call(["demo", "--file", str(empty)]) == 1
    assert f"There are no orders in {empty}" in capsys.readouterr().err


@pytest.mark.long
def test_a_malformed_line_is_reported_with_its_number(tmp_path: Path) -> None:
    flow = tmp_path / "flow.csv"
    lines = list(write_csv(generate(3, 5)))
    flow.write_text("".join([*lines[:3], lines[3].replace(",", ";"), *lines[4:]]))

    process = demo(tmp_path / "t", "--file", str(flow))
    _, errors = process.communicate(timeout=DEADLINE_S)

    assert process.returncode == 1
    assert f"{flow}, line 4" in errors


def test_percentiles_are_those_of_the_sorted_latencies() -> None:
    sent = SendResult()
    for latency_us in range(1000, 0, -1):
        sent.answered(0, latency_us * 1000)

    assert sent.percentile_ns(50) == 501_000
    assert sent.percentile_ns(99.9) == 1_000_000


@pytest.mark.long
def test_of_three_replicas_the_leader_is_killed_and_nothing_is_lost_or_doubled(
    tmp_path: Path,
) -> None:
    """This runs `leftfold demo` with its defaults."""
    CLUSTER_TURNS.wait()
    temporary = tmp_path / "t"
    temporary.mkdir()
    process = subprocess.run(
        [sys.executable, "-P", "-m", "leftfold.tools", "demo", "--orders", "4000"],
        capture_output=True,
        text=True,
        env={**os.environ, "TMPDIR": str(temporary)},
        timeout=4 * DEADLINE_S,
        check=False,
    )
    output = process.stdout

    assert process.returncode == 0, output + process.stderr
    assert re.search(r"kill -9 of replica \d, the leader of term \d+", output)
    assert re.search(r"The longest time without an answer was \d+ ms", output)
    assert output.count("\nsame  ") == 3
    assert "DIFFERENT" not in output
    assert list(temporary.iterdir()) == []
