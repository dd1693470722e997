"""How long `leftfold sql` takes over many actors, from launch to result.

    python -m leftfold.tools.benchmarks.sql [--actors N] [--runs N] [--baseline DIR] [--json]

Each actor has had one command, and the replica has stopped with a snapshot. `--baseline` names a
directory with another release, such as an unpacked wheel, which writes and reads a log of its own.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Annotated, Any

from rich.table import Table

from ..terminal.console import stdout_console
from .console import write_log
from .measure.report import Flag, check_baseline, machine, program

STATEMENTS = (
    "select sum(cents) as cents from Account",
    "select sum(fields.cents::bigint) as cents from commands",
)


def run(
    actors: int = 1_000_000,
    runs: int = 3,
    baseline: Annotated[Path | None, Flag("an unpacked release to compare with")] = None,
) -> dict[str, Any]:
    """The seconds that each statement took in each run."""
    check_baseline(baseline)
    results = {"machine": machine(), "actors": actors, "seconds": _measure(actors, runs, {})}
    if baseline is not None:
        other = {"PYTHONPATH": str(baseline.absolute())}
        results["baseline_seconds"] = _measure(actors, runs, other)
    return results


def _measure(actors: int, runs: int, environment: dict[str, str]) -> dict[str, list[float]]:
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        directory = Path(scratch) / "ledger"
        write_log(directory, actors, actors, environment)
        return {
            statement: [_time(directory, statement, 2 * actors, environment) for _ in range(runs)]
            for statement in STATEMENTS
        }


def _time(directory: Path, statement: str, cents: int, environment: dict[str, str]) -> float:
    command = [sys.executable, "-P", "-m", "leftfold.tools", "sql", statement, "--json"]
    began_s = time.perf_counter()
    answer = subprocess.check_output(
        [*command, "--dir", str(directory)], env=os.environ | environment
    )
    took_s = time.perf_counter() - began_s
    assert json.loads(answer) == [{"cents": cents}], answer
    return took_s


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table(f"{results['actors']:,} actors", "median", "runs")
    for statement, runs in results["seconds"].items():
        listed = " ".join(f"{seconds:.1f}" for seconds in runs)
        table.add_row(statement, f"{statistics.median(runs):.1f} s", listed)
        if others := results.get("baseline_seconds", {}).get(statement):
            other_s = statistics.median(others)
            ratio = other_s / statistics.median(runs)
            table.add_row("  the baseline", f"{other_s:.1f} s", f"{ratio:.1f} times as long")
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
