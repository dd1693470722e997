"""How long `leftfold sql` takes over many actors, from launch to result.

    python -m leftfold.tools.benchmarks.sql [--actors N] [--runs N] [--json]

Each actor has had one command, and the replica has stopped with a snapshot.
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from rich.table import Table

from ...actors.ledger import PayIn
from ...runtime.client import BlockingClient
from ..replicas.child_process import Child
from ..terminal.console import stdout_console
from .measure.report import machine, program
from .replica import LEDGER_APP

BATCH = 50_000
STATEMENTS = (
    "select sum(cents) as cents from Account",
    "select sum(fields.cents::bigint) as cents from commands",
)


def run(actors: int = 1_000_000, runs: int = 3) -> dict[str, Any]:
    """The seconds that each statement took in each run."""
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        # A snapshot during the load would let the replica drop the start of its log.
        child = Child(LEDGER_APP, Path(scratch) / "ledger", options=("--snapshot-log-mib", "65536"))
        child.start()
        try:
            with BlockingClient("127.0.0.1", child.port) as client:
                for first in range(0, actors, BATCH):
                    numbers = range(first, min(actors, first + BATCH))
                    list(client.ask_many([(f"account {n}", PayIn(2)) for n in numbers]))
        finally:
            child.stop()
        seconds = {
            statement: [_time(child.directory, statement, 2 * actors) for _ in range(runs)]
            for statement in STATEMENTS
        }
    return {"machine": machine(), "actors": actors, "seconds": seconds}


def _time(directory: Path, statement: str, cents: int) -> float:
    command = [sys.executable, "-P", "-m", "leftfold.tools", "sql", statement, "--json"]
    began_s = time.perf_counter()
    answer = subprocess.check_output([*command, "--dir", str(directory)])
    took_s = time.perf_counter() - began_s
    assert json.loads(answer) == [{"cents": cents}], answer
    return took_s


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table(f"{results['actors']:,} actors", "median", "runs")
    for statement, runs in results["seconds"].items():
        listed = " ".join(f"{seconds:.1f}" for seconds in runs)
        table.add_row(statement, f"{statistics.median(runs):.1f} s", listed)
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
