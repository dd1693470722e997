"""What the tools cost on one large actor of plain objects, by the number of those objects.

    python -m leftfold.tools.benchmarks.objects [--objects N...] [--step NAME...] [--app FILE] [--json]

One replica holds the tutorial's order book, in which each order came from a command of its own. A
periodic timer runs in the book while `leftfold state`, `leftfold set` and the live queries are
measured. load/objects_worker.py takes the measurements. The mirror needs PostgreSQL's server.
"""

import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

from rich.table import Table

from ...runtime.errors import OperatorError
from ..terminal.console import stdout_console
from .measure.report import Directory, Flag, machine, program
from .rivals import postgresql_bank

WORKER = f"{__package__}.load.objects_worker"
BOOK = Path(__file__).parent / "load" / "venue_app.py"
STEPS = ("console", "mirror", "sql", "operators", "live", "folded")
TITLES = {
    "open_s": "the console: opening an object, s",
    "last_change_s": "the console: the last change of the oldest value, s",
    "mirror_start_s": "the mirror: CPU time of its start, s",
    "mirror_command_ms": "the mirror: CPU time of a small command, ms",
    "mirror_lag_s": "the mirror: the highest lag, s",
    "sql_s": "sql: CPU time of a report, s",
    "sql_floor_s": "sql: CPU time of `select 1`, s",
    "quiet_wait_ms": "a client's longest wait, ms",
    "state_s": "state with a path, s",
    "state_wait_ms": "the longest wait meanwhile, ms",
    "set_s": "set, s",
    "set_wait_ms": "the longest wait meanwhile, ms",
    "live_us": "live queries: the web server's CPU time for an unchanged answer, µs",
    "live_one_page_ms": "live queries: its CPU time with only one page, ms per second",
    "reruns_per_s": "live queries: reruns a second",
    "folded_ms": "Folded: CPU time of a small command, ms",
}


def _measure(parent: Path | None, app: Path, objects: int, steps: Sequence[str]) -> Any:
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=parent) as directory:
        shutil.copy(app, Path(directory, "subject.py"))
        command = [sys.executable, "-P", "-m", WORKER, str(objects), *steps]
        worker = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, check=False)
    if worker.returncode:
        raise OperatorError(f"The measurement with {objects:,} objects has failed.")
    return json.loads(worker.stdout)


def run(
    objects: Annotated[Sequence[int], Flag("in the actor", "--objects")] = (1_000, 20_000, 200_000),
    steps: Annotated[Sequence[str], Flag("what to measure", "--step", STEPS)] = STEPS,
    app: Annotated[Path | None, Flag("another model, written like load/venue_app.py")] = None,
    parent: Directory = None,
) -> dict[str, Any]:
    """Return the figures of these steps, by the number of objects."""
    if "mirror" in steps and (missing := postgresql_bank.missing()):
        raise OperatorError(f"The step `mirror` needs PostgreSQL: {missing}")
    figures = {count: _measure(parent, app or BOOK, count, steps) for count in objects}
    return {"machine": machine(), "figures": figures}


def show(results: dict[str, Any]) -> None:
    """Print a row for each figure, with a column for each size."""
    by_size: dict[int, dict[str, float]] = results["figures"]
    table = Table("objects", *(f"{count:,}" for count in by_size), box=None)
    for name, title in TITLES.items():
        if cells := [f"{figures[name]:,.2f}" for figures in by_size.values() if name in figures]:
            table.add_row(title, *cells)
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
