"""One client process of the benchmark `aggregates`, which waits for each reply before it goes on.

    python -m leftfold.tools.benchmarks.load.stock_client SYSTEM ADDRESS NUMBER

Each line on stdin is a JSON array, with the name of a method of `Buyer` and its arguments. The
result is a line of JSON. NUMBER tells the clients apart. The process runs in the folder that holds
the package `stock` (stock_app.py).
"""

import itertools
import json
import sys
import time
from importlib import import_module
from typing import Any, Protocol

from ....runtime.client import BlockingClient

RIVALS = {"zodb": "zodb_stock", "sqlalchemy": "sqlalchemy_stock"}
"""Maps each rival to its module in rivals/, which has a class `Store`."""
LINE_NUMBERS_PER_CLIENT = 10**9
LINES_PER_FILL = 2000
DEADLINE_S = 120


class Store(Protocol):
    """A client's access to the products in one system."""

    conflicts: int
    """The number of times that a command had to be repeated."""

    def create(self, product: int) -> None:
        """Store a new product."""
        ...

    def call(self, product: int, method: str, *arguments: int) -> Any:
        """Call a method of a product, and return its result once the change is durable."""
        ...

    def totals(self, product: int) -> tuple[int, int]:
        """Return the current result of `Product.totals`."""
        ...


class LeftfoldStore:
    """The products as actors of one replica."""

    def __init__(self, address: str) -> None:
        self._actor = import_module("stock.stock_app").Stock
        self._client = BlockingClient.connect(address, deadline_s=DEADLINE_S)
        self.conflicts = 0

    def create(self, product: int) -> None:
        self.call(product, "fill", 0, 0)  # An actor's first command creates it.

    def call(self, product: int, method: str, *arguments: int) -> Any:
        return getattr(self._client.at(self._actor, product), method)(*arguments)

    def totals(self, product: int) -> tuple[int, int]:
        return self.call(product, "totals")


class Buyer:
    """Carries out the benchmark's instructions on one store."""

    def __init__(self, store: Store, number: int) -> None:
        self._store = store
        self._next_line = number * LINE_NUMBERS_PER_CLIENT

    def stock(self, product: int, lines: int) -> None:
        """Create a product that has this many lines."""
        self._store.create(product)
        for batch in itertools.batched(range(lines), LINES_PER_FILL, strict=False):
            self._store.call(product, "fill", self._next_line, len(batch))
            self._next_line += len(batch)

    def trade(self, product: int, seconds: float) -> dict[str, Any]:
        """Allocate and release lines in turn for this long, which leaves the totals as they were."""
        conflicts_before = self._store.conflicts
        end_s = time.monotonic() + seconds
        latencies_s: list[float] = []
        while not latencies_s or time.monotonic() < end_s:
            latencies_s.append(self._timed(product, "allocate", self._next_line, 2))
            latencies_s.append(self._timed(product, "release", self._next_line))
            self._next_line += 1
        return {"latencies_s": latencies_s, "conflicts": self._store.conflicts - conflicts_before}

    def totals(self, product: int) -> tuple[int, int]:
        """Read a product's totals."""
        return self._store.totals(product)

    def _timed(self, product: int, method: str, *arguments: int) -> float:
        began_s = time.perf_counter()
        self._store.call(product, method, *arguments)
        return time.perf_counter() - began_s


def _open_store(system: str, address: str) -> Store:
    if system in RIVALS:
        return import_module(f"..rivals.{RIVALS[system]}", __package__).Store(address)
    return LeftfoldStore(address)


def main() -> None:
    """Carry out the instructions on stdin, until it is closed."""
    system, address, number = sys.argv[1:]
    buyer = Buyer(_open_store(system, address), int(number))
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(buyer, method)(*arguments)), flush=True)


if __name__ == "__main__":
    main()
