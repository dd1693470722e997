"""The warehouse on PostgreSQL, with row locks and a queue table (postgresql_warehouse.sql).

The server and the pool come from postgresql_bank.py, and each command is one prepared call of a
function. Run as a program, this is the worker. It leases jobs in batches with SKIP LOCKED, and
commits each batch's results together. NOTIFY wakes it, and tells the client of the results.
"""

import asyncio
import json
import sys
import tempfile
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from typing import Any

from ...replicas.child_process import tied_to_parent
from ..mixes.days import Warehouse
from .bank_interface import server
from .postgresql_bank import empty_database, pool
from .warehouse_interface import (
    ADDRESS,
    HOLD,
    OPENING_UNITS,
    PRICE,
    WEIGHT_KG,
    Purchase,
    Results,
    System,
)

JOBS_MAX = 100
"""The most jobs in a batch, which is as many as leftfold's worker runs at once."""


async def _set_up(connection: Any) -> None:
    execute = connection.execute
    await execute(Path(__file__).with_suffix(".sql").read_text())
    for member in Warehouse.roles.items():
        await execute("INSERT INTO staff VALUES (%s, %s)", member)
    await execute("INSERT INTO products SELECT unnest(%s::text[]), %s", (Warehouse.skus, PRICE))
    for site in Warehouse.sites:
        await execute("INSERT INTO stock SELECT sku, %s, %s FROM products", (site, OPENING_UNITS))
    await execute("VACUUM ANALYZE staff, products, stock")


@asynccontextmanager
async def running(directory: Path | None) -> AsyncGenerator[System]:
    """Run the warehouse and its worker for the duration of the block."""
    async with empty_database(directory) as (url, listener), AsyncExitStack() as stack:
        await _set_up(listener)
        await listener.execute("LISTEN results")
        log = Path(stack.enter_context(tempfile.TemporaryDirectory()), "log")
        stack.enter_context(server(tied_to_parent([sys.executable, "-m", __name__, url]), log))
        execute, results = await stack.enter_async_context(pool(url)), Results()

        async def listen() -> None:
            async for notification in listener.notifies():
                results.announce(notification.payload)

        async def deliver(purchase: Purchase) -> None:
            key, cart = purchase.order, json.dumps(purchase.cart)
            order = key, purchase.customer, purchase.site, [*ADDRESS], cart, HOLD
            await execute("SELECT place('shop', %s, %s, %s, %s, %s, %s)", order)
            await execute("SELECT pay('shop', %s, %s)", (key, "tok_visa"))
            await results.wait_for(key)
            await execute("SELECT pick('pat', %s)", (key,))
            await execute("SELECT pack('pat', %s, %s, %s)", (key, purchase.carrier, WEIGHT_KG))
            await results.wait_for(key)
            await execute("SELECT hand_over('pat', %s)", (key,))
            for place in Warehouse.places:
                scan = key, datetime.now(UTC), place, place == "door"
                await execute("SELECT scanned('shop', %s, %s, %s, %s)", scan)

        async def delivered() -> int:
            cursor = await execute("SELECT count(*) FROM orders WHERE status = 'delivered'", ())
            return (await cursor.fetchone())[0]

        stack.callback(asyncio.create_task(listen()).cancel)
        yield System(deliver, delivered)


def _work(url: str) -> None:
    connect = import_module("psycopg").connect
    connection, listener = connect(url, autocommit=True), connect(url, autocommit=True)
    listener.execute("LISTEN jobs")
    while True:
        jobs = connection.execute("SELECT * FROM lease(%s)", (JOBS_MAX,), prepare=True).fetchall()
        if results := [(id, f"{kind}-{order}", Decimal("4.90")) for id, kind, order, *_ in jobs]:
            connection.cursor().executemany("SELECT finish(%s, %s, %s)", results)
        if len(jobs) < JOBS_MAX:
            # This call takes all notifications that have arrived.
            list(listener.notifies(stop_after=1))


if __name__ == "__main__":
    _work(sys.argv[1])
