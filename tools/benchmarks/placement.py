"""The costs and benefits of each `--placement` profile that this machine has enough cores for.

    python -m leftfold.tools.benchmarks.placement [--commands N] [--singles N] [--runs N]
        [--dir DIR] [--json]

Measures the latency of durable transfers sent one at a time, with each process's CPU time per
transfer, and then the peak throughput. The profiles alternate within each run, so that drift in CPU
speed favors none of them.
"""

import os
import statistics
import tempfile
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table

from ...runtime.replica.placement import DEDICATED, PROFILES
from ...runtime.replica.topology import PROCESSES
from ..metrics.sample import take_reading
from ..replicas.child_process import Child
from .load import frames_load as load
from .measure.report import Directory, program

WARM_UP = 200
Results = dict[str, float]
ROWS = (
    ("one in flight, p50", "latency_p50_us", "µs"),
    ("one in flight, p99", "latency_p99_us", "µs"),
    ("CPU time per transfer", "cpu_us_per_single", "µs"),
    *((f"· {name}", f"{name}_cpu_us_per_single", "µs") for name in PROCESSES),
    ("pipelined", "transfers_per_s", "/s"),
)


def measure(profile: str, directory: Path, commands: int, singles: int) -> Results:
    """Start a replica with this profile, and measure it."""
    child = Child(load.APP, directory / profile, options=(f"--placement={profile}",))
    child.start()
    try:
        load.latency("127.0.0.1", child.port, commands=WARM_UP)
        before = take_reading(child.directory).cpu_ns
        alone = load.latency("127.0.0.1", child.port, commands=singles)
        after = take_reading(child.directory).cpu_ns
        together = load.throughput("127.0.0.1", child.port, commands=commands)
        assert not together["failures"] and not together["refused"], together
    finally:
        child.kill()
    spent = {name: (after[name] - before[name]) / 1e3 / singles for name in PROCESSES}
    return {
        "latency_p50_us": alone["p50_us"],
        "latency_p99_us": alone["p99_us"],
        "cpu_us_per_single": sum(spent.values()),
        **{f"{name}_cpu_us_per_single": each for name, each in spent.items()},
        "transfers_per_s": together["per_second"],
    }


def run(
    commands: int = 300_000, singles: int = 3_000, runs: int = 3, directory: Directory = None
) -> dict[str, Any]:
    """For each profile: the median of each metric, and the values of every run."""
    cores = len(os.sched_getaffinity(0))
    profiles = [name for name in PROFILES if name != DEDICATED or cores >= len(PROCESSES)]
    measured: dict[str, dict[str, list[float]]] = {name: {} for name in profiles}
    for _ in range(runs):
        for name in profiles:
            with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:
                for metric, value in measure(name, Path(scratch), commands, singles).items():
                    measured[name].setdefault(metric, []).append(value)
    medians = {
        name: {metric: statistics.median(values) for metric, values in results.items()}
        for name, results in measured.items()
    }
    return {"cores": cores, "runs": runs, "medians": medians, "values": measured}


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table("", *results["medians"])
    for name, metric, unit in ROWS:
        values = (medians[metric] for medians in results["medians"].values())
        table.add_row(name, *(f"{value:,.0f} {unit}" for value in values))
    console = Console()
    console.print(table)
    console.print(f"medians of {results['runs']} runs on {results['cores']} cores")


main = program(run, show)

if __name__ == "__main__":
    main()
