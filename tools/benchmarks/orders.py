"""The warehouse's whole order on leftfold and on PostgreSQL, through real clients and workers.

    python -m leftfold.tools.benchmarks.orders [--seconds S] [--runs N] [--tasks N ...]
    [--only NAME ...] [--dir DIR] [--json]

Each task of one asyncio process places an order, pays, waits for the charge, picks, packs, waits for
the label, hands the parcel over and reports three scans. That is eight commands and two effects, which
another process runs. The latency is that of the whole order.

Each system runs on one node, and syncs before it replies. They run in rotation, and after each run
every order must be stored as delivered.
"""

import asyncio
import shutil
import sys
import tempfile
from collections.abc import AsyncGenerator, Generator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from random import Random
from statistics import median
from typing import Annotated, Any

from rich.table import Table

from ...runtime.client import Client
from ...runtime.errors import OperatorError
from ..replicas.child_process import Child, tied_to_parent
from ..terminal.console import stdout_console
from .load.bank_client import closed_loop, succeeded
from .measure.report import Directory, Flag, machine, program
from .mixes import warehouse
from .mixes.days import Warehouse, draw_cart
from .rivals import postgresql_bank, postgresql_warehouse
from .rivals.bank_interface import server
from .rivals.warehouse_interface import (
    ADDRESS,
    HOLD,
    OPENING_UNITS,
    PRICE,
    WAIT_S_MAX,
    WEIGHT_KG,
    Purchase,
    Results,
    System,
)

SYSTEMS = ("leftfold", "postgresql")
WARM_UP_S = 0.5
APP: Any = warehouse  # Type checkers take its `leftfold` for another package.


@contextmanager
def _replica_and_worker(directory: Path | None) -> Generator[int]:
    """Run a replica and an effect worker, and yield the replica's port. They use a copy of the app
    outside of leftfold's package, so that the app is treated as a user's code."""
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as name:
        root, app = Path(name).absolute(), "shop.warehouse:app"
        (root / "shop").mkdir()
        for file in ("__init__.py", "warehouse.py", "partners.py"):
            shutil.copy(Path(APP.__file__).with_name(file), root / "shop")
        replica = Child(app, root / "replica", environment={"PYTHONPATH": str(root)})
        replica.start()
        try:
            work = ["work", app, "shop.partners", "--connect", f"127.0.0.1:{replica.port}"]
            with server(
                tied_to_parent([sys.executable, "-m", "leftfold.tools", *work]), root / "log"
            ):
                yield replica.port
        finally:
            replica.kill()


async def _set_up(client: Client) -> None:
    shelves = [(sku, site) for sku in Warehouse.skus for site in Warehouse.sites]
    commands: list[Any] = [
        *((name, APP.Staff.hire(APP.Role(role))) for name, role in Warehouse.roles.items()),
        *((sku, APP.Product.add(sku, PRICE, WEIGHT_KG)) for sku in Warehouse.skus),
        *((shelf, APP.Stock.receive(OPENING_UNITS)) for shelf in shelves),
        *((name, APP.Carrier.sign()) for name in Warehouse.carriers),
    ]
    succeeded(await client.ask_many(commands, caller="boss"))


@asynccontextmanager
async def _leftfold(directory: Path | None) -> AsyncGenerator[System]:
    async with AsyncExitStack() as stack:
        port = stack.enter_context(_replica_and_worker(directory))
        client = await stack.enter_async_context(Client("127.0.0.1", port, deadline_s=WAIT_S_MAX))
        await _set_up(client)
        order, status = APP.Order, APP.Status
        results = Results()
        keys: list[str] = []  # Of all orders so far.

        async def listen() -> None:
            """Wake an order's task when the result of its charge or its label has arrived."""
            async for event in client.subscribe(actor=order):
                if getattr(event.message, "status", None) in (status.PAID, status.LABELLED):
                    results.announce(str(event.key))

        async def deliver(purchase: Purchase) -> None:
            key = purchase.order
            keys.append(key)
            address = APP.Address(*ADDRESS)
            lines = [APP.Line(*item) for item in purchase.cart.items()]
            placing = order.place(purchase.customer, purchase.site, address, lines, HOLD)
            await client.ask(key, placing, caller="shop")
            await client.ask(key, order.pay("tok_visa"), caller="shop")
            await results.wait_for(key)
            await client.ask(key, order.pick(), caller="pat")
            await client.ask(key, order.pack(purchase.carrier, WEIGHT_KG), caller="pat")
            await results.wait_for(key)
            await client.ask(key, order.hand_over(), caller="pat")
            for place in Warehouse.places:
                scan = order.scanned(datetime.now(UTC), place, place == "door")
                await client.ask(key, scan, caller="shop")

        async def delivered() -> int:
            """Count the orders that are stored as delivered."""
            statuses: list[object] = []
            for at in range(0, len(keys), 1000):
                page = keys[at : at + 1000]
                queries: list[Any] = [
                    client.query(key, order.progress(), caller="shop") for key in page
                ]
                statuses += await asyncio.gather(*queries)
            return statuses.count(status.DELIVERED.value)

        stack.callback(asyncio.create_task(listen()).cancel)
        yield System(deliver, delivered)


def _purchases() -> Iterator[Purchase]:
    rng = Random(1)
    for number in count():
        customer, cart = f"c{rng.randrange(2000)}", draw_cart(rng, Warehouse.skus)
        site, carrier = rng.choice(Warehouse.sites), rng.choice(Warehouse.carriers)
        yield Purchase(f"order-{number:07}", customer, site, cart, carrier)


async def _measure(
    system: System, purchases: Iterator[Purchase], tasks: Sequence[int], seconds: float
) -> dict[str, dict[str, float]]:
    def deliver() -> Any:
        return system.deliver(next(purchases))

    await closed_loop(deliver, 16, min(WARM_UP_S, seconds))
    before = await system.delivered()
    loads = {str(count): await closed_loop(deliver, count, seconds) for count in tasks}
    placed = sum(load["calls"] for load in loads.values())
    delivered = await system.delivered()
    if delivered - before != placed:
        raise OperatorError(f"Only {delivered - before} of {placed} orders were delivered.")
    return loads


def run(
    seconds: Annotated[float, Flag("the length of each load")] = 3.0,
    runs: int = 3,
    tasks: Annotated[Sequence[int], Flag("the orders under way in each load")] = (1, 64, 1000),
    only: Annotated[Sequence[str], Flag("these systems", choices=SYSTEMS)] = (),
    directory: Directory = None,
) -> dict[str, Any]:
    """Run the benchmark, and return each system's results by run and by the number of tasks."""
    starts = {"leftfold": _leftfold, "postgresql": postgresql_warehouse.running}
    wanted = only or SYSTEMS
    remedy = postgresql_bank.missing()  # What to install, or None.
    absent = {"postgresql": remedy} if remedy and "postgresql" in wanted else {}
    results = {name: list[Any]() for name in wanted if name not in absent}

    async def measure() -> None:
        async with AsyncExitStack() as stack:
            systems = {
                name: (await stack.enter_async_context(starts[name](directory)), _purchases())
                for name in results
            }
            for number in range(1, runs + 1):
                for name, (system, purchases) in systems.items():
                    print(f"Measuring {name}, run {number} of {runs}.", file=sys.stderr)
                    results[name].append(await _measure(system, purchases, tasks, seconds))

    asyncio.run(measure())
    return {"machine": machine(), "systems": results, "absent": absent}


def show(report: dict[str, Any]) -> None:
    """Print the medians over the runs."""
    table = Table("", "tasks", "orders/s", "p50 ms", "p99 ms", box=None)
    for name, runs in report["systems"].items():
        for tasks in runs[0]:
            per_s, p50_us, p99_us = (
                median(loads[tasks][figure] for loads in runs)
                for figure in ("per_s", "p50_us", "p99_us")
            )
            table.add_row(
                name, tasks, f"{per_s:,.0f}", f"{p50_us / 1e3:,.1f}", f"{p99_us / 1e3:,.1f}"
            )
    stdout_console().print(table)
    for name, remedy in report["absent"].items():
        print(f"Not measured: {name}: {remedy}.")


main = program(run, show)

if __name__ == "__main__":
    main()
