"""Durable transfers between random pairs of 1,000 to a million accounts, and recovery time.

    python -m leftfold.tools.benchmarks.accounts [--accounts N ...] [--commands N] [--runs N]
    [--baseline DIR] [--json]

Each run opens the accounts in a new replica, takes a snapshot, sends the transfers, kills the
replica and restarts it. `--baseline` names a directory with another release of leftfold, such as an
unpacked wheel: both get the same commands, in alternating runs.
"""

import random
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from rich.table import Table

from ...runtime.client.codec import Call
from ..replicas.admin_client import AdminClient
from ..replicas.child_process import Child
from ..replicas.snapshot_request import take_snapshot
from ..terminal.console import stdout_console
from .load import frames_load as load
from .load import plain_ledger_app
from .measure.report import Directory, Flag, machine, program
from .rivals.redis_server import LOOPBACK

SIZES = (1_000, 100_000, 1_000_000)
SESSIONS = 8


def run(
    sizes: Annotated[Sequence[int], Flag("numbers of accounts", "--accounts")] = SIZES,
    commands: int = 2_000_000,
    runs: int = 3,
    baseline: Annotated[
        Path | None, Flag("an unpacked release to compare with", alias="--beside")
    ] = None,
    directory: Directory = None,
) -> dict[str, Any]:
    """Return the results of every run, by number of accounts."""
    releases: dict[str, Path | None] = {"this": None}
    if baseline is not None:
        releases["other"] = baseline.absolute()
    rows: list[dict[str, Any]] = []
    for accounts in sizes:
        print(f"Measuring {accounts:,} accounts.", file=sys.stderr)
        openings = list(map(load.opening, range(accounts)))
        draw = random.Random(accounts).randrange
        sources = (draw(accounts) for _ in range(commands))
        # Adding 1 to accounts - 1 gives a random target that differs from the source.
        transfers = [
            load.transfer(source, (source + draw(1, accounts)) % accounts) for source in sources
        ]
        row: dict[str, Any] = {"accounts": accounts}
        for _ in range(runs):
            for name, release in releases.items():
                row.setdefault(name, []).append(_measure(openings, transfers, release, directory))
        rows.append(row)
    return {"machine": machine(), "commands": commands, "rows": rows}


def _measure(
    openings: list[Call], transfers: list[Call], release: Path | None, directory: Path | None
) -> dict[str, float]:
    """Make one run on a new replica. `release` is the baseline's directory, or None for ours."""
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:
        shutil.copy(plain_ledger_app.__file__, scratch)  # Another release may not have it.
        environment = {"PYTHONPATH": f"{release.absolute()}:{scratch}" if release else scratch}
        child = Child("plain_ledger_app:app", Path(scratch) / "replica", environment=environment)
        child.start()
        try:
            load.send_all(LOOPBACK, child.port, openings, SESSIONS)
            with AdminClient((LOOPBACK, child.port)) as client:
                take_snapshot(client, child.directory)
            rate = load.send_all(LOOPBACK, child.port, transfers, SESSIONS)
            child.kill()
            began_s = time.perf_counter()
            child.start()
            return {"transfers_per_s": rate, "recovery_s": time.perf_counter() - began_s}
        finally:
            child.kill()


def show(results: dict[str, Any]) -> None:
    """Print the medians."""
    table = Table("accounts", "transfers/s", "start after kill -9", box=None)
    for row in results["rows"]:
        cells: list[str] = []
        for metric, form in (("transfers_per_s", "{:,.0f}"), ("recovery_s", "{:.2f} s")):
            values = [result[metric] for result in row["this"]]
            cells.append(form.format(median(values)))
            if "other" in row:
                ratios = (
                    ours / other[metric] for ours, other in zip(values, row["other"], strict=True)
                )
                cells[-1] += f", {median(ratios):.2f} x the other"
        table.add_row(f"{row['accounts']:,}", *cells)
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
