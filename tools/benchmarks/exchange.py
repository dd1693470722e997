"""Where the time of a real order goes: in which process and, within logic, in which handler.

    python -m leftfold.tools.benchmarks.exchange [--file PITCH] [--runs N] [--json]

The orders of the file, or generated ones, go through the asyncio client to a replica of the
exchange. The processor time of each process is what the kernel counted meanwhile. Then the log is
folded again in this process with a clock around each handler, which tells the handlers from the
machine around them; what the clock itself costs is measured and subtracted. Medians of the runs;
clients and replica share the cores.
"""

import asyncio
import contextlib
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Generator, Sequence
from pathlib import Path
from typing import Annotated, Any

from attrs import define
from rich.console import Console
from rich.table import Table

from ...actors import App
from ...actors.machine.machine import Outputs
from ...runtime.supervisor.supervisor import read_status
from ..history.fold import apply, new_machine
from ..history.log_reader import open_history
from ..orders import send_orders as traffic
from ..orders.order_flow import generate, read_pitch, to_command
from ..replicas.child_process import Child
from .measure.report import Flag, machine, program
from .replica import EXCHANGE_APP

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
SEED = 1
Figures = dict[str, float]


@define
class Spent:
    """The calls of one handler, and their time."""

    calls: int = 0
    ns: int = 0


def measure(orders: Sequence[traffic.Order]) -> tuple[Figures, dict[str, Spent]]:
    """One run: figures for each order, and the time of each handler."""
    with tempfile.TemporaryDirectory() as directory:
        child = Child(EXCHANGE_APP, Path(directory) / "exchange")
        child.start()
        try:
            pids = read_status(child.directory)["pids"]
            before = {name: processor_s(pid) for name, pid in pids.items()}
            own_s = time.process_time()
            sent = asyncio.run(traffic.send("127.0.0.1", child.port, orders, lambda done: None))
            own_s = time.process_time() - own_s
            spent = {name: processor_s(pid) - before[name] for name, pid in pids.items()}
        finally:
            child.kill()
        figures = {"orders_per_s": sent.orders / sent.seconds, "client_us": own_s}
        figures |= {f"{name}_us": seconds for name, seconds in spent.items()}
        for name in figures.keys() - {"orders_per_s"}:
            figures[name] *= 1e6 / sent.orders
        handlers, fold_ns = fold_timed(child.directory)
    handled_ns = sum(found.ns for found in handlers.values())
    figures["fold_us"] = fold_ns / 1e3 / sent.orders
    figures["handlers_us"] = handled_ns / 1e3 / sent.orders
    figures["machine_us"] = figures["fold_us"] - figures["handlers_us"]
    return figures, handlers


def fold_timed(directory: Path) -> tuple[dict[str, Spent], int]:
    """Fold a log with a clock around each handler; (the time of each handler, the time of the whole
    fold in ns).
    """
    from ...runtime.logic.load_app import load_app

    history = open_history(directory)
    app = load_app(history.identity.app)
    clock_ns = cost_of_clock_ns()
    entries = [(entry, bytes(body)) for entry, body in history.entries(1, history.last)]
    with _clocks(app) as handlers:
        machine = new_machine(history, app)
        machine.check_calls(False)
        outputs = Outputs()
        began_ns = time.perf_counter_ns()
        for entry, body in entries:
            apply(machine, entry, memoryview(body), outputs)
            outputs.egress.clear()
        took_ns = time.perf_counter_ns() - began_ns
    for found in handlers.values():
        found.ns -= found.calls * clock_ns[0]
    calls = sum(found.calls for found in handlers.values())
    return handlers, took_ns - calls * clock_ns[1]


@contextlib.contextmanager
def _clocks(app: App) -> Generator[dict[str, Spent]]:
    """A clock around each handler, for machines that are made in the block."""
    spent: dict[str, Spent] = {}
    methods = [route.method for route in app.commands.values()]
    plain = [(method, method.function, method.takes_context) for method in methods]
    for route in app.commands.values():
        found = spent[route.method.name] = Spent()
        object.__setattr__(route.method, "function", timed(route.call, found))
        object.__setattr__(route.method, "takes_context", True)
    try:
        yield spent
    finally:
        for method, function, takes_context in plain:
            object.__setattr__(method, "function", function)
            object.__setattr__(method, "takes_context", takes_context)


def timed(function: Callable[..., Any], spent: Spent) -> Callable[..., Any]:
    """The function, with its time added to `spent`."""
    now_ns = time.perf_counter_ns

    def call(instance: Any, message: Any, context: Any) -> Any:
        began_ns = now_ns()
        try:
            return function(instance, message, context)
        finally:
            spent.ns += now_ns() - began_ns
            spent.calls += 1

    return call


def cost_of_clock_ns(calls: int = 200_000) -> tuple[int, int]:
    """(what a clock around a function adds to the measured time, what it adds to the whole)."""
    spent = Spent()

    def nothing(instance: Any, message: Any, context: Any) -> None:
        del instance, message, context

    def loop(function: Callable[..., Any]) -> int:
        began_ns = time.perf_counter_ns()
        for _ in range(calls):
            function(None, None, None)
        return (time.perf_counter_ns() - began_ns) // calls

    plain_ns = loop(nothing)
    whole_ns = loop(timed(nothing, spent)) - plain_ns
    return max(0, spent.ns // calls - plain_ns), max(0, whole_ns)


def processor_s(pid: int) -> float:
    """The processor time that a process has used, in seconds."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS_PER_S


def run(
    file: Annotated[Path | None, Flag("a PITCH file of real orders")] = None,
    count: Annotated[int, Flag("how many to generate without a file", "--orders")] = 20_000,
    runs: int = 3,
) -> dict[str, Any]:
    """Medians over the runs."""
    flow = read_pitch(file) if file else generate(SEED, count)
    orders = [to_command(action) for action in flow]
    found = [measure(orders) for _ in range(runs)]
    names = found[0][0]
    handlers = {
        name: {
            "calls": found[0][1][name].calls,
            "us_each": statistics.median(
                each[name].ns / 1e3 / each[name].calls for _, each in found
            ),
        }
        for name, spent in found[0][1].items()
        if spent.calls
    }
    return {
        "machine": machine(),
        "median": {
            name: statistics.median(figures[name] for figures, _ in found) for name in names
        },
        "runs": {name: [figures[name] for figures, _ in found] for name in names},
        "handlers": handlers,
    }


def show(found: dict[str, Any]) -> None:
    """Print the table."""
    table = Table("for each order", "median", "runs", title=str(found["machine"]))
    for name, values in found["runs"].items():
        shown = " ".join(f"{value:,.1f}" for value in values)
        table.add_row(name, f"{found['median'][name]:,.1f}", shown)
    Console().print(table)
    table = Table("handler", "calls", "us each", "us for each order")
    orders = sum(found["calls"] for found in found["handlers"].values())
    for name, handler in found["handlers"].items():
        whole = handler["us_each"] * handler["calls"]
        table.add_row(
            name, f"{handler['calls']:,}", f"{handler['us_each']:.2f}", f"{whole / orders:.2f}"
        )
    Console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
