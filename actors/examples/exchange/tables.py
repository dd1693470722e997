"""The book as `OrderBook` stores it, with orders by id and price levels in Tables.

The classes in order_book.py use dicts, since applications may put them into messages. Schemas and
snapshots must not distinguish the two, so these have the same names and the same field order.
"""
# pyright: reportIncompatibleVariableOverride=false

from attrs import Factory

from leftfold import Table, state
from leftfold.actors.table import equals_base

from . import order_book
from .order_book import Level


@state
class Half(order_book.Half):
    """One side of the book."""

    levels: Table[int, Level] = Factory(Table[int, Level])
    ranks: list[int] = Factory(list[int])


@state
class Book(order_book.Book):
    """Both sides, and where each order is."""

    buys: Half = Factory(Half)
    sells: Half = Factory(Half)
    ranks: Table[int, int] = Factory(Table[int, int])


Half.__eq__ = Book.__eq__ = equals_base  # type: ignore[assignment]
