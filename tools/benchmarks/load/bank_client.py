"""The client process of the `bank` benchmark: it runs one load for each line on its stdin.

    python bank_client.py PORT ACCOUNTS SECONDS

It imports the app as `bank` and uses only leftfold's public API, so it also runs on an earlier
release. For each load it prints a line of JSON: the results, or null if the release or the app lacks
the call.
"""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from decimal import Decimal
from importlib import import_module
from inspect import signature
from itertools import cycle, islice
from random import choices, random
from typing import Any

from leftfold import BlockingClient, Client, Rejected

OPENING_CENTS = 10**9
CENT = Decimal("0.01")
BATCH = 10_000
EVENTS = 40_000
"""How many events one run reads, which is fewer than a replica retains."""
CLIENTS, IN_FLIGHT = 64, 40
"""The shape of the transfer load that SpacetimeDB publishes."""

Results = dict[str, float]


def account_names(count: int) -> list[str]:
    """Return the keys of the accounts."""
    return [f"account-{number}" for number in range(count)]


def picker(names: list[str]) -> Callable[[], str]:
    """Make a function that returns a random name, faster than `random.choice` does."""
    count = len(names)
    return lambda: names[int(random() * count)]


def zipf_picker(names: list[str], exponent: float) -> Callable[[], str]:
    """Return a function that picks names with a Zipf distribution. The names are drawn in
    advance."""
    weights = [rank**-exponent for rank in range(1, len(names) + 1)]
    return cycle(choices(names, weights, k=4 * len(names) + 1)).__next__


class Stopwatch:
    """Measures the elapsed time and this process's CPU time from its creation."""

    def __init__(self) -> None:
        self.began_s, self._cpu_s = time.perf_counter(), time.process_time()

    def results(self, calls: int) -> Results:
        """Return the rate of this many calls so far, and the CPU time for each."""
        return {
            "calls": calls,
            "per_s": calls / (time.perf_counter() - self.began_s),
            "client_us": (time.process_time() - self._cpu_s) / calls * 1e6,
        }


async def closed_loop(call: Callable[[], Awaitable[Any]], tasks: int, seconds: float) -> Results:
    """Measure tasks that each await one call after another, as the requests of a web service do."""
    return await _closed_loops([call] * tasks, seconds)


async def _closed_loops(calls: list[Callable[[], Awaitable[Any]]], seconds: float) -> Results:
    """Run one task for each of `calls`, which repeats that call until the time is up."""
    stopwatch, latencies_s, clock = Stopwatch(), list[float](), time.perf_counter
    end_s = stopwatch.began_s + seconds

    async def task(call: Callable[[], Awaitable[Any]]) -> None:
        now_s = clock()
        while True:
            await call()
            began_s, now_s = now_s, clock()
            latencies_s.append(now_s - began_s)
            if now_s >= end_s:
                return

    await asyncio.gather(*map(task, calls))
    results = stopwatch.results(len(latencies_s))
    latencies_s.sort()
    return results | {
        f"p{percent}_us": latencies_s[len(latencies_s) * percent // 100] * 1e6
        for percent in (50, 99)
    }


async def in_batches(send: Callable[[], Awaitable[int]], seconds: float) -> Results:
    """Send one batch after another. `send` returns the number of calls in it."""
    stopwatch, calls = Stopwatch(), 0
    while not calls or time.perf_counter() < stopwatch.began_s + seconds:
        calls += await send()
    return stopwatch.results(calls)


def succeeded(replies: list[Any]) -> int:
    """Raise the first failure among the replies of `ask_many`, or else return their number."""
    for reply in replies:
        if isinstance(reply, Exception):
            raise reply
    return len(replies)


async def _many_clients(
    port: int, transfer: Any, pick: Callable[[], str], seconds: float
) -> Results:
    """Measure transfers through CLIENTS clients, each with IN_FLIGHT of them under way."""

    def call_of(client: Client) -> Callable[[], Awaitable[Any]]:
        return lambda: client.ask(pick(), transfer(pick(), 1))

    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(Client(port=port)) for _ in range(CLIENTS)]
        calls = [call_of(client) for client in clients]
        return await _closed_loops(calls * IN_FLIGHT, seconds)


async def _owners(
    port: int, bank: Any, pick: Callable[[], str], tasks: int, seconds: float
) -> Results | None:
    """Measure transfers that name their caller, who must be the owner of the paying wallet."""
    if not hasattr(bank, "Wallet") or "caller" not in signature(Client.ask).parameters:
        return None
    transfer = bank.Wallet.transfer
    async with Client(port=port) as client:

        def call() -> Awaitable[Any]:
            payer = pick()
            return client.ask(payer, transfer(pick(), CENT), caller=payer)

        return await closed_loop(call, tasks, seconds)


async def measure(
    load: str, blocking: BlockingClient, names: list[str], seconds: float
) -> Results | None:
    """Run one load, such as "transfer 1000" or "ask_many blocking". The second word is the number
    of tasks, the kind of client, or Zipf's exponent. Returns None if the call is not available."""
    bank: Any = import_module("bank")
    deposit, transfer, balance, pick = bank.Deposit, bank.Transfer, bank.GetBalance, picker(names)
    kind, variant = load.split()

    def transfers(count: int = min(BATCH, 10 * len(names))) -> Any:
        return ((pick(), transfer(pick(), 1)) for _ in range(count))

    if kind == "owner":
        return await _owners(blocking.port, bank, pick, int(variant), seconds)
    if kind == "zipf":
        skewed = zipf_picker(names, float(variant))
        return await _many_clients(blocking.port, transfer, skewed, seconds)
    async with Client(blocking.host, blocking.port) as client:
        if kind == "order":
            if not hasattr(bank, "Trader"):
                return None
            place, side, price = bank.Trader.place, bank.Side.BUY, Decimal("101.25")
            return await closed_loop(
                lambda: client.ask(pick(), place(side, price, 10)), int(variant), seconds
            )
        if kind in ("deposits", "rejections"):
            is_deposit = kind == "deposits"
            # A transfer of 2**60 cents exceeds every balance, so it is rejected.
            command = deposit(1) if is_deposit else transfer(names[0], 1 << 60)
            pairs = [(pick(), command) for _ in range(min(BATCH, 10 * len(names)))]

            async def send_pairs() -> int:
                replies = blocking.ask_many(pairs)
                assert isinstance(replies[-1], Rejected) != is_deposit, replies[-1]
                return len(replies)

            return await in_batches(send_pairs, seconds)
        if kind == "events":
            # Note the position in the log, cause the events, and then time only their reading.
            count = min(EVENTS, 10 * len(names))
            _, position = blocking.query_with_position(names[0], balance())
            succeeded(blocking.ask_many(transfers(count)))
            stopwatch, received = Stopwatch(), 0
            if variant == "blocking":
                for _ in islice(blocking.events(actor=bank.Account, after=position), count):
                    received += 1
            else:
                async for _ in client.subscribe(actor=bank.Account, after=position):
                    received += 1
                    if received == count:
                        break
            return stopwatch.results(received)

        async def send() -> int:
            if variant == "blocking":
                return succeeded(blocking.ask_many(transfers()))
            return succeeded(await client.ask_many(transfers()))

        if kind == "ask_many":
            is_offered = variant == "blocking" or hasattr(client, "ask_many")
            return await in_batches(send, seconds) if is_offered else None
        calls: dict[str, Callable[[], Awaitable[Any]]] = {
            "deposit": lambda: client.ask(pick(), deposit(1)),
            "transfer": lambda: client.ask(pick(), transfer(pick(), 1)),
            "query": lambda: client.query(pick(), balance()),
        }
        return await closed_loop(calls[kind], int(variant), seconds)


def main(port: str, accounts: str, seconds: str) -> None:
    """Open the accounts, print an empty object, and then run the loads."""
    names = account_names(int(accounts))
    bank = import_module("bank")
    with BlockingClient("127.0.0.1", int(port), deadline_s=600) as blocking:
        succeeded(blocking.ask_many((name, bank.Deposit(OPENING_CENTS)) for name in names))
        if hasattr(bank, "Wallet"):
            opening = bank.Wallet.deposit(OPENING_CENTS * CENT)
            succeeded(blocking.ask_many((name, opening) for name in names))
        print("{}", flush=True)
        for load in sys.stdin:
            results = asyncio.run(measure(load, blocking, names, float(seconds)))
            print(json.dumps(results), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
