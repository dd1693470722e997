"""One plain domain model with durable commands: on leftfold, on ZODB, and on SQLAlchemy with PostgreSQL.

    python -m leftfold.tools.benchmarks.aggregates [--clients N] [--lines N] [--seconds S] [--runs N]
    [--only NAME ...] [--dir DIR] [--json]

A command adds an order line to a product, or removes one (load/stock_model.py). Each system has one
server, which syncs a command before it replies. Each client is a process of its own, with one command
under way. There are three loads: a single client, all clients on products of their own
(*uncontended*), and all clients on one product (*contended*).

The systems take turns, and after each run the totals of every product must be unchanged. Each
rival's module in rivals/ describes how it is set up.
"""

import asyncio
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, ExitStack
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from rich.table import Table

from ...runtime.errors import OperatorError
from ...runtime.missing_packages import how_to_install
from ..replicas.child_process import Child, tied_to_parent
from ..replicas.local_cluster import free_ports
from ..terminal.console import stdout_console
from .load import stock_client
from .measure.client_processes import ClientProcess, instruct, read_answer, start_client
from .measure.report import Directory, Flag, machine, program
from .rivals import postgresql_bank
from .rivals.bank_interface import server

SYSTEMS = ("leftfold", *stock_client.RIVALS)
WARM_UP_S = 0.3
"""How long the clients run before each load, to fill their caches with its products."""

type Results = dict[str, float]


def _missing(system: str) -> str | None:
    """Say how to install what a system lacks, or return None if it lacks nothing."""
    if system == "zodb" and not find_spec("ZEO"):
        return how_to_install("ZEO")
    if system == "sqlalchemy":
        return (
            postgresql_bank.missing() if find_spec("sqlalchemy") else how_to_install("sqlalchemy")
        )
    return None


def _start_leftfold(stack: ExitStack, scratch: Path) -> str:
    package = scratch / "stock"
    package.mkdir()
    (package / "__init__.py").touch()
    for name in "stock_model.py", "stock_app.py":
        Path(stock_client.__file__).with_name(name).copy_into(package)
    replica = Child("stock.stock_app:app", scratch / "replica")
    replica.start()
    stack.callback(replica.kill)
    return f"127.0.0.1:{replica.port}"


def _start_zodb(stack: ExitStack, scratch: Path) -> str:
    (port,) = free_ports("127.0.0.1", 1)
    address = f"127.0.0.1:{port}"
    command = [sys.executable, "-m", "ZEO.runzeo", "-a", address, "-f", "stock.fs"]
    stack.enter_context(server(tied_to_parent(command), scratch / "zeo.log"))
    return address  # A client of ZEO waits until the server listens.


def _start_postgresql(stack: ExitStack, scratch: Path) -> str:
    runner = stack.enter_context(asyncio.Runner())
    servers = AsyncExitStack()
    stack.callback(lambda: runner.run(servers.aclose()))
    # PostgreSQL runs as another user, who may not enter `scratch`.
    database = postgresql_bank.empty_database(scratch.parent)
    url, _ = runner.run(servers.enter_async_context(database))
    return url


STARTS = {"leftfold": _start_leftfold, "zodb": _start_zodb, "sqlalchemy": _start_postgresql}
"""Maps each system to the function that starts its server and returns the server's address."""


def _start_client(stack: ExitStack, scratch: Path, *arguments: object) -> ClientProcess:
    command = [sys.executable, "-m", stock_client.__name__, *map(str, arguments)]
    return start_client(stack, command, scratch)


def _instruct_all(instructions: dict[ClientProcess, tuple[object, ...]]) -> list[Any]:
    """Send each client an instruction, let them work at the same time, and return their answers.
    An instruction is the name of an action of load/stock_client.py, followed by its arguments."""
    for client, instruction in instructions.items():
        instruct(client, instruction)
    return [read_answer(client) for client in instructions]


def _measure_load(products: dict[ClientProcess, int], seconds: float) -> Results:
    """Let each client add and remove lines of its product, and return the figures of all."""

    def trade(length_s: float) -> list[Any]:
        return _instruct_all(
            {client: ("trade", product, length_s) for client, product in products.items()}
        )

    trade(min(WARM_UP_S, seconds))
    began_s = time.perf_counter()
    answers = trade(seconds)
    elapsed_s = time.perf_counter() - began_s
    latencies_s = sorted(took_s for answer in answers for took_s in answer["latencies_s"])
    commands = len(latencies_s)
    return {
        "per_s": commands / elapsed_s,
        "p99_ms": 1000 * latencies_s[commands * 99 // 100],
        "conflicts_per_command": sum(answer["conflicts"] for answer in answers) / commands,
    }


def _measure_system(
    system: str, clients: list[ClientProcess], lines: int, seconds: float
) -> dict[str, Results]:
    own_products = {client: number for number, client in enumerate(clients)}
    results = {
        "one client": _measure_load({clients[0]: 0}, seconds),
        "uncontended": _measure_load(own_products, seconds),
        "contended": _measure_load(dict.fromkeys(clients, 0), seconds),
    }
    totals = _instruct_all(
        {client: ("totals", product) for client, product in own_products.items()}
    )
    if any(total != [lines, lines] for total in totals):
        raise OperatorError(
            f"{system} has sold {totals} units, instead of {lines} of each product."
        )
    return results


def run(
    clients: Annotated[int, Flag("client processes, and products")] = 8,
    lines: Annotated[int, Flag("the order lines of each product")] = 10_000,
    seconds: Annotated[float, Flag("the length of each load")] = 2.0,
    runs: int = 3,
    only: Annotated[Sequence[str], Flag("these systems", choices=SYSTEMS)] = (),
    directory: Directory = None,
) -> dict[str, Any]:
    """Run the benchmark, and return each system's results by run and by load."""
    wanted = [system for system in SYSTEMS if system in only or not only]
    absent = {system: reason for system in wanted if (reason := _missing(system))}
    clients_by_system: dict[str, list[ClientProcess]] = {}
    systems: dict[str, list[dict[str, Results]]] = {}
    with ExitStack() as stack:
        temporary = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory)
        scratch = Path(stack.enter_context(temporary)).absolute()
        for system in (system for system in wanted if system not in absent):
            print(f"Storing the products in {system}.", file=sys.stderr)
            address = STARTS[system](stack, scratch)
            started = clients_by_system[system] = []
            # The clients start one by one, since the first has to create the database.
            for product in range(clients):
                started.append(_start_client(stack, scratch, system, address, product))
                _instruct_all({started[-1]: ("stock", product, lines)})
        for number in range(1, runs + 1):
            for system, started in clients_by_system.items():
                print(f"Measuring {system}, run {number} of {runs}.", file=sys.stderr)
                results = _measure_system(system, started, lines, seconds)
                systems.setdefault(system, []).append(results)
    return {"machine": machine(), "clients": clients, "systems": systems, "absent": absent}


def show(report: dict[str, Any]) -> None:
    """Print the medians, and leftfold's rate as a multiple of each rival's."""
    systems = report["systems"]

    def median_of(system: str, load: str, figure: str) -> float:
        return median(results[load][figure] for results in systems[system])

    headers = "system", "load", "commands/s", "leftfold's ratio", "p99, ms", "conflicts/command"
    table = Table(*headers, box=None)
    for system, runs in systems.items():
        is_rival = system != "leftfold" and "leftfold" in systems
        for load in runs[0]:
            rate = median_of(system, load, "per_s")
            ratio = f"{median_of('leftfold', load, 'per_s') / rate:.1f} x" if is_rival else ""
            p99_ms = median_of(system, load, "p99_ms")
            conflicts = median_of(system, load, "conflicts_per_command")
            table.add_row(system, load, f"{rate:,.0f}", ratio, f"{p99_ms:.1f}", f"{conflicts:.2f}")
    stdout_console().print(table)
    for system, reason in report["absent"].items():
        print(f"Not measured: {system}: {reason}.")


main = program(run, show)

if __name__ == "__main__":
    main()
