"""The client process of one system in the benchmark `secure`.

    python turn_client.py TARGET

TARGET is JSON: the number of `accounts`, and either PostgreSQL's `url` and `connections`, or the
`addresses` and `options` of leftfold's clients. Each line on stdin is a JSON array, with the name of
a method of its driver and the arguments. The result is a line of JSON.

It imports the app as `bank`. It may run on the previous release of leftfold, as the baseline, so it
uses only what that release has too.
"""

import asyncio
import json
import os
import signal
import sys
import time
from collections.abc import Awaitable
from contextlib import AsyncExitStack, suppress
from importlib import import_module
from typing import Any

from leftfold import BlockingClient, Client
from leftfold.tools.benchmarks.load.bank_client import (
    CENT,
    OPENING_CENTS,
    Results,
    account_names,
    closed_loop,
    picker,
    succeeded,
)
from leftfold.tools.benchmarks.rivals import postgresql_bank

PATIENT = {"deadline_s": 120, "connect_s": 120}


class LeftfoldDriver:
    """Calls a cluster."""

    def __init__(self, target: dict[str, Any]) -> None:
        self.wallet: Any = import_module("bank").Wallet
        self.names = account_names(target["accounts"])
        self.pick = picker(self.names)
        options = target["options"] | PATIENT
        self.client: Any = Client.connect(target["addresses"], **options)
        self.blocking: Any = BlockingClient.connect(target["addresses"], **options)

    async def open(self, stack: AsyncExitStack) -> None:
        """Connect, and open the accounts."""
        stack.enter_context(self.blocking)
        opening = self.wallet.deposit(OPENING_CENTS * CENT)
        succeeded(self.blocking.ask_many((name, opening) for name in self.names))
        await stack.enter_async_context(self.client)

    async def transfers(self, tasks: int, seconds: float) -> Results:
        """Measure one turn of transfers."""
        return await closed_loop(lambda: self._transfer(self.client), tasks, seconds)

    async def queries(self, tasks: int, seconds: float) -> Results:
        """Measure one turn of queries."""

        def query() -> Awaitable[Any]:
            owner = self.pick()
            return self.client.query(owner, self.wallet.balance(), caller=owner)

        return await closed_loop(query, tasks, seconds)

    async def wait_ms_after_kill(self, pids: list[int]) -> float:
        """Kill these processes, and return the time until a blocking client's next reply."""
        self._transfer(self.blocking)
        began_s = time.monotonic()
        for pid in pids:
            with suppress(ProcessLookupError):  # The process may have died with its parent.
                os.kill(pid, signal.SIGKILL)
        self._transfer(self.blocking)
        return (time.monotonic() - began_s) * 1e3

    def _transfer(self, client: Any) -> Any:
        payer = self.pick()
        return client.ask(payer, self.wallet.transfer(self.pick(), CENT), caller=payer)


class PostgresqlDriver:
    """Calls a primary through a pool."""

    def __init__(self, target: dict[str, Any]) -> None:
        self.pick = picker(account_names(target["accounts"]))
        self.pool = postgresql_bank.pool(target["url"], target["connections"])
        self.execute: Any = None

    async def open(self, stack: AsyncExitStack) -> None:
        """Connect."""
        self.execute = await stack.enter_async_context(self.pool)

    async def transfers(self, tasks: int, seconds: float) -> Results:
        """Measure one turn of transfers."""

        def transfer() -> Awaitable[Any]:
            payer = self.pick()
            return self.execute(postgresql_bank.TRANSFER, (payer, payer, self.pick(), CENT))

        return await closed_loop(transfer, tasks, seconds)


async def main(target: dict[str, Any]) -> None:
    """Print an empty object once it is ready, and then obey each line."""
    driver = PostgresqlDriver(target) if "url" in target else LeftfoldDriver(target)
    async with AsyncExitStack() as stack:
        await driver.open(stack)
        print("{}", flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            method, *arguments = json.loads(line)
            print(json.dumps(await getattr(driver, method)(*arguments)), flush=True)


if __name__ == "__main__":
    sys.path.append(os.getcwd())
    asyncio.run(main(json.loads(sys.argv[1])))
