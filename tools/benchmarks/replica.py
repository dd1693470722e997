"""One replica: durable throughput, single-command latency, replay at startup, and real orders.

    python -m leftfold.tools.benchmarks.replica [--commands N] [--runs N] [--file PITCH] [--json]

Each run starts a new replica in its own directory (`--dir` chooses the disk). Clients and replica
share the cores. A bare fdatasync is timed in the same run. Results are medians.

`replayed_per_s` is the rate between the first entry and the last. `restarted_per_s` covers the
whole startup minus that of the same replica when empty, so it includes finding the end of the log
and verifying every byte.
"""

import asyncio
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from ...runtime.client.blocking_client import BlockingClient
from ...shm import Counters
from ..demo_traffic import send_orders as traffic
from ..demo_traffic.order_flow import read_pitch, to_command
from ..replicas.child_process import Child
from .load import frames_load as load
from .load import plain_ledger_app
from .measure.report import Directory, Flag, machine, program

LEDGER_APP = "leftfold.actors.ledger:app"
EXCHANGE_APP = "leftfold.actors.exchange:app"
SYNCS = 400
SINGLES = 2000
SYNC_BYTES = 4096

Results = dict[str, float]
Ledger: Any = plain_ledger_app.Ledger  # Type checkers take its `leftfold` for another package.


def ledger(directory: Path, commands: int) -> Results:
    """Measure pipelined and single transfers, the Python client, and a restart on that log."""
    child = Child(load.APP, directory / "ledger")
    empty_s = _start(child)
    try:
        rate = load.throughput("127.0.0.1", child.port, commands=commands)
        assert not rate["failures"] and not rate["refused"], rate
        busy_s = _handler_seconds(child.directory)
        single = load.latency("127.0.0.1", child.port, commands=SINGLES)
        python_per_s = python_client(child.port, commands // 10)
        child.kill()
        child = Child(load.APP, child.directory)
        restart_s = _start(child)
        replay_s = child.seen_s["ready"] - child.seen_s["replaying"]
        replayed = Counters.read(child.directory / "counters")["logic"].histograms["apply_ns"]
    finally:
        child.kill()
    logged = commands + commands // 10  # The replay includes the Python client's transfers.
    return {
        "transfers_per_s": rate["per_second"],
        "logic_busy_us_per_transfer": busy_s * 1e6 / commands,
        "latency_p50_us": single["p50_us"],
        "latency_p99_us": single["p99_us"],
        "latency_p999_us": single["p999_us"],
        "python_client_per_s": python_per_s,
        "empty_start_s": empty_s,
        "restart_s": restart_s,
        "replayed_per_s": logged / replay_s,
        "replay_to_live": logged / replay_s / rate["per_second"],
        "restarted_per_s": logged / (restart_s - empty_s),
        "logic_busy_us_per_replayed": replayed.sum / 1e3 / logged,
    }


def exchange(directory: Path, file: Path) -> Results:
    """Measure the file's orders through the asyncio client, with one actor for each symbol."""
    orders = [to_command(action) for action in read_pitch(file)]
    child = Child(EXCHANGE_APP, directory / "exchange")
    child.start()
    try:
        sent = asyncio.run(traffic.send("127.0.0.1", child.port, orders, lambda done: None))
        busy_s = _handler_seconds(child.directory)
    finally:
        child.kill()
    return {
        "orders": float(sent.orders),
        "orders_per_s": sent.orders / sent.seconds,
        "order_p50_us": sent.percentile_ns(50) / 1e3,
        "order_p99_us": sent.percentile_ns(99) / 1e3,
        "logic_busy_us_per_order": busy_s * 1e6 / sent.orders,
        "logic_busy_share": busy_s / sent.seconds,
    }


def sync_alone(directory: Path) -> Results:
    """Measure the disk alone: a 4 KiB write and an fdatasync, in a zero-filled file."""
    took_ns: list[int] = []
    block = bytes(SYNC_BYTES)
    with (directory / "sync").open("w+b", buffering=0) as file:
        file.write(bytes(SYNCS * SYNC_BYTES))
        os.fsync(file.fileno())
        for at in range(SYNCS):
            began_ns = time.perf_counter_ns()
            os.pwrite(file.fileno(), block, at * SYNC_BYTES)
            os.fdatasync(file.fileno())
            took_ns.append(time.perf_counter_ns() - began_ns)
    took_ns.sort()
    return {
        "fdatasync_p50_us": took_ns[SYNCS // 2] / 1e3,
        "fdatasync_p99_us": took_ns[SYNCS * 99 // 100] / 1e3,
    }


def run(
    commands: int = 1_000_000,
    runs: int = 3,
    file: Annotated[Path | None, Flag("a PITCH file of real orders")] = None,
    parent: Directory = None,
) -> dict[str, Any]:
    """Return the median of each metric, and the values of every run."""
    measured: dict[str, list[float]] = {}
    for _ in range(runs):
        with tempfile.TemporaryDirectory(dir=parent) as directory:
            root = Path(directory)
            parts: list[Callable[[], Results]] = [
                lambda root=root: sync_alone(root),
                lambda root=root: ledger(root, commands),
            ]
            if file is not None:
                parts.append(lambda root=root, file=file: exchange(root, file))
            for part in parts:
                for name, value in part().items():
                    measured.setdefault(name, []).append(value)
    return {
        "machine": machine(),
        "commands": commands,
        "median": {name: statistics.median(values) for name, values in measured.items()},
        "runs": measured,
    }


def _start(child: Child) -> float:
    """Start the replica; return the seconds until it is ready."""
    started_s = time.perf_counter()
    child.start()
    return time.perf_counter() - started_s


def _handler_seconds(directory: Path) -> float:
    """Return the time that the replica's logic process has spent applying the log so far."""
    histogram = Counters.read(directory / "counters")["logic"].histograms["apply_ns"]
    return histogram.sum / 1e9


def python_client(port: int, commands: int) -> float:
    """Measure the transfers per second that one BlockingClient sends with `ask_many`."""
    with BlockingClient("127.0.0.1", port) as client:
        client.ask("python", Ledger.deposit("from", 10**9))
        client.ask("python", Ledger.deposit("to", 1))
        transfers = [("python", Ledger.transfer("from", "to", 1)) for _ in range(commands)]
        started_s = time.perf_counter()
        for reply in client.ask_many(transfers):
            assert not isinstance(reply, Exception), reply
        return commands / (time.perf_counter() - started_s)


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table(
        "metric", "median", "runs", title=f"{results['commands']} transfers, {results['machine']}"
    )
    for name, values in results["runs"].items():
        table.add_row(
            name, f"{results['median'][name]:,.1f}", " ".join(f"{value:,.1f}" for value in values)
        )
    Console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
