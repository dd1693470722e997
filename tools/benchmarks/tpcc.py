"""A workload derived from TPC-C, on leftfold and on PostgreSQL. It is not comparable with audited results.

    python -m leftfold.tools.benchmarks.tpcc [--seconds S] [--runs N] [--terminals N ...]
    [--warehouses N] [--percent N] [--dir DIR] [--json]

TPC-C is a standard benchmark for databases, with five kinds of transaction of a wholesaler. They
come from *terminals*, each of which has one transaction under way at a time.

Each terminal is a task of one asyncio process. Unlike in the standard, it has no think time and picks
its warehouse at random, and a delivery is one immediate transaction. The rate counts all five kinds.

Each system runs on one node, and syncs before it replies. PostgreSQL has default settings and a
connection for each terminal. The systems must first give the same replies, and then run in rotation.
"""

import asyncio
import gc
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import asdict, is_dataclass
from datetime import datetime
from importlib import import_module
from itertools import cycle, islice
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from attrs import define, field
from rich.table import Table

from ...actors.errors import Rejected
from ...runtime.client import Client
from ...runtime.errors import OperatorError
from ...runtime.supervisor.status_record import read_status
from ..replicas.child_process import Child
from ..terminal.console import stdout_console
from .load.bank_client import closed_loop
from .load.tpcc_load import Scale, Transaction, batches, transactions
from .measure.memory_use import resident_bytes
from .measure.report import Directory, Flag, machine, program
from .mixes import wholesaler
from .rivals import postgresql_bank, postgresql_tpcc

APP: Any = wholesaler  # Type checkers take its `leftfold` for another package.
OURS = "leftfold"
RIVALS = {
    "PostgreSQL, stored procedures": postgresql_tpcc.Procedures,
    "PostgreSQL, statements from Python": postgresql_tpcc.Statements,
}
TERMINALS_MAX = 90
"""The most terminals, since PostgreSQL takes 100 connections by default."""
COMPARED_TRANSACTIONS = 300
DRAWN_TRANSACTIONS = 50_000
"""How many transactions are drawn in advance. They are then repeated, since drawing one takes as
long as sending it."""
WAIT_S_MAX = 120

Terminal = Callable[[Transaction], Awaitable[object]]


@define
class Contest:
    """The running systems, with the same rows."""

    stack: AsyncExitStack
    scale: Scale
    terminals_count: int
    directory: Path | None
    terminals: dict[str, list[Terminal]] = field(factory=dict[str, list[Terminal]])
    sizes_bytes: dict[str, int] = field(factory=dict[str, int])
    database: Any = None

    async def start_leftfold(self) -> None:
        """Start and load a replica. It runs a copy of the app outside of leftfold's package, so
        that the app is treated as a user's code."""
        scratch = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=self.directory)
        root = Path(self.stack.enter_context(scratch)).absolute()
        shutil.copy(APP.__file__, root)
        replica = Child("wholesaler:app", root / "replica", environment={"PYTHONPATH": str(root)})
        replica.start()
        self.stack.callback(replica.kill)
        client: Any = Client("127.0.0.1", replica.port, deadline_s=WAIT_S_MAX)
        await self.stack.enter_async_context(client)

        async def terminal(transaction: Transaction) -> object:
            name, key, arguments = transaction
            method = getattr(APP.Warehouse if name == "delivery" else APP.District, name)
            send = client.query if name in ("order_status", "stock_level") else client.ask
            try:
                return await send(key, method(*arguments))
            except Rejected as error:
                # TPC-C requires that some new orders name an unknown item, and are rolled back.
                if error.reason != "Item number is not valid":
                    raise
                return None

        logic = str(read_status(replica.directory)["pids"]["logic"])
        empty_bytes = resident_bytes(logic)
        for table, rows in batches(self.scale):
            await client.ask("all", getattr(APP.Load, table)(rows))
        self.sizes_bytes[OURS] = resident_bytes(logic) - empty_bytes
        self.terminals[OURS] = [terminal] * self.terminals_count

    async def start_postgresql(self) -> None:
        """Start and load PostgreSQL. Both kinds of terminal use the same database and
        connections."""
        enter = self.stack.enter_async_context
        url, self.database = await enter(postgresql_bank.empty_database(self.directory))
        self.sizes_bytes["PostgreSQL"] = await postgresql_tpcc.load(
            self.database, batches(self.scale)
        )
        connect = import_module("psycopg").AsyncConnection.connect
        connections = [
            await enter(await connect(url, autocommit=True)) for _ in range(self.terminals_count)
        ]
        for name, cls in RIVALS.items():
            self.terminals[name] = [*map(cls, connections)]

    async def compare_replies(self, stream: Iterator[Transaction]) -> None:
        """Raise unless each rival answers as leftfold does."""
        for name in RIVALS:
            for transaction in islice(stream, COMPARED_TRANSACTIONS):
                ours = await self.terminals[OURS][0](transaction)
                theirs = await self.terminals[name][0](transaction)
                if _without_times(ours) != _without_times(theirs):
                    raise OperatorError(f"{name} replied {theirs}, and leftfold {ours}.")

    async def measure(
        self, name: str, stream: Iterator[Transaction], count: int, seconds: float
    ) -> dict[str, float]:
        """Keep `count` of one system's terminals busy, and return the rate and the latencies."""
        idle = self.terminals[name][:count]

        async def call() -> None:
            terminal = idle.pop()
            await terminal(next(stream))
            idle.append(terminal)

        # A load is too short for autovacuum to run, so vacuum now, outside of the measured time.
        if name in RIVALS:
            await self.database.execute("vacuum warehouse, district, new_order")
        return await closed_loop(call, count, seconds)


def _without_times(reply: Any) -> object:
    """Return a reply without its timestamps, which differ between the systems."""

    def timeless(fields: list[tuple[str, Any]]) -> dict[str, Any]:
        return {name: value for name, value in fields if not isinstance(value, datetime)}

    return asdict(reply, dict_factory=timeless) if is_dataclass(reply.__class__) else reply


def run(
    seconds: Annotated[float, Flag("the length of each load")] = 2.0,
    runs: int = 3,
    terminals: Annotated[Sequence[int], Flag("the transactions under way in each load")] = (
        1,
        10,
        64,
    ),
    warehouses: Annotated[int, Flag("each takes about 400 MiB")] = 1,
    percent: Annotated[int, Flag("of the standard's items and customers")] = 100,
    directory: Directory = None,
) -> dict[str, Any]:
    """Return the size of the initial data in each system, and each system's results by run and by
    the number of terminals."""
    if (
        min(runs, warehouses, percent, *terminals) < 1
        or percent > 100
        or max(terminals) > TERMINALS_MAX
    ):
        raise OperatorError(
            "--runs and --warehouses are at least 1, --percent is 1 to 100, and --terminals is "
            f"1 to {TERMINALS_MAX}."
        )
    scale = Scale(warehouses, items=1000 * percent, customers=30 * percent)
    remedy = postgresql_bank.missing()  # What to install, or None.
    contest = Contest(AsyncExitStack(), scale, max(terminals), directory)
    stream = cycle([*islice(transactions(scale), DRAWN_TRANSACTIONS)])
    results: dict[str, list[Any]] = {}

    async def measure() -> None:
        async with contest.stack:
            gc.freeze()  # Keep the collector from scanning the drawn transactions.
            contest.stack.callback(gc.unfreeze)
            print("Loading leftfold.", file=sys.stderr)
            await contest.start_leftfold()
            if not remedy:
                print("Loading PostgreSQL.", file=sys.stderr)
                await contest.start_postgresql()
                await contest.compare_replies(stream)
            for name in contest.terminals:  # Warm up, so that all statements are prepared.
                await contest.measure(name, stream, max(terminals), 3 * seconds)
            for number in range(1, runs + 1):
                for name in contest.terminals:
                    print(f"Measuring {name}, run {number} of {runs}.", file=sys.stderr)
                    loads = {
                        str(count): await contest.measure(name, stream, count, seconds)
                        for count in terminals
                    }
                    results.setdefault(name, []).append(loads)

    asyncio.run(measure())
    return {
        "machine": machine(),
        "sizes_bytes": contest.sizes_bytes,
        "systems": results,
        "absent": {"PostgreSQL": remedy} if remedy else {},
    }


def show(report: dict[str, Any]) -> None:
    """Print the medians over the runs, and the sizes."""
    table = Table("", "terminals", "transactions/s", "p50 ms", "p99 ms", box=None)
    for name, runs in report["systems"].items():
        for count in runs[0]:
            per_s, p50_us, p99_us = (
                median(loads[count][figure] for loads in runs)
                for figure in ("per_s", "p50_us", "p99_us")
            )
            table.add_row(
                name, count, f"{per_s:,.0f}", f"{p50_us / 1e3:,.1f}", f"{p99_us / 1e3:,.1f}"
            )
    stdout_console().print(table)
    for name, size_bytes in report["sizes_bytes"].items():
        print(f"{name} holds the first rows in {size_bytes / 2**20:,.0f} MiB.")
    for name, remedy in report["absent"].items():
        print(f"Not measured: {name}: {remedy}.")
    print("The workload is derived from TPC-C, and is not comparable with audited results.")


main = program(run, show)

if __name__ == "__main__":
    main()
