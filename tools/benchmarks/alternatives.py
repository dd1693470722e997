"""The same bank on leftfold and on PostgreSQL, called from one asyncio process.

    python -m leftfold.tools.benchmarks.alternatives [--accounts N] [--seconds S] [--runs N]
    [--only NAME ...] [--dir DIR] [--json]

A transfer names its caller, is refused unless that is the payer, and moves a decimal amount.

Each system runs on one node and syncs a transfer before it replies. They take turns, and after each
run the sum of all accounts must be unchanged. rivals/postgresql_bank.py describes how PostgreSQL is
set up. If it is not installed, the report says how to install it.
"""

import asyncio
import sys
from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from rich.table import Table

from ...runtime.client import Client
from ...runtime.errors import OperatorError
from ..terminal.console import stdout_console
from .bank import bank_replica
from .load import plain_bank_app
from .load.bank_client import (
    CENT,
    OPENING_CENTS,
    Results,
    account_names,
    closed_loop,
    in_batches,
    picker,
    succeeded,
)
from .measure.report import Directory, Flag, machine, program
from .rivals import postgresql_bank
from .rivals.bank_interface import Bank

TASKS = (1, 64, 1000)
PIPELINE = 10_000
PAYEES = 20
"""How many transfers each payer makes in a row in a pipeline, since `ask_many` takes one caller."""
WARM_UP_S = 0.3
DEADLINE_S = 120
RIVALS = {"postgresql": postgresql_bank}
SYSTEMS = ("leftfold", *RIVALS)


@asynccontextmanager
async def _leftfold(names: list[str], directory: Path | None) -> AsyncGenerator[Bank]:
    app: Any = plain_bank_app  # Type checkers take its `leftfold` for another package.
    opening = app.Wallet.deposit(OPENING_CENTS * CENT)
    balance = app.Wallet.balance()
    transfer = app.Wallet.transfer
    with bank_replica(directory) as replica:
        async with Client("127.0.0.1", replica.port, deadline_s=DEADLINE_S) as client:
            succeeded(await client.ask_many((name, opening) for name in names))

            async def total() -> int:
                amount = 0
                for at in range(0, len(names), 1000):
                    queries = (
                        client.query(name, balance, caller=name) for name in names[at : at + 1000]
                    )
                    amount += sum(await asyncio.gather(*queries))
                return int(amount / CENT)

            async def pipeline(pairs: list[tuple[str, str]]) -> None:
                batches = (
                    client.ask_many([(payer, transfer(to, CENT)) for _, to in own], caller=payer)
                    for payer, own in groupby(pairs, itemgetter(0))
                )
                for replies in await asyncio.gather(*batches):
                    succeeded(replies)

            yield Bank(
                lambda key, to: client.ask(key, transfer(to, CENT), caller=key), total, pipeline
            )


async def _measure_system(
    system: str, bank: Bank, names: list[str], seconds: float
) -> dict[str, Results]:
    pick, expected = picker(names), OPENING_CENTS * len(names)

    async def send() -> int:
        payers = [pick() for _ in range(0, min(PIPELINE, len(names)), PAYEES)]
        pairs = [(payer, pick()) for payer in payers for _ in range(PAYEES)]
        await bank.pipeline(pairs)
        return len(pairs)

    def transfer() -> Any:
        return bank.transfer(pick(), pick())

    await closed_loop(transfer, 16, min(WARM_UP_S, seconds))
    results: dict[str, Results] = {}
    for tasks in TASKS:
        results[str(tasks)] = await closed_loop(transfer, tasks, seconds)
    results["pipelined"] = await in_batches(send, seconds)
    if (total := await bank.total()) != expected:
        raise OperatorError(f"{system} holds {total} cents instead of {expected}.")
    return results


def run(
    accounts: int = 100_000,
    seconds: Annotated[float, Flag("the length of each load")] = 2.0,
    runs: int = 3,
    only: Annotated[Sequence[str], Flag("these systems", choices=SYSTEMS)] = (),
    directory: Directory = None,
) -> dict[str, Any]:
    """Run the benchmark, and return each system's results by run and by the number of tasks."""
    wanted = [system for system in SYSTEMS if system in only or not only]
    absent = {
        name: reason for name in wanted if name in RIVALS and (reason := RIVALS[name].missing())
    }
    names = account_names(accounts)
    systems: dict[str, list[dict[str, Results]]] = {}

    async def measure() -> None:
        async with AsyncExitStack() as stack:
            banks: dict[str, Bank] = {}
            for name in (name for name in wanted if name not in absent):
                start = RIVALS[name].running if name in RIVALS else _leftfold
                banks[name] = await stack.enter_async_context(start(names, directory))
            for number in range(1, runs + 1):
                for name, bank in banks.items():
                    print(f"Measuring {name}, run {number} of {runs}.", file=sys.stderr)
                    systems.setdefault(name, []).append(
                        await _measure_system(name, bank, names, seconds)
                    )

    asyncio.run(measure())
    return {"machine": machine(), "accounts": accounts, "systems": systems, "absent": absent}


def show(report: dict[str, Any]) -> None:
    """Print the median rates, and leftfold's rate as a multiple of each other system's."""

    def rate(system: str, load: str) -> float:
        return median(results[load]["per_s"] for results in report["systems"][system])

    table = Table("transfers/s", "1 task", "64 tasks", "1,000 tasks", "pipelined", box=None)
    for system, runs in report["systems"].items():
        is_rival = system != "leftfold" and "leftfold" in report["systems"]
        cells = [
            f"{rate(system, load):,.0f}"
            + (f" ({rate('leftfold', load) / rate(system, load):.2f} x)" if is_rival else "")
            for load in runs[0]
        ]
        table.add_row(system, *cells)
    stdout_console().print(table)
    for system, reason in report["absent"].items():
        print(f"Not measured: {system}: {reason}.")


main = program(run, show)

if __name__ == "__main__":
    main()
