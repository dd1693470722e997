"""`leftfold stat` and `leftfold top` for a real replica under load, for a killed one, and when
there is nothing to show.
"""

import contextlib
import json
import re
import threading
from array import array
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest
from hdrh.histogram import HdrHistogram
from hdrh.log import HistogramLogReader
from processes.replica import DEADLINE_S, RunningReplica, replica, wait_until
from processes.terminal import Terminal
from rich.console import Console
from shaky_bank import Deposit

from leftfold import ActorFailed, BlockingClient
from leftfold.actors.protocol.slot_layout import HANDLER_WORDS
from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.metrics.recording import DOORBELL, VARIABLE
from leftfold.runtime.metrics.server_metrics import OUTCOMES, REQUEST_NS, ROLE, SCHEMA
from leftfold.runtime.replica.topology import LOGIC, PROCESSES
from leftfold.shm import Counters
from leftfold.tools.benchmarks.load import frames_load as load
from leftfold.tools.cli import call
from leftfold.tools.commands.top import TABLES, render
from leftfold.tools.metrics.sample import Reading, Window, take_reading

LEDGER = "leftfold.actors.ledger:app"
HOPS = ("sequenced", "journalled", "committed", "applied")


@contextlib.contextmanager
def under_load(running: RunningReplica) -> Generator[None]:
    """Send transfers continuously until the block exits."""
    stop = threading.Event()
    port = running.port
    load.prepare("127.0.0.1", port)

    def send() -> None:
        while not stop.is_set():
            load.throughput("127.0.0.1", port, commands=4_000, sessions=4, prepared=True)

    sender = threading.Thread(target=send)
    sender.start()
    try:
        yield
    finally:
        stop.set()
        sender.join(DEADLINE_S)
        assert not sender.is_alive()


def stat_of(directory: Path, capsys: pytest.CaptureFixture[str], *options: str) -> dict[str, Any]:
    """Run `leftfold stat --json`."""
    capsys.readouterr()
    assert call(["stat", str(directory), "--json", *options]) == 0
    stats: dict[str, Any] = json.loads(capsys.readouterr().out)
    return stats


def has_slept_twice(process: dict[str, Any]) -> bool:
    """Whether the process has slept more than once, so that all its metrics exist."""
    return process["doorbell"]["parks"] > 1 and process["awake_percent"] is not None


def row_of(frame: str, *start: str) -> list[str]:
    """The first line that begins with these words, split into words."""
    for line in frame.splitlines():
        words = line.split()
        if words[: len(start)] == list(start):
            return words[len(start) :]
    return []


@pytest.mark.long
def test_stat_has_every_metric_of_a_replica_under_load(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with replica(tmp_path / "replica", LEDGER) as running, under_load(running):

        def complete() -> dict[str, Any] | None:
            # At first the journal preallocates segments, and does not sleep.
            stats = stat_of(running.directory, capsys, "--seconds", "0.5")
            processes = stats["processes"]
            has_load = processes["consensus"]["rates_per_s"]["commands"] > 0
            return stats if has_load and all(map(has_slept_twice, processes.values())) else None

        stats = wait_until(complete, "commands arrive, and every process sleeps now and then")

    assert stats["alive"]
    assert stats["state"] == "ready"
    assert stats["processes"].keys() == set(PROCESSES)
    for process in stats["processes"].values():
        assert process["cpu_percent"] is not None
        assert process["doorbell"].keys() == set(DOORBELL)
    # Related metrics can be compared once the replica has stopped writing them.
    for process in stat_of(tmp_path / "replica", capsys)["processes"].values():
        doorbell = process["doorbell"]
        # After a spurious wakeup, the same wait parks again.
        assert doorbell["parks"] <= doorbell["waits"] + doorbell["spurious"]
        awake, parked = (process["histograms"][f"{name}_ns"] for name in ("awake", "parked"))
        assert abs(awake["count"] - parked["count"]) <= 1
        assert abs(parked["count"] - doorbell["parks"]) <= 1
    consensus = stats["processes"]["consensus"]
    assert consensus["counters"]["commands"] > 1_000
    for hop in stats["hops"]:
        for part in (hop["wait_ns"], hop["service_ns"]):
            if part is not None:
                assert 0 < part["p50"] <= part["p99"] <= part["p999"] <= part["max"]
                assert part["window"]["count"] <= part["count"]
    assert sum(hop["wait_ns"] is not None for hop in stats["hops"]) == 5
    rings = {ring["name"]: ring for ring in stats["rings"]}
    assert rings["apply"]["batch_bytes"]["max"] > 0
    assert 0 < rings["ingress"]["fill_bytes"]["max"] <= rings["ingress"]["capacity_bytes"]
    assert stats["whole"]["sequenced to durable"]["p50"] > 0
    assert stats["whole"]["in to out"]["count"] > 0


@pytest.mark.long
def test_hop_times_are_consistent_with_one_command_in_flight(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with replica(tmp_path / "replica", LEDGER) as running:
        load.latency("127.0.0.1", running.port, commands=200)
        stats = stat_of(running.directory, capsys, "--seconds", "0.1")

    hops = {hop["name"]: hop for hop in stats["hops"]}
    journalled = hops["journalled"]
    parts = journalled["wait_ns"]["mean"] + journalled["service_ns"]["mean"]
    fsync = stats["processes"]["journal"]["histograms"]["fsync_ns"]
    synced_ns = fsync["mean"] * fsync["count"]  # A batch that writes nothing is not synced.
    assert synced_ns <= journalled["service_ns"]["mean"] * journalled["service_ns"]["count"]
    assert parts > 0
    assert hops["applied"]["wait_ns"]["count"] >= 200, "one in flight: each entry is followed"


@pytest.mark.long
def test_stat_and_top_read_a_killed_replica_and_say_that_it_is_dead(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with replica(tmp_path / "replica", LEDGER) as running:
        load.throughput("127.0.0.1", running.port, commands=2_000, sessions=2)
        running.kill("supervisor")
    stats = stat_of(running.directory, capsys)

    assert not stats["alive"]
    assert stats["state"] == "dead (it was ready)"
    assert stats["window_s"] == 0
    assert stats["processes"]["consensus"]["counters"]["commands"] >= 2_000
    assert stats["processes"]["journal"]["histograms"]["fsync_ns"]["p99"] > 0
    assert all(not process["alive"] for process in stats["processes"].values())
    calls = {handler["message"]: handler["calls"] for handler in stats["handlers"]}
    assert calls == {"Transfer": 2_000, "Deposit": 1_000}
    assert sum(handler["share"] for handler in stats["handlers"]) == pytest.approx(1)
    assert call(["stat", str(running.directory)]) == 0
    output = capsys.readouterr().out
    assert f"in {running.directory}: dead (it was ready); these are" in output
    (hops,) = (line for line in output.splitlines() if line.startswith("hop "))
    assert hops.split().count("p99.9") == 2, "without a terminal no line is broken"
    assert row_of(output, "journalled", "journal")[-1] in ("ms", "µs", "s")
    terminal = Terminal("top", str(running.directory), "--interval", "0.1")
    frame = wait_until(terminal.frame, "a frame")
    assert "dead (it was ready)" in frame
    assert "(gone)" in frame
    assert int(row_of(frame, "fsync", "journal")[0].replace(",", "")) > 0
    terminal.press(b"q")
    assert terminal.end() == 0


@pytest.mark.long
def test_top_shows_a_replica_under_load_until_q(tmp_path: Path) -> None:
    with replica(tmp_path / "replica", LEDGER) as running, under_load(running):
        terminal = Terminal("top", str(running.directory), "--interval", "0.5")

        def busy_frame() -> str | None:
            frame = terminal.frame()
            applied = row_of(frame, "applied", "logic")
            handler = row_of(frame, "Ledger.transfer", "Transfer")
            rates = re.search(r"[1-9][\d,]* commands/s", frame)
            hops = [row_of(frame, hop) for hop in HOPS]
            counted = all(hop and hop[1] != "0" for hop in hops)
            return frame if rates and applied and counted and handler else None

        frame = wait_until(busy_frame, "top shows what the load does")
        assert terminal.process.poll() is None
        pids = running.status()["pids"]
        terminal.press(b"x")
        terminal.press(b"q")
        code = terminal.end()

    assert code == 0
    assert f"{LEDGER} in {running.directory}: ready" in frame
    assert re.search(r"^build \S+", frame, re.MULTILINE)
    for process in PROCESSES:
        assert "%" in row_of(frame, process, str(pids[process]))[:2]
    for hop in HOPS:
        words = row_of(frame, hop)
        assert int(words[1].replace(",", "")) > 0
        assert {"µs", "ms"} & set(words)
    for ring in ("ingress", "persist", "apply", "egress"):
        assert row_of(frame, ring)[1] == "→"
    assert terminal.received.endswith("\x1b[?25h") or "\x1b[?1049l" in terminal.received


@pytest.mark.long
def test_top_counts_the_failures_of_a_handler(tmp_path: Path) -> None:
    with (
        replica(tmp_path / "replica", "shaky_bank:app") as running,
        BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client,
    ):
        for cents in (5, 7):
            with pytest.raises(ActorFailed) as failed:
                client.ask("a", Deposit(cents, "bug"))
        where = f"{failed.value.index}.{failed.value.ordinal}"
        line = f"Account.deposit failed 2 times, last at {where}: IndexError: with 7 cents"
        terminal = Terminal("top", str(running.directory), "--interval", "0.5")
        try:
            wait_until(lambda: line in terminal.frame(), f"top shows: {line}")
        finally:
            terminal.press(b"q")
            code = terminal.end()

    assert code == 0


@pytest.fixture(scope="module")
def busy(tmp_path_factory: pytest.TempPathFactory) -> Reading:
    """The metrics of a replica that has run for years, with the longest numbers that occur."""
    tmp_path = tmp_path_factory.mktemp("busy")
    Counters.create(tmp_path / "counters", schema())
    for process in PROCESSES:
        with Counters.attach(tmp_path / "counters", process) as counters:
            for metric in counters.counters.values():
                metric.add(10**12)
            for name, histogram in counters.histograms.items():
                for value in (111_000_000, 888_000_000) if name.endswith("_ns") else (300_000,):
                    histogram.record_n(value, 10**9)
            if process == LOGIC:
                words = counters.words["times"]
                for row in range(20):
                    at = HANDLER_WORDS * row
                    words[at : at + 4] = array("Q", [row + 1, 10**9, 10**15, 10**9])
    Counters.create(tmp_path / "web-1.counters", {ROLE: SCHEMA})
    with Counters.attach(tmp_path / "web-1.counters", ROLE) as counters:
        counters.histograms[REQUEST_NS].record_n(888_000_000, 10**9)
        for name, count in (dict.fromkeys(OUTCOMES, 10**6) | {"ok": 10**9}).items():
            counters.counters[name].add(count)
    pids = dict.fromkeys(("supervisor", *PROCESSES), 4_000_000)
    status = {"state": "ready", "generation": 1, "app": "shop:app", "pids": pids}
    (tmp_path / "replica.json").write_text(json.dumps(status))
    return take_reading(tmp_path)


@pytest.mark.campaign
@pytest.mark.parametrize("size", [(80, 24), (80, 50), (100, 30), (200, 80)], ids=str)
@pytest.mark.parametrize("chosen", ["", *TABLES])
def test_top_truncates_no_number_and_keeps_the_handlers_visible(
    busy: Reading, size: tuple[int, int], chosen: str
) -> None:
    columns, rows = size
    console = Console(width=columns, height=rows, highlight=False)
    with console.capture() as captured:
        console.print(render(console, Window(busy, busy), chosen))
    lines = captured.get().splitlines()
    first = {"h": "handler ", "w": "hop ", "p": "process ", "r": "ring ", "s": "slow log"}
    first["v"] = "server "
    headings = [line for line in lines if line.startswith(tuple(first.values()))]

    assert len(lines) <= rows and max(map(len, lines)) <= columns
    assert not re.search(r"[\d.]…", captured.get())
    assert headings[0].startswith(first[chosen or "h"])
    assert size != (80, 24) or chosen not in ("", "h", "p") or "message 1 " in captured.get()
    assert size != (200, 80) or len(headings) == 5 + (chosen == "s")


@pytest.mark.campaign
def test_top_without_a_terminal_or_a_replica_is_an_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(["top", str(tmp_path)]) == 1
    assert "holds no replica" in capsys.readouterr().err
    with replica(tmp_path / "replica", LEDGER) as running:
        assert call(["top", str(running.directory)]) == 1
        assert "` needs a terminal" in capsys.readouterr().err


@pytest.mark.campaign
def test_the_histograms_of_a_replica_go_to_a_file_that_hdrhistogram_reads(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = tmp_path / "replica.hlog"
    with replica(tmp_path / "replica", LEDGER) as running:
        load.throughput("127.0.0.1", running.port, commands=2_000, sessions=2)
        running.kill("supervisor")
    stats = stat_of(running.directory, capsys, "--hdr", str(log))
    reader = HistogramLogReader(str(log), HdrHistogram(1, 2**43, 2))
    decoded = {}
    while (histogram := reader.get_next_interval_histogram()) is not None:
        decoded[histogram.get_tag()] = histogram
    reader.close()

    for name in PROCESSES:
        for metric, expected in stats["processes"][name]["histograms"].items():
            if not expected["count"]:
                assert f"{name}.{metric}" not in decoded
                continue
            read = decoded[f"{name}.{metric}"]
            assert read.get_total_count() == expected["count"]
            for part, percent in (("p50", 50), ("p90", 90), ("p99", 99)):
                value = min(expected["max"], read.get_value_at_percentile(percent))
                assert value == pytest.approx(expected[part], rel=1 / 32)
    assert "journal.fsync_ns" in decoded


@pytest.mark.long
def test_metrics_stay_at_zero_when_recording_is_off(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(VARIABLE, "off")
    with replica(tmp_path / "replica", LEDGER) as running:
        load.throughput("127.0.0.1", running.port, commands=1_000, sessions=2)
        stats = stat_of(running.directory, capsys, "--seconds", "0.1")

    assert stats["processes"]["consensus"]["counters"]["commands"] >= 1_000
    assert all(hop["service_ns"]["count"] == 0 for hop in stats["hops"])
    assert all(process["doorbell"]["waits"] == 0 for process in stats["processes"].values())
