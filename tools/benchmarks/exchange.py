"""Where the time of a real order goes: in which process and, within logic, in which handler.

    python -m leftfold.tools.benchmarks.exchange [--file PITCH] [--runs N] [--json]

The file's orders, or generated ones, go through the asyncio client to a replica of the exchange.
The CPU time of each process comes from the kernel. The log is then replayed in this process with
each handler timed, which separates the handlers from the machine around them; the timing overhead
is measured and subtracted. Results are medians. Clients and replica share the cores.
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
Results = dict[str, float]


@define
class Spent:
    """A handler's call count and total time."""

    calls: int = 0
    ns: int = 0


def measure(orders: Sequence[traffic.Order]) -> tuple[Results, dict[str, Spent]]:
    """One run: the costs per order, and the time spent in each handler."""
    with tempfile.TemporaryDirectory() as directory:
        child = Child(EXCHANGE_APP, Path(directory) / "exchange")
        child.start()
        try:
            pids = read_status(child.directory)["pids"]
            before = {name: processor_s(pid) for name, pid in pids.items()}
            client_s = time.process_time()
            sent = asyncio.run(traffic.send("127.0.0.1", child.port, orders, lambda done: None))
            client_s = time.process_time() - client_s
            spent = {name: processor_s(pid) - before[name] for name, pid in pids.items()}
        finally:
            child.kill()
        results = {"orders_per_s": sent.orders / sent.seconds, "client_us": client_s}
        results |= {f"{name}_us": seconds for name, seconds in spent.items()}
        for name in results.keys() - {"orders_per_s"}:
            results[name] *= 1e6 / sent.orders
        handlers, fold_ns = fold_timed(child.directory)
    handled_ns = sum(handler.ns for handler in handlers.values())
    results["fold_us"] = fold_ns / 1e3 / sent.orders
    results["handlers_us"] = handled_ns / 1e3 / sent.orders
    results["machine_us"] = results["fold_us"] - results["handlers_us"]
    return results, handlers


def fold_timed(directory: Path) -> tuple[dict[str, Spent], int]:
    """Replay a log, timing each handler. Returns each handler's time, and the total in ns."""
    from ...runtime.builds.load_app import load_app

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
    for spent in handlers.values():
        spent.ns -= spent.calls * clock_ns[0]
    calls = sum(spent.calls for spent in handlers.values())
    return handlers, took_ns - calls * clock_ns[1]


@contextlib.contextmanager
def _clocks(app: App) -> Generator[dict[str, Spent]]:
    """Time every handler of the machines that are created in the block."""
    spent: dict[str, Spent] = {}
    methods = [route.method for route in app.commands.values()]
    plain = [(method, method.function, method.takes_context) for method in methods]
    for route in app.commands.values():
        total = spent[route.method.name] = Spent()
        object.__setattr__(route.method, "function", timed(route.call, total))
        object.__setattr__(route.method, "takes_context", True)
    try:
        yield spent
    finally:
        for method, function, takes_context in plain:
            object.__setattr__(method, "function", function)
            object.__setattr__(method, "takes_context", takes_context)


def timed(function: Callable[..., Any], spent: Spent) -> Callable[..., Any]:
    """Wrap the function so that its time is added to `spent`."""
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
    """The overhead of `timed`: on the time it measures, and on the total."""
    spent = Spent()

    def nothing(instance: Any, message: Any, context: Any) -> None:
        del instance, message, context

    def loop(function: Callable[..., Any]) -> int:
        began_ns = time.perf_counter_ns()
        for _ in range(calls):
            function(None, None, None)
        return (time.perf_counter_ns() - began_ns) // calls

    plain_ns = loop(nothing)
    total_ns = loop(timed(nothing, spent)) - plain_ns
    return max(0, spent.ns // calls - plain_ns), max(0, total_ns)


def processor_s(pid: int) -> float:
    """The CPU time that a process has used, in seconds."""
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
    samples = [measure(orders) for _ in range(runs)]
    names = samples[0][0]
    handlers = {
        name: {
            "calls": samples[0][1][name].calls,
            "us_each": statistics.median(
                each[name].ns / 1e3 / each[name].calls for _, each in samples
            ),
        }
        for name, spent in samples[0][1].items()
        if spent.calls
    }
    return {
        "machine": machine(),
        "median": {
            name: statistics.median(result[name] for result, _ in samples) for name in names
        },
        "runs": {name: [result[name] for result, _ in samples] for name in names},
        "handlers": handlers,
    }


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table("for each order", "median", "runs", title=str(results["machine"]))
    for name, values in results["runs"].items():
        runs_text = " ".join(f"{value:,.1f}" for value in values)
        table.add_row(name, f"{results['median'][name]:,.1f}", runs_text)
    Console().print(table)
    table = Table("handler", "calls", "us each", "us for each order")
    orders = sum(results["calls"] for results in results["handlers"].values())
    for name, handler in results["handlers"].items():
        total_us = handler["us_each"] * handler["calls"]
        table.add_row(
            name, f"{handler['calls']:,}", f"{handler['us_each']:.2f}", f"{total_us / orders:.2f}"
        )
    Console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
