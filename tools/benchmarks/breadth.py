"""The paths that no other benchmark times, each next to a floor or a peer from the same run.

    python -m leftfold.tools.benchmarks.breadth [--group NAME ...] [--app NAME ...] [--json]
    python -m leftfold.tools.benchmarks.breadth --logs DIRECTORY [--prepare]

A *path* is something that users do, such as running a tool or subscribing to events. Its *floor* is
the simplest comparable work, and a ratio between the two that stands out shows what to optimize
next. Each group of paths is measured by a file in paths/. Times are CPU time, unless a row names a
wait. The rows whose floor is PostgreSQL's COPY need its server.
"""

import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any

from attrs import frozen
from rich.table import Table

from ...runtime.errors import OperatorError
from ..terminal.console import stdout_console
from .measure.report import Directory, Flag, machine, program
from .paths import releases, subscriptions, testing, tools
from .paths.apps import SUBJECTS
from .paths.costs import Row

GROUPS = ("tools", "upgrade", "last-command", "releases", "subscriptions", "folded", "simulate")


@frozen
class Sizes:
    """How far the app has grown."""

    actors: Annotated[int, Flag("for the tools")] = 200_000
    releases: int = 200
    subscriptions: int = 8_000
    records: Annotated[int, Flag("in one actor in Folded")] = 100_000


def run(
    sizes: Sizes,
    groups: Annotated[Sequence[str], Flag("what to measure", "--group", GROUPS)] = GROUPS,
    apps: Annotated[
        Sequence[str], Flag("for tools, upgrade and simulate", "--app", (*SUBJECTS,))
    ] = (*SUBJECTS,),
    directory: Directory = None,
    logs: Annotated[Path | None, Flag("keep the logs of releases here, for later runs")] = None,
    prepare: Annotated[bool, Flag("only write those logs, which takes minutes")] = False,
) -> dict[str, Any]:
    """Measure these groups, and return a row for each path."""
    if prepare:
        if logs is None:
            raise OperatorError("--prepare needs a directory: add --logs.")
        releases.prepare(logs.resolve(), sizes.releases)
        groups = ()
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as name:
        scratch = Path(name)
        logs = (logs or scratch).resolve()
        rows = [row for group in groups for row in _rows(group, scratch, logs, sizes, apps)]
    return {"machine": machine(), "rows": [row._asdict() for row in rows]}


def _rows(
    group: str, scratch: Path, logs: Path, sizes: Sizes, apps: Sequence[str]
) -> Iterator[Row]:
    if group == "last-command":
        yield from releases.measure_last(logs, sizes.releases)
    elif group == "releases":
        yield from releases.measure(logs, sizes.releases)
    elif group == "subscriptions":
        yield from subscriptions.measure(scratch, sizes.subscriptions)
    elif group == "folded":
        yield from testing.measure_folded(sizes.records)
    else:
        for app in apps:
            project = scratch / f"{group}-{app}"
            if group == "tools":
                rows = tools.measure(project, SUBJECTS[app], sizes.actors)
            elif group == "upgrade":
                rows = tools.measure_upgrade(project, SUBJECTS[app], sizes.actors)
            else:
                rows = testing.measure_simulate(project, SUBJECTS[app])
            yield from (row._replace(path=f"{app}, {row.path}") for row in rows)


def show(results: dict[str, Any]) -> None:
    """Print each path with its floor, and their ratio."""
    table = Table("path", "cost", "next to", "its cost", "ratio", box=None)
    for row in (Row(**fields) for fields in results["rows"]):
        cost, floor = (f"{amount:,.2f} {row.unit}" for amount in (row.amount, row.floor_amount))
        table.add_row(row.path, cost, row.floor, floor, f"{row.amount / row.floor_amount:,.1f}")
    if table.rows:
        stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
