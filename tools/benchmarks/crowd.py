"""Goodput and latency against offered load, from buyers who do not wait for each other.

    python -m leftfold.tools.benchmarks.crowd --svg crowd.svg
    python -m leftfold.tools.benchmarks.crowd --via queries http --replicas 1 3 --retries 0 2 --loads 3

Every combination of the listed values is measured. First, a system's *capacity* is found: the rate
that it reaches with callers who each wait for their reply. Then it is offered a multiple of its
capacity for a while, the *peak*, and afterwards half of its capacity until it has recovered.

    --via commands, queries, both   a ticket sale, through asyncio clients
          http, pages               its commands, through the web server
          bets, bet-lists           a command and a query of the sportsbook, whose handlers compute
          postgresql                the sale's commands, behind a pool with a timeout

    offered    the first attempts that the generator managed to make, as a multiple of capacity
    goodput    the work that was served in time in the second half of the peak, as a share of capacity
    p50, p99   the latency of the calls that were served in time
    refused    the share of the attempts that are known to have changed nothing, including those that
               could not connect, and clicks on a page that has disabled its button
    after      how long the refused attempts had waited (p99)
    unknown    the share that got no answer in time, and may have run
    recovery   from the end of the peak until 90 % of the calls are served in time again
    payment    the longest time from a hold's entry until a worker began its payment, up to about 30 s
"""

import gc
import itertools
import resource
from collections.abc import AsyncIterator, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any

import uvloop
from attrs import asdict, frozen
from rich.console import Console
from rich.table import Table

from ...runtime.errors import OperatorError
from ..terminal.progress_bar import progress
from .crowds import plot, venues
from .crowds.arrivals import Crowd
from .crowds.plot import Row
from .measure.report import Directory, Flag, machine, program
from .rivals import postgresql_bank

POSTGRESQL = "postgresql"
WAYS = (*venues.CLIENT_CALLS, *venues.WEB_BUYERS, POSTGRESQL)
MIXED_COSTS = (*[0.1] * 19, 18.1)
"""The relative costs of mixed calls. One in twenty is 181 times as expensive as the others, and the
mean is 1."""
OFFERED_SHARE_MIN = 0.9
"""The output has a note if the generator has managed less than this share of the intended load."""
LABELS = {POSTGRESQL: "PostgreSQL", "http": "leftfold, HTTP"}
COLUMNS = {
    "offered": ("offered", "{:.1f}x"),
    "goodput": ("goodput", "{:.0%}"),
    "p50_ms": ("p50 ms", "{:,.0f}"),
    "p99_ms": ("p99 ms", "{:,.0f}"),
    "refused": ("refused", "{:.1%}"),
    "refusal_p99_ms": ("after ms", "{:,.0f}"),
    "unknown": ("unknown", "{:.1%}"),
    "recovery_s": ("recovery", "{:.1f} s"),
    "payment_s": ("payment", "{:.1f} s"),
}


@frozen
class Peaks:
    """What each system is offered."""

    loads: Annotated[Sequence[float], Flag("multiples of capacity")] = (0.5, 0.8, 1.5, 3, 10)
    retries: Annotated[Sequence[int], Flag("how often a buyer tries again")] = (0,)
    cost_ms: Annotated[float, Flag("the mean time of the sale's handlers")] = 2.0
    mixed: Annotated[bool, Flag("make most of the sale's calls cheap, and a few expensive")] = False
    deadline_s: float = 2.0
    capacity_s: Annotated[float, Flag("for each of two measurements of capacity")] = 1.5
    peak_s: float = 20.0
    calm_s: Annotated[float, Flag("the longest wait for recovery")] = 20.0


@frozen
class Setup:
    """A system, and how buyers reach it."""

    via: str
    replicas: int
    clients: int

    @classmethod
    def of(cls, via: str, replicas: int, clients: int) -> Setup:
        """Make a setup, with 0 for each number that does not apply to its `via`."""
        has_clients = via in venues.CLIENT_CALLS
        return cls(via, 0 if via == POSTGRESQL else replicas, clients if has_clients else 0)


async def _rows(setup: Setup, peaks: Peaks, directory: Path | None) -> AsyncIterator[Row]:
    """Yield a row for each peak of one setup. The system keeps running between peaks, and a new one
    is started only if it does not recover."""
    factors = MIXED_COSTS if peaks.mixed and setup.via not in venues.BOOK_CALLS else (1,)
    costs_us = [max(1, round(1e3 * peaks.cost_ms * factor)) for factor in factors]
    cases = list(itertools.product(peaks.retries, peaks.loads))
    while cases:
        if setup.via == POSTGRESQL:
            running = venues.postgresql(directory)
        else:
            running = venues.leftfold(setup.via, setup.replicas, setup.clients, directory)
        async with running as venue:
            crowd = Crowd(venue.call, costs_us, peaks.deadline_s)
            await crowd.measure_capacity(peaks.capacity_s)
            if not crowd.capacity_per_s:
                raise OperatorError(f"No call via {setup.via} has succeeded.")
            has_recovered = True
            while cases and has_recovered:
                retries, load = cases.pop(0)
                gc.collect()
                peak = await crowd.peak(load, retries, peaks.peak_s, peaks.calm_s)
                has_recovered = peak.recovery_s is not None
                yield {
                    **asdict(setup),
                    "retries": retries,
                    "load": load,
                    "capacity_per_s": crowd.capacity_per_s,
                    **asdict(peak),
                    "payment_s": await venue.payment_wait_s() if has_recovered else None,
                }


async def _measure(setups: list[Setup], peaks: Peaks, directory: Path | None) -> list[Row]:
    rows: list[Row] = []
    total = len(setups) * len(peaks.retries) * len(peaks.loads)
    gc.disable()  # With so many waiting buyers, a collection would stall the generator.
    try:
        with progress("crowd", total, "peaks") as advance:
            for setup in setups:
                async for row in _rows(setup, peaks, directory):
                    rows.append(row)
                    advance(len(rows))
    finally:
        gc.enable()
    return rows


def run(
    peaks: Peaks,
    via: Annotated[Sequence[str], Flag(choices=WAYS)] = ("commands", "http", POSTGRESQL),
    replicas: Sequence[int] = (1,),
    clients: Annotated[Sequence[int], Flag("how many Python clients the buyers share")] = (8,),
    svg: Annotated[Path | None, Flag("write the plot to this file")] = None,
    directory: Directory = None,
) -> dict[str, Any]:
    """Measure a row for each peak."""
    if min(*peaks.loads, *clients, peaks.peak_s, peaks.capacity_s) <= 0:
        raise OperatorError("Loads, clients and durations must be above 0.")
    if svg and not find_spec("matplotlib"):
        raise OperatorError("The plot needs matplotlib: pip install matplotlib")
    if svg and not svg.parent.is_dir():
        raise OperatorError(f"There is no directory {svg.parent} for the plot.")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    remedy = postgresql_bank.missing() if POSTGRESQL in via else None
    absent = {POSTGRESQL: remedy} if remedy else {}
    combinations = itertools.product((way for way in via if way not in absent), replicas, clients)
    # Combinations that differ only in a number that does not apply give the same setup. Each setup
    # is measured once.
    setups = list(dict.fromkeys(itertools.starmap(Setup.of, combinations)))
    rows = uvloop.run(_measure(setups, peaks, directory))
    if svg:
        plot.draw(_series(rows), svg)
    return {"machine": machine(), "peaks": asdict(peaks), "rows": rows, "absent": absent}


def _series(rows: list[Row]) -> dict[str, list[Row]]:
    """Group the rows that differ only in their load. Each group's name includes the numbers that
    tell it from the other groups."""
    # A 0 means that the number does not apply to a row, and so is no variation.
    varied = [key for key in ("replicas", "clients") if len({row[key] for row in rows} - {0}) > 1]
    series: dict[str, list[Row]] = {}
    for row in rows:
        system = LABELS.get(row["via"], f"leftfold, {row['via']}")
        numbers = (f"{key}: {row[key]}" for key in (*varied, "retries") if row[key])
        series.setdefault(", ".join([system, *numbers]), []).append(row)
    return series


def show(results: dict[str, Any]) -> None:
    """Print a table for each series of loads."""
    for name, rows in _series(results["rows"]).items():
        print(f"{name}; capacity {rows[0]['capacity_per_s']:,.0f} calls a second")
        table = Table(*(title for title, _ in COLUMNS.values()), box=None, padding=(0, 0, 0, 1))
        for row in rows:
            cells = ((row[key], form) for key, (_, form) in COLUMNS.items())
            table.add_row(*("-" if value is None else form.format(value) for value, form in cells))
        Console().print(table)
        for row in rows:
            if row["offered"] < OFFERED_SHARE_MIN * row["load"]:
                print(f"The generator could offer only {row['offered']:.1f}x of {row['load']:g}x.")
        if any(row["recovery_s"] is None for row in rows):
            print(
                f"Where no recovery is shown, none was seen within {results['peaks']['calm_s']:g} s."
            )
    for name, remedy in results["absent"].items():
        print(f"Not installed, so not measured: {name} ({remedy}).")


main = program(run, show)

if __name__ == "__main__":
    main()
