"""What a page of 50 costs among a million actors, in each order that an index serves.

    python -m leftfold.tools.benchmarks.pages [--actors N] [--json]

It is the machine's CPU time for a whole query, which returns the page's keys. Each page begins at a
random actor, so little of it is in the CPU's cache.
"""

import statistics
import time
from collections.abc import Callable
from decimal import Decimal
from random import Random
from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from ...actors import Actor, App, Index, command, query
from ...actors.schema.routes import NO_KEY
from ...actors.testing import Folded
from .measure.report import Flag, machine, program

PAGE = 50
SYMBOLS = "ACME", "BOLT"
INVOICES_EACH = 1_000
TITLES = {
    "key": "by key",
    "key_range": "a range of keys, descending",
    "first_field": "by the first field of a compound index",
    "uniform": "price ascending, then key",
    "few_prices": "price descending, then key ascending, with few prices",
    "many_prices": "the same, with about two orders at each price",
    "tuple": "the latest of one customer, by a tuple key",
}


class Order(Actor[int], indexes=[Index("key"), Index("symbol", "price")]):
    """ACME has five prices, and BOLT has very many."""

    symbol: str = ""
    price: Decimal = Decimal(0)


class Invoice(Actor[tuple[str, int]], indexes=[Index("key")]):
    """Its key is a customer and a number."""

    cents: int = 0


@command
def create(first: int, count: int, total: int) -> None:
    """Create some of the orders, and as many invoices."""
    rng = Random(first)
    for number in range(first, first + count):
        order, prices = Order.at(number), total // 4 if number % 2 else 5
        order.symbol, order.price = SYMBOLS[number % 2], Decimal(rng.randrange(prices)) / 100
        Invoice.at((f"customer {number // INVOICES_EACH}", number % INVOICES_EACH)).cents = 1


def _by_price(last: Order, order_by: tuple[str, str]) -> list[Order]:
    after = last.price, last.key
    return Order.find(symbol=last.symbol, order_by=order_by, after=after, limit=PAGE)


def _latest(number: int) -> list[Invoice]:
    customer = f"customer {number // INVOICES_EACH}"
    return Invoice.find(key__startswith=(customer,), order_by="-key", limit=PAGE)


LOOKUPS: dict[str, Callable[[int], list[Any]]] = {
    "key": lambda key: Order.find(after=key, limit=PAGE),
    "key_range": lambda key: Order.find(key__gte=0, key__lt=key, order_by="-key", limit=PAGE),
    "first_field": lambda key: Order.find(symbol="ACME", after=key, limit=PAGE),
    "uniform": lambda key: _by_price(Order.at(key), ("price", "key")),
    "few_prices": lambda key: _by_price(Order.at(key & ~1), ("-price", "key")),
    "many_prices": lambda key: _by_price(Order.at(key | 1), ("-price", "key")),
    "tuple": _latest,
}


@query
def order_keys(lookup: str, key: int) -> list[int]:
    """The page that follows this order."""
    return [order.key for order in LOOKUPS[lookup](key)]


@query
def invoice_keys(lookup: str, key: int) -> list[tuple[str, int]]:
    """The page of this invoice's customer."""
    return [invoice.key for invoice in LOOKUPS[lookup](key)]


def run(
    actors: Annotated[int, Flag("of each of two classes")] = 1_000_000,
    pages: Annotated[int, Flag("in each order")] = 1_000,
) -> dict[str, Any]:
    """The median microseconds for each order."""
    fold, rng = Folded(App(actors=[Order, Invoice]), strict=False), Random(1)
    for first in range(0, actors, INVOICES_EACH):
        fold.ask(create(first, min(INVOICES_EACH, actors - first), actors))
    page_us: dict[str, float] = {}
    for name in TITLES:
        keys_of, samples = invoice_keys if name == "tuple" else order_keys, list[float]()
        assert len(fold.query(keys_of(name, actors // 2))) == PAGE
        for _ in range(pages):
            slot = fold.slot(NO_KEY, keys_of(name, rng.randrange(actors - 1)))
            began_ns = time.thread_time_ns()
            fold.machine.query(slot, 0)
            samples.append((time.thread_time_ns() - began_ns) / 1e3)
        page_us[name] = statistics.median(samples)
    return {"machine": machine(), "actors": actors, "page_us": page_us}


def show(report: dict[str, Any]) -> None:
    """Print the table."""
    table = Table(f"a page of {PAGE} among {report['actors']:,} actors", "median")
    for name, title in TITLES.items():
        table.add_row(title, f"{report['page_us'][name]:.0f} µs")
    Console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
