"""A job that pays many bets, against the same work in one command, on three replicas.

    python -m leftfold.tools.benchmarks.jobs [--bets N] [--runs N] [--dir DIR] [--json]

Each bet changes a field and emits an event. The CPU time is that of the leader's logic process. The
latencies are from a second run of the job, during which another client sends a command every 5 ms;
each counts from when it was due. The command that starts the job copies its keys, and is timed apart.
"""

import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median, quantiles
from typing import Any

from ...runtime.client import BlockingClient
from ...runtime.replica.cpu_time import cpu_time_ns
from ...runtime.supervisor.supervisor import read_status
from ..replicas.local_cluster import Layout, Members, leader_of
from ..terminal.progress_bar import progress
from .load import bets_app
from .load.bets_app import Market
from .measure.report import Directory, machine, program

PLACED_AT_ONCE = 10_000
POLL_S, PROBE_S = 0.05, 0.005
FIGURES = {
    "loop_cpu_s": "CPU time of one loop, s",
    "job_cpu_s": "CPU time of the job, s",
    "job_s": "duration of the job, s",
    "start_ms": "the command that starts it, ms",
    "p50_ms": "another client's p50, ms",
    "p99_ms": "another client's p99, ms",
    "max_ms": "another client's maximum, ms",
}


def run(bets: int = 1_000_000, runs: int = 3, directory: Directory = None) -> dict[str, Any]:
    """The figures of each run."""
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:
        layout = Layout.bootstrap(Path(scratch) / "cluster", f"{bets_app.__name__}:app", 3, 0)
        members, results = Members(layout), list[dict[str, float]]()
        try:
            for id in layout.replicas:
                members.start(id)
            members.wait_ready()
            with (
                BlockingClient.connect(layout.addresses, deadline_s=120) as client,
                progress("paying bets", runs, "runs") as advance,
            ):
                for first in range(0, bets, PLACED_AT_ONCE):
                    client.ask("cup", Market.place(min(PLACED_AT_ONCE, bets - first)))
                for number in range(runs):
                    results.append(_measure(client, layout))
                    advance(number + 1)
        finally:
            members.kill()
    return {"machine": machine(), "bets": bets, "runs": results}


def _measure(client: BlockingClient, layout: Layout) -> dict[str, float]:
    def times_of(work: Callable[[], object]) -> tuple[float, float]:
        logic = read_status(layout.replica(leader_of(layout)).directory)["pids"]["logic"]
        began_ns, began_s = cpu_time_ns(logic), time.perf_counter()
        work()
        return (cpu_time_ns(logic) - began_ns) / 1e9, time.perf_counter() - began_s

    def run_job() -> None:
        client.ask("cup", Market.settle("home"))
        while client.query("cup", Market.is_busy()):
            time.sleep(POLL_S)

    loop_cpu_s, _ = times_of(lambda: client.ask("cup", Market.settle_in_a_loop("home")))
    job_cpu_s, job_s = times_of(run_job)
    _, start_s = times_of(lambda: client.ask("cup", Market.settle("home")))
    waits_ms = _probe(client)
    percentiles = quantiles(waits_ms, n=100, method="inclusive")
    return {
        "loop_cpu_s": loop_cpu_s,
        "job_cpu_s": job_cpu_s,
        "job_s": job_s,
        "start_ms": start_s * 1e3,
        "p50_ms": percentiles[49],
        "p99_ms": percentiles[98],
        "max_ms": max(waits_ms),
    }


def _probe(client: BlockingClient) -> list[float]:
    """The latencies of commands until the job has ended."""
    waits_ms, due_s, is_running = list[float](), time.perf_counter(), True
    while is_running or len(waits_ms) < 2:
        time.sleep(max(0, due_s - time.perf_counter()))
        is_running = client.ask("cup", Market.touch())
        now_s = time.perf_counter()
        # A client that does not wait for replies would have sent these meanwhile.
        while due_s <= now_s:
            waits_ms.append((now_s - due_s) * 1e3)
            due_s += PROBE_S
    return waits_ms


def show(report: dict[str, Any]) -> None:
    """Print the medians and the ranges."""
    print(f"{report['bets']:,} bets")
    for name, label in FIGURES.items():
        values = [results[name] for results in report["runs"]]
        print(f"{label:32}{median(values):8.2f}  ({min(values):.2f} to {max(values):.2f})")
    ratio = median(results["job_cpu_s"] / results["loop_cpu_s"] for results in report["runs"])
    print(f"{'CPU time, job / loop':32}{ratio:8.2f}")


main = program(run, show)

if __name__ == "__main__":
    main()
