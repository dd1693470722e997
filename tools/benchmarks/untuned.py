"""What four whole apps cost in the state machine, next to their own Python.

    python -m leftfold.tools.benchmarks.untuned [--only APP ...] [--weeks N] [--per-day N]
    [--baseline DIR] [--json]

Each app in mixes/ runs whole life cycles on two *sides*: on a state machine, and on bare Python
objects, whose cost is the *floor*. The sides are processes that take turns on one core, a simulated
day at a time, and they must end in the same state. `--baseline` adds a side with another release,
such as an unpacked wheel. leftfold's fast paths were chosen by profiling these apps, so other apps
may gain less from them.

Each of these counts as one *call*: a command, a query, a timer, a job's visit to one actor, and an
effect's result together with the worker's poll and lease.
"""

import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any

from rich.table import Table

from ...runtime.errors import OperatorError
from ..terminal.console import stdout_console
from .measure.report import Flag, check_baseline, machine, program
from .mixes.days import MIXES

WARM_UP_DAYS = 15
"""The simulated days before measuring begins. The warehouse's longest timer takes 14 days."""
PER_DAY_MAX = 200
"""The limit of `--per-day`, since a day's effects must fit into one poll of a worker."""
WORKER = Path(__file__).parent / "mixes" / "worker.py"


def _start(release: Path | None, *arguments: object) -> subprocess.Popen[str]:
    """Start a worker, which ends with its input."""
    paths = [release and release.absolute(), os.environ.get("PYTHONPATH")]
    process = subprocess.Popen(
        [sys.executable, "-P", WORKER, *map(str, arguments)],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(str(path) for path in paths if path)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    os.sched_setaffinity(process.pid, {max(os.sched_getaffinity(0))})  # Cores may differ in speed.
    return process


def _next_day(worker: subprocess.Popen[str]) -> dict[str, dict[str, int]]:
    assert worker.stdout is not None
    print(file=worker.stdin, flush=True)
    if not (line := worker.stdout.readline()):
        raise OperatorError("The benchmark's worker failed; its error is above.")
    return json.loads(line)


def _measure(app: str, weeks: int, per_day: int, baseline: Path | None) -> dict[str, Any]:
    days = WARM_UP_DAYS + 7 * weeks
    sides: dict[str, tuple[Path | None, str]] = {
        "ours": (None, "machine"),
        "floor": (None, "floor"),
    }
    if baseline is not None:
        sides["baseline"] = baseline, "machine"
    calls, cpu_ns = Counter[str](), {side: Counter[str]() for side in sides}
    with ExitStack() as stack:
        workers = {
            side: stack.enter_context(_start(release, kind, app, per_day, days))
            for side, (release, kind) in sides.items()
        }
        order = [*workers]
        for day in range(days):
            reports = {side: _next_day(workers[side]) for side in order}
            order.reverse()  # Alternate, since the first side warms the CPU up for the others.
            assert all(each["calls"] == reports["ours"]["calls"] for each in reports.values())
            if day >= WARM_UP_DAYS:
                calls.update(reports["ours"]["calls"])
                for side, report in reports.items():
                    cpu_ns[side].update(report["cpu_ns"])
        # When its input ends, each worker prints what identifies its final state.
        if len({worker.communicate()[0] for worker in workers.values()}) > 1:
            raise OperatorError(f"The sides of the {app} have ended in different states.")
    return {"calls": calls, "cpu_ns": cpu_ns}


def run(
    only: Annotated[Sequence[str], Flag("these apps", choices=[*MIXES])] = (),
    weeks: Annotated[int, Flag("simulated weeks to measure")] = 3,
    per_day: Annotated[int, Flag("orders, tickets or bets, and so the calls in an entry")] = 100,
    baseline: Annotated[Path | None, Flag("an unpacked release to compare with")] = None,
) -> dict[str, Any]:
    """Run the benchmark, and return each app's calls by step, with their CPU time on each side."""
    check_baseline(baseline)
    if weeks < 1 or not 1 <= per_day <= PER_DAY_MAX:
        raise OperatorError(f"--weeks is at least 1, and --per-day is 1 to {PER_DAY_MAX}.")
    apps: dict[str, Any] = {}
    absent: dict[str, str] = {}
    for app in only or MIXES:
        if app in ("marketplace", "sportsbook") and not find_spec("annotated_types"):
            absent[app] = "pip install annotated-types"
        else:
            print(f"Measuring {app}.", file=sys.stderr)
            apps[app] = _measure(app, weeks, per_day, baseline)
    return {"machine": machine(), "apps": apps, "absent": absent}


def _row(title: str, calls: int, cpu_ns: dict[str, int]) -> list[str]:
    cells = [title, f"{calls:,}", f"{cpu_ns['floor'] / calls / 1e3:.1f}"]
    for side, spent_ns in cpu_ns.items():
        if side != "floor":
            cells += f"{spent_ns / calls / 1e3:.1f}", f"{spent_ns / cpu_ns['floor']:.1f}"
    return cells


def show(results: dict[str, Any]) -> None:
    """Print a table for each app, most expensive steps first. The total includes garbage
    collections."""
    for app, result in results["apps"].items():
        calls, sides = result["calls"], result["cpu_ns"]
        baseline = ["baseline µs", "x floor"] if "baseline" in sides else []
        table = Table(app, "calls", "floor µs", "µs", "x floor", *baseline, box=None)
        for step in sorted(calls, key=sides["ours"].get, reverse=True):
            table.add_row(*_row(step, calls[step], {side: sides[side][step] for side in sides}))
        totals = {side: sum(sides[side].values()) for side in sides}
        table.add_row(*_row("all", sum(calls.values()), totals))
        stdout_console().print(table, "")
    for app, remedy in results["absent"].items():
        print(f"Not measured: {app}: {remedy}.")


main = program(run, show)

if __name__ == "__main__":
    main()
