"""Bytes of memory per account, order, cached key and client, compared with Redis.

    python -m leftfold.tools.benchmarks.memory [--count N] [--json]

Each result is the growth of a new process's private resident memory, divided by the count. For
leftfold, that process is a machine that applies the commands and retains neither events nor
replies. Redis stores the same data in the types that its users would choose.

Redis has no sessions, so the comparison is per client: an open connection that has sent a SET,
which in a replica includes a session.
"""

import multiprocessing
import shutil
import tempfile
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from attrs import frozen

from ...actors import App, cache
from ...actors.examples import exchange, ledger
from ...actors.limits import Limits
from ...actors.testing import Folded
from ...runtime.supervisor.status_record import read_status
from ..replicas.child_process import Child
from .clients import CACHE_APP
from .load.connection import connect_socket
from .load.frames_load import account, opening_cents
from .measure.memory_use import resident_bytes
from .measure.report import program
from .rivals.redis_server import LOOPBACK, Server, command, missing, synced_server

BATCH = 1_000
CLIENT = "connected client"
CLIENTS = 900
"""How many clients connect, which stays below the usual limit of 1,024 open files."""


@frozen
class Item:
    """One kind of stored item. Given n, `ours` returns the actor's key and the command that store
    the nth item, and `redis` returns the Redis commands that do."""

    app: App
    ours: Callable[[int], tuple[Any, Any]]
    redis: Callable[[int], list[str]]


def _set(number: int) -> str:
    return f"SET key:{number:012} value:{number:026}"


ITEMS = {
    "account in one ledger": Item(
        ledger.app,
        lambda n: ("ledger", ledger.Deposit(account(n), opening_cents(n))),
        lambda n: [f"HSET ledger {account(n)} {opening_cents(n)}"],
    ),
    "account as an actor": Item(
        ledger.app,
        lambda n: (account(n), ledger.PayIn(opening_cents(n))),
        lambda n: [f"SET {account(n)} {opening_cents(n)}"],
    ),
    "resting order": Item(
        exchange.app,
        lambda n: ("BTC", exchange.Limit(n + 1, "buy", 1_000 + n % 1_000, 500)),
        lambda n: [f"HSET order:{n} side buy quantity 500", f"ZADD bids {1_000 + n % 1_000} {n}"],
    ),
    "cached key": Item(
        cache.app,
        lambda n: (0, cache.Execute([_set(n).encode().split()])),
        lambda n: [_set(n)],
    ),
}


def run(count: int = 1_000_000) -> dict[str, Any]:
    """Return the bytes per item of each kind. Redis's figures are None if it is not installed."""
    with ProcessPoolExecutor(
        1, multiprocessing.get_context("spawn"), max_tasks_per_child=1
    ) as pool:
        return {
            name: {
                "leftfold": pool.submit(_ours, name, count).result(),
                "redis": _redis(name, count),
            }
            for name in ITEMS
        } | {CLIENT: _clients()}


def _ours(name: str, count: int) -> float:
    fold = Folded(ITEMS[name].app, limits=Limits(events_kept_max=1), strict=False)
    before = resident_bytes("self")
    for number in range(count):
        fold.ask(*ITEMS[name].ours(number))
        fold.log.clear()
        fold.events.clear()
    return (resident_bytes("self") - before) / count


def _redis(name: str, count: int) -> float | None:
    program = shutil.which("redis-server")
    if program is None:
        return None
    with tempfile.TemporaryDirectory() as scratch, Server(program, Path(scratch)) as server:
        pid = server.info("server", "process_id")
        before = resident_bytes(pid)
        for first in range(0, count, BATCH):
            numbers = range(first, min(count, first + BATCH))
            lines = [line for number in numbers for line in ITEMS[name].redis(number)]
            server.send(b"".join(command(line.encode().split()) for line in lines))
            replies = {server.line() for _ in lines}
            assert replies <= {b"+OK", b":1", b":2"}, replies
        return (resident_bytes(pid) - before) / count


def _clients() -> dict[str, float | None]:
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        child = Child(CACHE_APP, Path(scratch) / "cache", options=("--resp", "0"))
        child.start()
        try:
            status = read_status(child.directory)
            assert status is not None
            ours = _client_bytes(status["resp_port"], list(map(str, status["pids"].values())))
        finally:
            child.kill()
        if missing():
            return {"leftfold": ours, "redis": None}
        server, port = synced_server(Path(scratch) / "redis")
        with server:
            return {
                "leftfold": ours,
                "redis": _client_bytes(port, [server.info("server", "process_id")]),
            }


def _client_bytes(port: int, pids: list[str]) -> float:
    with ExitStack() as links:

        def connect(commands: int) -> None:
            link = links.enter_context(connect_socket(LOOPBACK, port))
            for _ in range(commands):
                link.sendall(command(_set(0).encode().split()))
                reply = link.recv(100)
                assert reply == b"+OK\r\n", reply

        # Warm up on one connection, so that one-time allocations are not charged to the clients.
        connect(2 * CLIENTS)
        before = sum(map(resident_bytes, pids))
        for _ in range(CLIENTS):
            connect(1)
        return (sum(map(resident_bytes, pids)) - before) / CLIENTS


def show(results: dict[str, Any]) -> None:
    """Print a line for each item."""
    for name, sizes in results.items():
        redis = "not installed" if sizes["redis"] is None else f"{sizes['redis']:.0f}"
        print(f"{name:24}{sizes['leftfold']:5.0f} bytes; Redis {redis}")


main = program(run, show)

if __name__ == "__main__":
    main()
