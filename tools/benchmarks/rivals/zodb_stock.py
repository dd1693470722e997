"""The model of load/stock_model.py in ZODB, shared between processes through a ZEO server.

The model is adapted as ZODB's guide recommends. Objects that change are `Persistent`, and the lines
are in a BTree. A line never changes and has no record of its own, so a command writes the product,
one batch, and one of the tree's buckets with all the lines in it. The server has its default settings,
and syncs each commit. ZODB takes no locks: a command that has met a conflict is repeated after a
random pause. The model resolves no conflicts itself, since it must check what a batch has left.

Importing this module needs ZEO.
"""

import random
import time
from importlib import import_module
from typing import Any

from ..load.stock_model import BATCHES, Batch, Product

ZEO: Any = import_module("ZEO")
ZODB: Any = import_module("ZODB")
Persistent: Any = import_module("persistent").Persistent
LOBTree: Any = import_module("BTrees.LOBTree").LOBTree
ConflictError: type[Exception] = import_module("ZODB.POSException").ConflictError

CACHED_OBJECTS = 100_000
"""Each client's cache has room for the whole of a product."""
FIRST_PAUSE_S = 0.001
PAUSE_S_MAX = 0.1


class PersistentBatch(Persistent, Batch):
    """A batch in a record of its own."""


class PersistentProduct(Persistent, Product):
    """A product whose lines are loaded and written a few at a time."""

    def __init__(self) -> None:
        self.batches = [PersistentBatch(number) for number in range(BATCHES)]
        self.lines = LOBTree()
        self.sold = 0


class Store:
    """One client's connection to the server."""

    def __init__(self, address: str) -> None:
        host, _, port = address.partition(":")
        database = ZODB.DB(ZEO.client((host, int(port))), cache_size=CACHED_OBJECTS)
        self._connection = database.open()
        self.conflicts = 0

    def create(self, product: int) -> None:
        """Store a new product."""
        with self._connection.transaction_manager:
            self._connection.root()[product] = PersistentProduct()

    def call(self, product: int, method: str, *arguments: int) -> Any:
        """Call a product's method in a transaction, and repeat that until it commits."""
        transactions = self._connection.transaction_manager
        pause_s = FIRST_PAUSE_S
        while True:
            try:
                with transactions:
                    return getattr(self._connection.root()[product], method)(*arguments)
            except ConflictError:
                transactions.abort()
            self.conflicts += 1
            time.sleep(random.uniform(0, pause_s))
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    def totals(self, product: int) -> tuple[int, int]:
        """Read a product's totals, including what other clients have just committed."""
        self._connection.db().storage.server_status()  # Their invalidations precede the answer.
        return self.call(product, "totals")
