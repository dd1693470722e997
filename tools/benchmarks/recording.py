"""The overhead of a replica's metrics: CPU time per command with and without recording.

    python -m leftfold.tools.benchmarks.recording [--pairs N] [--commands N] [--json]

Two ledger replicas run, one with LEFTFOLD_RECORDING off. A pair is twenty short periods of load for
each of them, alternating (on, off, off, on, …): transfers pipelined, then one at a time. The CPU
time of a replica's four processes is divided by the commands, and each pair gives the ratio of the
two replicas.

CPU time depends on the machine's other work and on its momentary speed. The periods are therefore
shorter than those fluctuations, so both replicas see the same conditions. Pairs that were disturbed
on one side only would dominate a mean, so the top and bottom fifths of the ratios are trimmed, and
the confidence interval is a bootstrap of that trimmed mean. Memory layout also accounts for a few
percent, so the replicas are replaced every few pairs. The verdict says whether the whole interval
is within the limit.

The cost of a single command is mostly the kernel waking five processes, and that varies by more
than the overhead. For that load an upper bound is also computed from the parts
(measure/recording_cost.py).
"""

import os
import platform
import random
import statistics
import tempfile
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table

from ...runtime.metrics.recording import OFF, VARIABLE
from ...runtime.replica.topology import PROCESSES
from ..metrics.sample import take_reading
from ..replicas.child_process import Child
from ..terminal.progress_bar import progress
from .load import frames_load as load
from .measure.recording_cost import sample_cost_ns, samples_per_command
from .measure.report import Directory, program

LOOPBACK = "127.0.0.1"
RESAMPLES = 10_000
CONFIDENCE = 0.95
SEED = 20
PAIRS_EACH = 5
"""Pairs measured on the same two replicas, before new ones bring a new memory layout."""
LOADS = ("pipelined", "one_at_a_time")
TRIMMED = 0.2
"""The fraction of the ratios that is trimmed at each end."""
SLICES = 20
"""Periods of load for each replica of a pair."""
LIMIT = 0.05

Results = dict[str, float]


def started(directory: Path, *, recording: bool) -> Child:
    """A new replica, ready for transfers."""
    before = os.environ.pop(VARIABLE, None)
    if not recording:
        os.environ[VARIABLE] = OFF
    child = Child(load.APP, directory)
    try:
        child.start()
    finally:
        os.environ.pop(VARIABLE, None)
        if before is not None:
            os.environ[VARIABLE] = before
    load.prepare(LOOPBACK, child.port)
    recorded = take_reading(directory).histogram("logic", "apply_service_ns").count
    assert bool(recorded) == recording, "the switch does nothing"
    return child


def pair(
    children: dict[bool, Child], commands: int, order: tuple[bool, bool]
) -> tuple[Results, Results]:
    """CPU time per command in µs under each load: (with recording, without)."""
    spent = {recording: dict.fromkeys(LOADS, 0) for recording in order}
    pipelined, alone = max(100, commands // SLICES), max(20, commands // 50 // SLICES)
    for period in range(SLICES):
        for recording in order if period % 2 else reversed(order):
            child, totals = children[recording], spent[recording]
            began_ns = _cpu_ns(child.directory)
            load.throughput(LOOPBACK, child.port, commands=pipelined, prepared=True)
            between_ns = _cpu_ns(child.directory)
            load.latency(LOOPBACK, child.port, commands=alone, warm_up=0, prepared=True)
            totals["pipelined"] += between_ns - began_ns
            totals["one_at_a_time"] += _cpu_ns(child.directory) - between_ns
    counts = {"pipelined": pipelined * SLICES, "one_at_a_time": alone * SLICES}
    with_recording, without = (
        {name: spent[recording][name] / counts[name] / 1e3 for name in LOADS}
        for recording in (True, False)
    )
    return with_recording, without


def _measure_pairs(directory: Path, wanted: range, commands: int) -> list[tuple[Results, Results]]:
    """Measure several pairs on the same two replicas."""
    results: list[tuple[Results, Results]] = []
    children: dict[bool, Child] = {}
    directory.mkdir()
    try:
        for recording in (True, False):
            children[recording] = started(
                directory / ("on" if recording else "off"), recording=recording
            )
        for number in wanted:
            order = (True, False) if number % 2 else (False, True)
            results.append(pair(children, commands, order))
    finally:
        for child in children.values():
            child.kill()
    return results


def _cpu_ns(directory: Path) -> int:
    reading = take_reading(directory)
    return sum(reading.cpu_ns[name] for name in PROCESSES)


def run(pairs: int = 40, commands: int = 60_000, directory: Directory = None) -> dict[str, Any]:
    """Measure all pairs and summarize them."""
    results: list[tuple[Results, Results]] = []
    with (
        tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch,
        progress("with and without", pairs, "pairs") as done,
    ):
        for first in range(0, pairs, PAIRS_EACH):
            wanted = range(first, min(pairs, first + PAIRS_EACH))
            results += _measure_pairs(Path(scratch) / str(first), wanted, commands)
            done(len(results))
    return {
        "pairs": pairs,
        "commands": commands,
        "machine": f"{platform.machine()}, {os.cpu_count()} cores, Python {platform.python_version()}",
        "load_average": round(os.getloadavg()[0], 1),
        **{name: summary(name, results) for name in LOADS},
        "from_its_parts": from_its_parts(pairs, commands, directory),
    }


def from_its_parts(pairs: int, commands: int, directory: Path | None) -> dict[str, Any]:
    """The upper bound for commands one at a time."""
    costs_ns = sample_cost_ns(pairs)
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:
        child = started(Path(scratch) / "on", recording=True)
        try:
            samples, spent_ns = samples_per_command(child, LOOPBACK, max(100, commands // 50))
        finally:
            child.kill()

    def share(cost_ns: float) -> float:
        return samples * cost_ns / (spent_ns - samples * cost_ns)

    low, high = (share(cost_ns) for cost_ns in interval(costs_ns))
    return {
        "figures": round(samples, 1),
        "figure_ns": round(trimmed_mean(costs_ns), 1),
        "on_us": round(spent_ns / 1e3, 3),
        "overhead": round(share(trimmed_mean(costs_ns)), 4),
        "low": round(low, 4),
        "high": round(high, 4),
        "limit": LIMIT,
        "verdict": verdict(low, high),
    }


def summary(name: str, pairs: list[tuple[Results, Results]]) -> dict[str, Any]:
    """The overhead under one load: its mean over the pairs, with an interval."""
    ratios = [on[name] / off[name] - 1 for on, off in pairs]
    low, high = interval(ratios)
    return {
        "on_us": round(statistics.median(on[name] for on, _ in pairs), 3),
        "off_us": round(statistics.median(off[name] for _, off in pairs), 3),
        "overhead": round(trimmed_mean(ratios), 4),
        "overhead_mean": round(statistics.fmean(ratios), 4),
        "low": round(low, 4),
        "high": round(high, 4),
        "limit": LIMIT,
        "verdict": verdict(low, high),
        "each": [round(ratio, 4) for ratio in ratios],
    }


def interval(values: list[float]) -> tuple[float, float]:
    """The bootstrap confidence interval of the trimmed mean."""
    rng = random.Random(SEED)
    means = sorted(trimmed_mean(rng.choices(values, k=len(values))) for _ in range(RESAMPLES))
    beyond = int(RESAMPLES * (1 - CONFIDENCE) / 2)
    return means[beyond], means[-1 - beyond]


def trimmed_mean(values: list[float]) -> float:
    """The mean without the top and bottom fifths."""
    cut = int(len(values) * TRIMMED)
    return statistics.fmean(sorted(values)[cut : len(values) - cut])


def verdict(low: float, high: float) -> str:
    """Whether the interval is within the limit."""
    if high <= LIMIT:
        return f"at most {LIMIT:.0%}"
    return f"more than {LIMIT:.0%}" if low > LIMIT else "not decided"


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table(
        "load",
        "on",
        "off",
        "overhead",
        "95 %",
        "verdict",
        title=f"{results['pairs']} pairs, {results['machine']}",
    )
    for name in LOADS:
        result = results[name]
        table.add_row(
            name.replace("_", " "),
            f"{result['on_us']:.2f} µs",
            f"{result['off_us']:.2f} µs",
            f"{result['overhead']:+.1%}",
            f"{result['low']:+.1%} to {result['high']:+.1%}",
            result["verdict"],
        )
    parts = results["from_its_parts"]
    table.add_row(
        "one at a time, at most",
        f"{parts['on_us']:.2f} µs",
        "",
        f"{parts['overhead']:+.1%}",
        f"{parts['low']:+.1%} to {parts['high']:+.1%}",
        parts["verdict"],
    )
    console = Console()
    console.print(table)
    console.print(f"{parts['figures']} samples per command, at most {parts['figure_ns']} ns each")


main = program(run, show)

if __name__ == "__main__":
    main()
