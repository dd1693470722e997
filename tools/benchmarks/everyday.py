"""What everyday handlers cost inside the machine, next to the deposit of the other benchmarks.

    python -m leftfold.tools.benchmarks.everyday [--commands N] [--baseline DIR] [--json]

The *machine* is the state machine, without sockets or disk. A *load* is one kind of command. Each
load has its own machine with 1,000 actors, and the loads take turns to apply a log entry, so that
noise hits all of them. A result is the median CPU time per command over the entries. Garbage
collection is off, as it is in a replica. Two apps and the math functions also run on bare Python
objects (load/app_loads.py). `--baseline` names a directory with another release, such as an unpacked
wheel, which runs the same loads, alternating with ours.
"""

import gc
import os
import subprocess
import sys
import time
from collections.abc import Callable, Generator, Iterable
from contextlib import ExitStack, contextmanager
from decimal import Decimal
from itertools import count, product
from pathlib import Path
from statistics import geometric_mean, median
from typing import Annotated, Any
from uuid import UUID

from rich.console import Console
from rich.table import Table

from ...actors.protocol.slot_layout import EntryKind
from ...runtime.errors import OperatorError
from .load.driver import ENTRY_COMMANDS, Driver, Request, compare
from .load.everyday_app import Customer, Delivery, app
from .measure.report import Flag, check_baseline, machine, program
lazy from .load.app_loads import APPS  # A baseline imports this module too, and may lack app_loads.

CUSTOMERS = 1_000
PRICE = Decimal("19.95")
LOADS: dict[str, tuple[str, Callable[[int], object]]] = {
    "deposit": ("add an integer", lambda _: Customer.deposit(1)),
    "decimal": ("add a Decimal", lambda _: Customer.refund(PRICE)),
    "order": (
        "an order: enum, Decimal, dataclass, event",
        lambda number: Customer.order(Delivery.EXPRESS, PRICE, number % 7),
    ),
    "private_event": ("emit a private event", lambda _: Customer.notify()),
    "rejection": ("reject the command", lambda _: Customer.refuse()),
    "find": ("find by a unique index", lambda _: Customer.is_known("555 0100")),
    "timer_restarted": ("restart a timer", lambda _: Customer.remind(3_600)),
    "timer_fired": ("set a timer, which fires", lambda _: Customer.remind(0)),
    "effect": ("start an effect", lambda _: Customer.send_receipt()),
    "creation": ("create an actor with a new UUID", lambda _: Customer.buy_voucher()),
    "lifetime": ("create and delete an actor", lambda at: Customer.use_voucher(UUID(int=at))),
}
"""The title of each load, and a function that makes its nth command."""
AVERAGED = [name for name in LOADS if name not in ("deposit", "rejection")]
"""The loads in the geometric mean. A deposit is the yardstick, and a rejection does no work."""
WORKER = Path(__file__).parent / "load" / "everyday_worker.py"


class TimerDriver(Driver):
    """A driver that also fires the timers that an entry has made due, and counts their time."""

    def apply(self, requests: Iterable[Request]) -> float:
        """Apply one entry and its timers; returns the nanoseconds per command."""
        batch, fold = list(requests), self.fold
        commands_ns, state = super().apply(batch), fold.machine.state
        started_ns = time.thread_time_ns()
        while (due_ns := state.timers.next_deadline_ns) is not None and due_ns <= fold.time_ns:
            fold.machine.apply_entry(state.index + 1, fold.time_ns, EntryKind.TIME, b"")
        return commands_ns + (time.thread_time_ns() - started_ns) / len(batch)


def variant(command: Callable[[int], object]) -> tuple[Driver, Callable[[], Request]]:
    """Return a machine with the customers, and a function whose requests visit them in turn."""
    driver = TimerDriver(app)
    driver.apply_all((str(key), Customer.deposit(1)) for key in range(CUSTOMERS))
    requests = ((str(number % CUSTOMERS), command(number)) for number in count())
    return driver, requests.__next__


def step_of(name: str) -> Callable[[], float]:
    """Make a function that applies a load's next entry, and returns the nanoseconds per command."""
    _, command = LOADS[name]
    driver, request = variant(command)
    return lambda: driver.apply(request() for _ in range(ENTRY_COMMANDS))


def run(commands: int = 20_000) -> dict[str, Any]:
    """Measure only LOADS, and in this process, where a profiler can see them. The program itself
    uses `run_all`."""
    variants = {name: variant(command) for name, (_, command) in LOADS.items()}
    gc.disable()
    try:
        return {"machine": machine(), "cpu_ns": compare(commands, **variants)}
    finally:
        gc.enable()


@contextmanager
def _worker(release: Path | None, *arguments: str) -> Generator[Callable[[str], float]]:
    """Start a process, which ends with its input. Yields a function that measures a load in it."""
    paths = [release and release.absolute(), os.environ.get("PYTHONPATH")]
    with subprocess.Popen(
        [sys.executable, "-P", WORKER, *arguments],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(str(path) for path in paths if path)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        # Pin all workers to the same core, since cores may differ in speed.
        os.sched_setaffinity(process.pid, {max(os.sched_getaffinity(0))})

        def measure(load: str) -> float:
            assert process.stdout is not None
            print(load, file=process.stdin, flush=True)
            if not (line := process.stdout.readline()):
                raise OperatorError("The benchmark's worker failed; its error is above.")
            return float(line)

        yield measure


def run_all(
    commands: int = 20_000,
    baseline: Annotated[Path | None, Flag("an unpacked release to compare with")] = None,
) -> dict[str, Any]:
    """Return the median of each load on each side: this release, bare objects and the baseline."""
    check_baseline(baseline)
    loads = [*LOADS, *APPS]
    # Each side has a worker process, and the names of the loads that it runs. A side's name is also
    # its key in the results; "cpu_ns" is this release.
    sides = {"cpu_ns": (_worker(None), loads), "bare_ns": (_worker(None, "bare"), [*APPS])}
    if baseline is not None:
        sides["baseline_ns"] = _worker(baseline), loads
    samples = {side: {name: list[float]() for name in names} for side, (_, names) in sides.items()}
    with ExitStack() as stack:
        workers = {side: stack.enter_context(worker) for side, (worker, _) in sides.items()}
        order = [*workers]
        for _ in range(max(1, commands // ENTRY_COMMANDS)):
            for name, side in product(loads, order):
                if name in samples[side]:
                    samples[side][name].append(workers[side](name))
            order.reverse()  # Alternate, since the first side warms the CPU up for the others.
    results: dict[str, Any] = {
        side: {name: median(values) for name, values in by_load.items()}
        for side, by_load in samples.items()
    }
    if baseline is not None:
        speedups = {name: results["baseline_ns"][name] / results["cpu_ns"][name] for name in loads}
        mean = geometric_mean(speedups[name] for name in AVERAGED)
        results |= {"speedups": speedups, "mean_speedup": mean}
    return {"machine": machine(), **results}


def show(results: dict[str, Any]) -> None:
    """Print the tables."""
    console, cpu_ns, speedups = Console(), results["cpu_ns"], results.get("speedups")

    def print_table(columns: list[str], rows: dict[str, list[str]]) -> None:
        table = Table("CPU time", "µs", *columns, *(["speedup"] if speedups else []))
        for name, (title, *cells) in rows.items():
            speedup = [f"{speedups[name]:.2f}"] if speedups else []
            table.add_row(title, f"{cpu_ns[name] / 1e3:,.2f}", *cells, *speedup)
        console.print(table)

    def times(name: str, other_ns: float) -> str:
        return f"{cpu_ns[name] / other_ns:.1f}"

    rows = {name: [title, times(name, cpu_ns["deposit"])] for name, (title, _) in LOADS.items()}
    print_table(["x the first"], rows)
    if speedups:
        mean = results["mean_speedup"]
        console.print(f"Geometric mean speedup, without the first and the rejection: {mean:.2f}")
    if bare_ns := results.get("bare_ns"):
        rows = {name: [name, f"{ns / 1e3:,.2f}", times(name, ns)] for name, ns in bare_ns.items()}
        print_table(["bare µs", "x bare"], rows)


main = program(run_all, show)

if __name__ == "__main__":
    main()
