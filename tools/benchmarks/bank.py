"""What users get: an app with an actor for each account, called through leftfold's own clients.

    python -m leftfold.tools.benchmarks.bank [--accounts N] [--seconds S] [--runs N] [--load NAME ...]
    [--message-classes | --both-styles] [--forget-after PERIOD] [--baseline DIR] [--dir DIR] [--json]

One replica syncs each command before it replies. The client is one Python process, which builds each
message and decodes each reply (load/bank_client.py). `--baseline` names a directory with another
release, such as an unpacked wheel: its replica and client run the same loads, alternating with ours.
With `--forget-after`, the baseline is this release without that option; with `--both-styles`, it is
this release with message classes. The Zipf loads have the shape of SpacetimeDB's transfer benchmark.

The first three loads name a caller, pass an owner's guard and move a Decimal. All other transfers are
bare: they have no caller and no guard, and move an integer.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from rich.table import Table

from ...runtime.errors import OperatorError
from ...runtime.supervisor.status_record import read_status
from ..metrics.sample import cpu_of
from ..replicas.child_process import Child, tied_to_parent
from ..terminal.console import stdout_console
from ..terminal.progress_bar import progress
from .measure.report import Directory, Flag, check_baseline, machine, program

LOADS = {
    "owner 1": "transfers, 1 task",
    "owner 64": "transfers, 64 tasks",
    "owner 1000": "transfers, 1,000 tasks",
    "transfer 1": "bare, 1 task",
    "transfer 64": "bare, 64 tasks",
    "transfer 1000": "bare, 1,000 tasks",
    "order 1000": "orders, 1,000 tasks",
    "zipf 0": "64 clients x 40, uniform",
    "zipf 1.5": "64 clients x 40, Zipf 1.5",
    "ask_many blocking": "ask_many, blocking",
    "ask_many asyncio": "ask_many, asyncio",
    "deposits blocking": "a list of deposits",
    "rejections blocking": "a list of rejections",
    "deposit 1000": "deposits, 1,000 tasks",
    "query 1000": "queries, 1,000 tasks",
    "events blocking": "events, blocking",
    "events asyncio": "events, asyncio",
}
"""What the table calls each load. `measure` in load/bank_client.py interprets the keys."""

SOURCES = Path(__file__).parent / "load"
PLAIN, MESSAGE_CLASSES = "plain_bank_app.py", "bank_app.py"

Results = dict[str, float] | None
"""The figures of one run, or None if the release lacks the load's call."""


@contextmanager
def bank_replica(
    directory: Path | None,
    release: Path | None = None,
    source: str = PLAIN,
    options: tuple[str, ...] = (),
) -> Generator[Child]:
    """Run a replica of the bank for the duration of the block.

    The app is a copy of the file `source` in load/, placed as `bank.py` next to the replica's data
    directory. `release` is the directory of another leftfold to run it with.
    """
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as name:
        root = Path(name).absolute()
        shutil.copy(SOURCES / source, root / "bank.py")
        paths = [release and release.absolute(), root, os.environ.get("PYTHONPATH")]
        environment = {"PYTHONPATH": os.pathsep.join(str(path) for path in paths if path)}
        child = Child("bank:app", root / "replica", options=options, environment=environment)
        child.start()
        try:
            yield child
        finally:
            child.kill()


@contextmanager
def _client(replica: Child, accounts: int, seconds: float) -> Generator[Callable[[str], Results]]:
    """Start the client process. Yields a function that runs a load in it."""
    logic = read_status(replica.directory)["pids"]["logic"]
    arguments = map(str, (SOURCES / "bank_client.py", replica.port, accounts, seconds))
    with subprocess.Popen(
        tied_to_parent([sys.executable, "-P", *arguments]),
        env=os.environ | replica.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:

        def receive() -> Results:
            assert process.stdout is not None
            if not (line := process.stdout.readline()):
                raise OperatorError("The benchmark's client failed; its error is above.")
            return json.loads(line)

        def measure(load: str) -> Results:
            before_ns = cpu_of(logic) or 0
            print(load, file=process.stdin, flush=True)
            results = receive()
            # For a load of events, the logic process's time includes the commands that produce
            # them, so it is not reported.
            if results and not load.startswith("events"):
                results["logic_us"] = ((cpu_of(logic) or 0) - before_ns) / results["calls"] / 1e3
            return results

        try:
            receive()  # The client's first line says that it is ready.
            yield measure
        finally:
            process.kill()


def run(
    accounts: int = 100_000,
    seconds: Annotated[float, Flag("the length of each run")] = 1.5,
    runs: int = 3,
    loads: Annotated[Sequence[str], Flag("only these", "--load", list(LOADS))] = (),
    baseline: Annotated[Path | None, Flag("an unpacked release to compare with")] = None,
    directory: Directory = None,
    plain: Annotated[bool, Flag("plain classes, which are the default")] = False,
    forget_after: Annotated[str, Flag("measure what this option of the replica costs")] = "",
    message_classes: Annotated[bool, Flag("message classes instead of plain ones")] = False,
    both_styles: Annotated[bool, Flag("compare plain classes with message classes")] = False,
) -> dict[str, Any]:
    """Run the benchmark, and return the results of each run by load and release."""
    check_baseline(baseline)
    if message_classes and (plain or both_styles):
        raise OperatorError("--message-classes excludes --plain and --both-styles: drop one.")
    source = MESSAGE_CLASSES if message_classes else PLAIN
    options = ("--forget-after", forget_after) if forget_after else ()
    # "this" is the replica that is measured, and "other" the one that it is compared with, if any.
    releases = {"this": bank_replica(directory, None, source, options)}
    if baseline is not None or forget_after or both_styles:
        other = MESSAGE_CLASSES if both_styles else source
        releases["other"] = bank_replica(directory, baseline, other)
    rows: dict[str, dict[str, list[Results]]] = {load: {} for load in loads or LOADS}
    with ExitStack() as stack, progress("the bank", runs * len(rows), "runs") as done:
        clients = {
            name: stack.enter_context(_client(stack.enter_context(replica), accounts, seconds))
            for name, replica in releases.items()
        }
        finished = 0
        for run_number in range(runs):
            # The release that goes second finds warmer caches, so the releases take turns at it.
            order = list(clients)
            if run_number % 2 == 1:
                order.reverse()
            for load, row in rows.items():
                for name in order:
                    row.setdefault(name, []).append(clients[name](load))
                finished += 1
                done(finished)
    return {"machine": machine(), "accounts": accounts, "loads": rows}


def show(report: dict[str, Any]) -> None:
    """Print the medians."""
    formats = {"per_s": "{:,.0f}", "p50_us": "{:,.0f}", "p99_us": "{:,.0f}"}
    formats |= {"client_us": "{:.1f}", "logic_us": "{:.1f}"}
    table = Table("", "calls/s", "p50 µs", "p99 µs", "client CPU µs", "logic CPU µs", box=None)
    if any("other" in row for row in report["loads"].values()):
        table.add_column("x baseline")
    for load, row in report["loads"].items():
        runs = row["this"]
        if runs[0] is None:
            continue
        cells = [
            template.format(median(results[name] for results in runs)) if name in runs[0] else ""
            for name, template in formats.items()
        ]
        if "other" in row and row["other"][0]:  # The baseline has run this load too.
            # A machine's speed drifts, so each run is compared with its neighbor.
            pairs = zip(runs, row["other"], strict=True)
            cells.append(f"{median(ours['per_s'] / other['per_s'] for ours, other in pairs):.2f}")
        table.add_row(LOADS[load], *cells)
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
