"""What thousands of subscriptions by key cost their own client, and another one."""

import asyncio
import multiprocessing
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from ....runtime.client import BlockingClient, Client
from ...replicas.child_process import Child
from ..cluster import running
from ..load import plain_bank_app
from .costs import Row

Account: Any = plain_bank_app.Account  # Type checkers take its `leftfold` for another package.
Address = tuple[str, int]
APP = f"{plain_bank_app.__name__}:app"
HOST = "127.0.0.1"
RETAINED_PER_SUBSCRIPTION = 12
"""The retained events per subscription. With 8,000 subscriptions, that is nearly as many events as
a replica retains."""
TIMED_EVENTS = 1_000
PAUSE_S = 0.005
QUIET_S = 1.0


def measure(scratch: Path, count: int) -> Iterator[Row]:
    """Measure the cost of an event, and the pause that a burst of new subscriptions causes.

    The event is timed in a client with `count // 2` subscriptions, next to one with `count // 20`.
    The burst has `count` subscriptions on one replica, and a quarter more on three.
    """
    replica = Child(APP, scratch / "subscriptions")
    replica.start()
    try:
        few, many = max(1, count // 20), count // 2
        few_us, many_us = (asyncio.run(_event_us(replica.port, each)) for each in (few, many))
        yield Row(f"an event, with {many:,} subscriptions", many_us, "µs", f"with {few:,}", few_us)
        yield _burst((HOST, replica.port), count)
    finally:
        replica.kill()
    with running(scratch, APP) as cluster:
        leader, term = cluster.address(), cluster.term()
        row = _burst(leader, count + count // 4)
        yield row._replace(path=f"{row.path} on three replicas ({cluster.term() - term} elections)")


def _emitting(key: str) -> tuple[str, Any]:
    """Return a key and a command that makes the account with that key emit an event."""
    return key, Account.transfer("bank", 0)


async def _event_us(port: int, count: int) -> float:
    """Measure the CPU time for a command and its event, in a client with `count` subscriptions."""
    keys = [f"{count}-{number}" for number in range(count)]
    async with Client(HOST, port) as client:
        await client.ask_many(map(_emitting, keys))
        streams = [client.subscribe(actor=Account, key=key) for key in keys]
        await asyncio.gather(*map(anext, streams))
        began_s = time.process_time()
        for number in range(TIMED_EVENTS):
            await client.ask(*_emitting(keys[number % count]))
            await anext(streams[number % count])
        return (time.process_time() - began_s) / TIMED_EVENTS * 1e6


def _burst(address: Address, count: int) -> Row:
    """Measure another client's longest wait while one client opens `count` subscriptions. Each
    subscription's first event lies behind many retained events of the actor "busy"."""
    keys = [f"user-{number}" for number in range(count)]
    with BlockingClient(*address) as client:
        client.ask_many(map(_emitting, ["busy"] * (count * RETAINED_PER_SUBSCRIPTION) + keys))
    ours, theirs = multiprocessing.Pipe()
    other = multiprocessing.get_context("fork").Process(target=_wait, args=(address, theirs))
    other.start()
    theirs.close()
    try:
        quiet_s = ours.recv()
        asyncio.run(_subscribe(address, keys))
        ours.send(None)
        longest_s = ours.recv()
    finally:
        other.kill()
        other.join()
    path = f"another client's longest wait, during {count:,} subscriptions"
    return Row(path, longest_s * 1e3, "ms", "before them", quiet_s * 1e3)


async def _subscribe(address: Address, keys: list[str]) -> None:
    async with Client(*address) as client:
        await asyncio.gather(*(anext(client.subscribe(actor=Account, key=key)) for key in keys))


def _wait(address: Address, parent: Connection[Any, Any]) -> None:
    """Report the longest wait for a deposit: in a quiet second, and then until the parent asks."""
    with BlockingClient(*address) as client:

        def wait_s() -> float:
            began_s = time.perf_counter()
            client.ask("other", Account.deposit(1))
            return time.perf_counter() - began_s

        waits_s, quiet_until_s = [wait_s()], time.monotonic() + QUIET_S
        while time.monotonic() < quiet_until_s:
            time.sleep(PAUSE_S)
            waits_s.append(wait_s())
        parent.send(max(waits_s[1:]))
        waits_s = [wait_s()]
        while not parent.poll(PAUSE_S):
            waits_s.append(wait_s())
        parent.send(max(waits_s))
