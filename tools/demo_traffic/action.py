"""One action of an order flow, as the file readers and the generator produce it, and the spellings
of sides and actions in other programs' files.

An *order flow* is the sequence of requests that a stock exchange gets. The demos send one to the
example exchange.

`time_ns` counts from midnight, or from 1970 if the file has dates. Prices are integers in units of
1/10,000, as in the exchange's own feed.
"""

from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

COLUMNS = ("time_ns", "symbol", "order_id", "action", "side", "price", "quantity")
"""The fields of an action, and the columns of a CSV file as leftfold writes it."""

Kind = Literal["add", "cancel", "reduce", "market"]
Side = Literal["buy", "sell"]


SIDES: dict[str, Side] = {
    **dict.fromkeys(("buy", "b", "bid", "bought", "buyer", "long", "1", "+1"), "buy"),
    **dict.fromkeys(("sell", "s", "ask", "a", "offer", "sold", "seller", "2", "-1"), "sell"),
    **dict.fromkeys(("short", "sell short", "short sell", "sellshort", "ss"), "sell"),
}
"""1, 2 and -1 are the codes of FIX and LOBSTER."""
ACTIONS: dict[str, Kind] = {
    **dict.fromkeys(("add", "added", "a", "new", "n", "new order", "insert", "inserted"), "add"),
    **dict.fromkeys(("place", "placed", "submit", "submitted", "submission", "enter"), "add"),
    **dict.fromkeys(("limit", "limit order", "lmt"), "add"),
    **dict.fromkeys(("cancel", "canceled", "cancelled", "cancellation", "cxl"), "cancel"),
    **dict.fromkeys(("delete", "deleted", "deletion", "remove", "removed", "withdraw"), "cancel"),
    **dict.fromkeys(("reduce", "reduced", "partial cancel", "partial cancellation"), "reduce"),
    **dict.fromkeys(("market", "market order", "mkt"), "market"),
}
"""Unambiguous words only: D means delete in one feed, and a new order in FIX."""
ORDER_TYPES: dict[str, Kind] = {
    **dict.fromkeys(("limit", "lmt", "limit order", "2", ""), "add"),
    **dict.fromkeys(("market", "mkt", "market order", "1"), "market"),
}
"""The values of a separate column for a new order's type. 1 and 2 are the codes of FIX."""


class Action(NamedTuple):
    """One request to the exchange. A day has millions, so it is a plain tuple.

    `price` is 0 except in an add. A cancel's `quantity` is what it removes from the book. A cancel
    or a reduce has the side of its order.
    """

    time_ns: int
    symbol: str
    order_id: int
    action: Kind
    side: Side
    price: int
    quantity: int


class FlowError(ValueError):
    """An order file cannot be read; the message names the file, the line and the column."""


def write_csv(actions: Iterable[Action]) -> Iterator[str]:
    """Yield the lines of a CSV file with these actions."""
    yield ",".join(COLUMNS) + "\n"
    for action in actions:
        yield ",".join(str(value) for value in action) + "\n"
