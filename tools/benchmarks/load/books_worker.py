"""The process of the benchmark `models`: it measures one thing, and prints that as JSON.

It runs in a directory of its own. Its arguments are the name of a measurement, and the numbers for it.

`command` and `storage` compare an order book inside a state machine with the same book in plain
Python, and need no replica. `declared` and `undeclared` run a replica, and measure how long a
client waits while the book is snapshotted or a release is activated (`pauses`).
"""

import gc
import importlib
import itertools
import json
import pickle
import random
import sys
import time
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import partial
from pathlib import Path
from statistics import median_low
from typing import Any

from ....actors.machine.machine import Machine
from ....actors.protocol.slot_layout import EntryKind, padded
from ....actors.testing import SESSION, Folded
from ....runtime.protocol import client_frames
from ...replicas.admin_client import AdminClient
from ..millions import wait_out_snapshot
from .grown_worker import Probed

SOURCE = (Path(__file__).parent / "books_app.py").read_text()
RUNS, RUN_CALLS, ENTRY_COMMANDS, FILL_MAX = 5, 4_000, 100, 10_000
Call = tuple[str, tuple[Any, ...]]
"""The name of a method of the book, and its arguments."""


def _books() -> Any:
    """Copy the app into the current directory, and import it from there, like a user's code."""
    Path("books.py").write_text(SOURCE)
    sys.path.insert(0, "")
    return importlib.import_module("books")


def _cpu_s(work: Callable[[], object]) -> float:
    """Return the CPU time of `work` without garbage collections, which the logic process puts off
    too."""
    gc.collect()
    gc.disable()
    began_s = time.thread_time()
    # Keep the result until the clock is read, so that freeing it is not timed.
    _kept = work()
    took_s = time.thread_time() - began_s
    gc.enable()
    return took_s


def _fills(orders: int) -> list[int]:
    """Split a number of orders into the sizes of the commands that create them."""
    return [len(part) for part in itertools.batched(range(orders), FILL_MAX, strict=False)]


def _filled(books: Any, orders: int) -> tuple[Folded, Any]:
    """Return a state machine with one book, and the same book in plain Python."""
    fold, book = Folded(books.app, strict=False), books.Book()
    for count in _fills(orders):
        fold.at(books.Market, 0).fill(count)
        book.fill(count)
    return fold, book


def _trading(rng: random.Random, book: Any) -> Iterator[Call]:
    """Yield calls that keep the size of a book about the same."""
    prices, last_number = list(book.levels), book.last_number
    for _ in range(RUN_CALLS // 4):
        yield "offer", (rng.choice(prices), 5, "seller")
        yield "buy", (rng.choice(prices), rng.randint(1, 14))
        yield "offer", (rng.choice(prices), 5, "seller")
        yield "cancel", (last_number - rng.randrange(len(book.orders)),)


def command(orders: int) -> dict[str, float]:
    """Measure the microseconds of a call to a book with this many orders, in both forms."""
    books, rng = _books(), random.Random(0)
    fold, book = _filled(books, orders)
    machine = fold.machine
    key = books.app.encode_key(books.Market, 0)
    # The numbers of the session's requests go on after those that have filled the book.
    requests = itertools.count(len(_fills(orders)) + 1)

    def slot(method: str, arguments: tuple[Any, ...]) -> bytes:
        """Encode a call as a log entry holds it."""
        id, body = books.app.encode(getattr(books.Market, method)(*arguments))
        return padded(client_frames.command(id, SESSION, next(requests), 1, key, body))

    def apply(entries: list[bytes]) -> None:
        for entry in entries:
            machine.apply_entry(machine.state.index + 1, fold.time_ns, EntryKind.COMMANDS, entry)

    def call(methods: list[tuple[Callable[..., object], tuple[Any, ...]]]) -> None:
        for method, arguments in methods:
            method(*arguments)

    plain_s: list[float] = []
    leftfold_s: list[float] = []
    for _ in range(RUNS):
        calls = list(_trading(rng, book))
        slots = [slot(method, arguments) for method, arguments in calls]
        entries = list(map(b"".join, itertools.batched(slots, ENTRY_COMMANDS, strict=True)))
        methods = [(getattr(book, method), arguments) for method, arguments in calls]
        plain_s.append(_cpu_s(partial(call, methods)))
        leftfold_s.append(_cpu_s(partial(apply, entries)))
    stored = fold.actor(books.Market, 0).book
    assert (stored.turnover, list(stored.orders)) == (book.turnover, list(book.orders))
    assert book.turnover > Decimal()
    return {
        "plain": 1e6 * min(plain_s) / RUN_CALLS,
        "leftfold": 1e6 * min(leftfold_s) / RUN_CALLS,
    }


def storage(orders: int) -> dict[str, dict[str, float]]:
    """Measure the milliseconds for writing and for reading a book with this many orders."""
    books = _books()
    fold, book = _filled(books, orders)
    machine = fold.machine
    sys.setrecursionlimit(100 * books.ORDERS_PER_PRICE)  # pickle recurses along linked orders.
    chunks, pickled = list(machine.snapshot()), pickle.dumps(book)
    steps: dict[tuple[str, str], Callable[[], object]] = {
        ("snapshot", "pickle"): lambda: pickle.dumps(book),
        ("snapshot", "leftfold"): lambda: list(machine.snapshot(verify=False)),
        ("checked_snapshot", "pickle"): lambda: pickle.loads(pickle.dumps(book)),
        ("checked_snapshot", "leftfold"): lambda: list(machine.snapshot()),
        ("restore", "pickle"): lambda: pickle.loads(pickled),
        ("restore", "leftfold"): lambda: Machine.restore(books.app, None, machine.seed, chunks),
    }
    runs = [{name: _cpu_s(step) for name, step in steps.items()} for _ in range(RUNS)]
    results: dict[str, dict[str, float]] = {}
    for step, way in steps:
        results.setdefault(step, {})[way] = 1e3 * min(run[step, way] for run in runs)
    return results


def _wait_out_snapshot(run: Probed) -> None:
    (address,) = run.layout.addresses
    with AdminClient(address) as client:
        wait_out_snapshot(client)
    run.settle()  # The waits so far must not count.


def _snapshot_wait_ms(run: Probed) -> int:
    """Measure the longest wait during a snapshot. The pause comes at the snapshot's start, so
    this does not wait for the writing, which gives way to other work and takes long."""
    _wait_out_snapshot(run)
    run.measure("snapshot", run.snapshot)
    return run.waits_ms["snapshot"]


def pauses(orders: int, actors: int, *, is_declared: bool) -> dict[str, int]:
    """Measure a client's longest wait during a snapshot and during a release, in milliseconds.

    The new build is released and rolled back while the state is still empty. Both builds are then
    in the log, so the measured switch needs no restart.
    """
    run = Probed(SOURCE, replicas=1)
    market = run.app.DeclaredMarket if is_declared else run.app.Market
    with run.running():
        run.start_probing()
        run.release([])
        run.switch("--back", 0)
        for count in _fills(orders // actors):
            run.send(market.fill(count), range(actors))
        snapshots_ms = [_snapshot_wait_ms(run) for _ in range(RUNS)]
        _wait_out_snapshot(run)
        run.measure("release", lambda: run.switch("--now", 1))
    return {"snapshot": median_low(snapshots_ms), "release": run.waits_ms["release"]}


MEASUREMENTS: dict[str, Callable[..., object]] = {
    "command": command,
    "storage": storage,
    "declared": partial(pauses, is_declared=True),
    "undeclared": partial(pauses, is_declared=False),
}

if __name__ == "__main__":
    print(json.dumps(MEASUREMENTS[sys.argv[1]](*map(int, sys.argv[2:]))))
