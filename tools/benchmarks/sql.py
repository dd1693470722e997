"""How long `leftfold sql` takes over many actors and commands, from launch to result.

    python -m leftfold.tools.benchmarks.sql [--actors N] [--runs N] [--baseline DIR] [--json]

Each actor of the ledger has had one command. The plain app has had as many commands, for fewer actors.
Both replicas have stopped with a snapshot. `--baseline` names a directory with another release, such
as an unpacked wheel, which writes and reads logs of its own, alternating with ours.
The worker caches no bytecode, so run `python -m compileall` on both, as an installation does.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from itertools import product
from pathlib import Path
from typing import Annotated, Any

from rich.table import Table

from ..terminal.console import stdout_console
from .load.logs import AMOUNT, LOGS, Log, write_log
from .measure.report import Flag, check_baseline, machine, program

PLAIN_COMMANDS_PER_ACTOR = 99
Replica = tuple[Path, dict[str, str]]


def run(
    actors: int = 1_000_000,
    runs: int = 3,
    baseline: Annotated[Path | None, Flag("an unpacked release to compare with")] = None,
) -> dict[str, Any]:
    """The seconds that each statement took in each run."""
    check_baseline(baseline)
    releases = {"seconds": None} | ({} if baseline is None else {"baseline_seconds": baseline})
    ledger, shop = LOGS.values()
    of_ledger = {
        "select sum(cents) as cents from Account": AMOUNT * actors,
        "select sum(fields.cents::bigint) as cents from commands": AMOUNT * actors,
    }
    customers = max(1, actors // PLAIN_COMMANDS_PER_ACTOR)
    orders = deposits = customers * PLAIN_COMMANDS_PER_ACTOR // 3
    of_shop = {
        "select sum(fields.points::bigint) from commands": AMOUNT * deposits,
        "select count(*) from events where fields.order.price::double > 10": orders,
    }
    first = _measure(ledger, actors, actors, of_ledger, runs, releases)
    second = _measure(shop, 3 * orders, customers, of_shop, runs, releases)
    return {"machine": machine(), "actors": actors} | {
        name: first[name] | second[name] for name in releases
    }


def _measure(
    log: Log,
    commands: int,
    actors: int,
    answers: dict[str, int],
    runs: int,
    releases: dict[str, Path | None],
) -> dict[str, dict[str, list[float]]]:
    """By release and by statement, the seconds of each run."""
    seconds = {name: {statement: list[float]() for statement in answers} for name in releases}
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        replicas = {
            name: write_log(log, Path(scratch) / name, commands, actors, release)
            for name, release in releases.items()
        }
        for replica in replicas.values():  # Whichever ran first would pay for reading DuckDB.
            _time(replica, "select 1", 1)
        for (statement, answer), _, name in product(answers.items(), range(runs), replicas):
            seconds[name][statement].append(_time(replicas[name], statement, answer))
    return seconds


def _time(replica: Replica, statement: str, expected: int) -> float:
    directory, environment = replica
    command = [sys.executable, "-P", "-m", "leftfold.tools", "sql", statement, "--json"]
    began_s = time.perf_counter()
    answer = subprocess.check_output(
        [*command, "--dir", str(directory)], env=os.environ | environment
    )
    took_s = time.perf_counter() - began_s
    assert [[*row.values()] for row in json.loads(answer)] == [[expected]], answer
    return took_s


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table(f"{results['actors']:,} actors or commands", "median", "runs")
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
