"""Order flow from Cboe's PITCH messages: the text form, one fixed-width line per message.

A line is `S`, milliseconds since midnight (8 digits), the type, and its fields. The S belongs to
the exchange's session protocol, and is optional. These are all 12 types:

    A  order id (12), side `B`/`S`, shares (6), symbol (6), price (6 whole, 4 decimals), display
    d  the same with a symbol of 8 characters
       -> add: a limit order
    X  order id (12), shares
       -> cancel, if the shares are all that is open; else reduce, by the shares
    E  order id (12), shares, execution id (12)
       -> market, on the other side, for the shares, with the execution id as its order id: the feed
          shows the resting order, not the incoming one. A book with price-time priority that has
          seen all earlier messages matches the same resting order
    s  symbol (8) -> cancel, for each open order of the symbol
    P, r  a trade with a hidden order -> nothing, and counted: the book never saw the order
    B, H, I, J, R  breaks, trading status, auctions, retail interest -> nothing, and counted

Ids are base 36 and become integers below 2**63; prices become integers in 1/10,000. Lines of
several matching units are interleaved and a few milliseconds out of order. The file's order is
kept, and time never goes backward: it is raised to the latest one seen.

An unreadable line raises FlowError, which names its position. Only the open orders are held in
memory.
"""

import re
from collections.abc import Iterable, Iterator

import attrs

from .action import Action, FlowError, Kind, Side

MILLISECOND_NS = 1_000_000
IGNORED = frozenset("BHIJR")
HIDDEN = frozenset("Pr")


@attrs.frozen
class Field:
    """One field of a message."""

    what: str
    width: int
    characters: str = "0-9"

    @property
    def pattern(self) -> str:
        """A regular expression for it."""
        return f"([{self.characters}]{{{self.width}}})"


TIME = Field("a time in milliseconds", 8)
ORDER_ID = Field("an order id", 12, "0-9A-Za-z")
SIDE = Field("the side", 1, "BS")
SHARES = Field("a number of shares", 6)
PRICE = Field("a price", 10)
EXECUTION_ID = Field("an execution id", 12, "0-9A-Za-z")
MESSAGES = {
    "A": (ORDER_ID, SIDE, SHARES, Field("a symbol", 6, " -~"), PRICE),
    "d": (ORDER_ID, SIDE, SHARES, Field("a symbol", 8, " -~"), PRICE),
    "X": (ORDER_ID, SHARES),
    "E": (ORDER_ID, SHARES, EXECUTION_ID),
}
"""The messages about one order, with the fields that are read."""
PATTERNS = {
    kind: re.compile(f"S{TIME.pattern}{kind}" + "".join(field.pattern for field in fields))
    for kind, fields in MESSAGES.items()
}
OTHER = re.compile(f"S{TIME.pattern}([A-Za-z])")
FIRST_LINE = re.compile(r"S?[0-9]{8}[A-Za-z]")
"""What a file of PITCH messages begins with."""


@attrs.define
class Counts:
    """The number of messages of each kind in a PITCH file."""

    adds: int = 0
    cancels: int = 0
    cancels_full: int = 0
    executions: int = 0
    hidden: int = 0
    # Lines whose time was before that of an earlier line.
    late: int = 0
    # Trade breaks, trading status, auctions and retail interest.
    ignored: int = 0


@attrs.define
class OpenOrder:
    """A resting order, as the reader tracks it."""

    symbol: str
    side: Side
    quantity: int


@attrs.define
class OpenOrders:
    """The resting orders by their id, and the ids by their symbol."""

    orders: dict[int, OpenOrder] = attrs.field(factory=dict[int, OpenOrder])
    symbols: dict[str, dict[int, None]] = attrs.field(factory=dict[str, dict[int, None]])

    def add(self, order_id: int, order: OpenOrder) -> None:
        """Add an order that has entered the book."""
        self.orders[order_id] = order
        self.symbols.setdefault(order.symbol, {})[order_id] = None

    def remove(self, order_id: int) -> OpenOrder:
        """Remove and return an order that has left the book."""
        order = self.orders.pop(order_id)
        del self.symbols[order.symbol][order_id]
        return order


def parse_pitch(
    lines: Iterable[str], name: str = "input", counts: Counts | None = None
) -> Iterator[Action]:
    """Yield the actions in PITCH lines; `counts`, if given, is filled along the way."""
    counts = Counts() if counts is None else counts
    open_orders = OpenOrders()
    now_ns = 0
    for number, text in enumerate(lines, 1):
        line = f"S{text}" if text[:1].isdigit() else text  # Supply the optional S.
        kind = line[9:10]
        pattern = PATTERNS.get(kind, OTHER)
        match = pattern.match(line)
        if match is None:
            if not text.strip():
                continue
            raise explain(SourceLine(name, number, text), line)
        # Group 1 is the time. The fields that MESSAGES lists follow from group 2 on.
        time_ns = int(match[1]) * MILLISECOND_NS
        if time_ns < now_ns:
            counts.late += 1
        else:
            now_ns = time_ns
        if pattern is OTHER:
            if kind == "s":
                yield from clear_symbol(line[10:18].strip(), now_ns, open_orders)
            elif kind in HIDDEN:
                counts.hidden += 1
            elif kind in IGNORED:
                counts.ignored += 1
            else:
                raise SourceLine(name, number, text).error(10, f"unknown message type {kind!r}")
            continue
        order_id = int(match[2], 36)
        if kind in ("A", "d"):
            counts.adds += 1
            symbol, shares, price = match[5].strip(), int(match[4]), int(match[6])
            is_open = order_id in open_orders.orders
            if is_open or not (symbol and shares and price):
                raise refused_add(SourceLine(name, number, text), match, is_open)
            side: Side = "buy" if match[3] == "B" else "sell"
            open_orders.add(order_id, OpenOrder(symbol, side, shares))
            yield Action(now_ns, symbol, order_id, "add", side, price, shares)
            continue
        # X or E: both take shares from a resting order.
        order, shares = open_orders.orders.get(order_id), int(match[3])
        if order is None or not 0 < shares <= order.quantity:
            raise refused_change(SourceLine(name, number, text), match, order)
        order.quantity -= shares
        if not order.quantity:
            open_orders.remove(order_id)
        if kind == "E":
            counts.executions += 1
            taker: Side = "sell" if order.side == "buy" else "buy"
            yield Action(now_ns, order.symbol, int(match[4], 36), "market", taker, 0, shares)
            continue
        counts.cancels += 1
        if not order.quantity:
            counts.cancels_full += 1
        change: Kind = "reduce" if order.quantity else "cancel"
        yield Action(now_ns, order.symbol, order_id, change, order.side, 0, shares)


def clear_symbol(symbol: str, now_ns: int, open_orders: OpenOrders) -> Iterator[Action]:
    """Cancel every open order of a symbol."""
    for order_id in list(open_orders.symbols.get(symbol, ())):
        order = open_orders.remove(order_id)
        yield Action(now_ns, symbol, order_id, "cancel", order.side, 0, order.quantity)


@attrs.frozen
class SourceLine:
    """A line of the file, for error messages."""

    name: str
    number: int
    text: str

    def error(self, column: int, reason: str) -> FlowError:
        """Make an error for this line; `column` counts from 1 in a line that begins with S."""
        if self.text[:1].isdigit():  # The file's line lacks the S.
            column -= 1
        return FlowError(f"{self.name}, line {self.number}, column {column}: {reason}")


def explain(source: SourceLine, line: str) -> FlowError:
    """Make the error for the first field that does not match its message's layout."""
    line = line.rstrip("\r\n")
    if line[:1] != "S":
        return source.error(1, "a line must begin with S")
    start = 1
    for field in (TIME, None, *MESSAGES.get(line[9:10], ())):
        if field is None:  # This stands for the letter of the message's type.
            start += 1
            continue
        text = line[start : start + field.width]
        if not re.fullmatch(field.pattern, text):
            if field is SIDE:
                return source.error(start + 1, f"the side is B or S, not {text!r}")
            digits = "characters" if "~" in field.characters else "digits"
            return source.error(start + 1, f"{field.what} has {field.width} {digits}, not {text!r}")
        start += field.width
    return source.error(10, f"unknown message type {line[9:10]!r}")


def refused_add(source: SourceLine, match: re.Match[str], is_open: bool) -> FlowError:
    """Make the error for an invalid add. Reusing the id of an order that is gone is allowed.

    The order id begins in column 11, the shares in column 24, and the symbol in column 30.
    """
    if is_open:
        return source.error(11, f"order id {match[2]} is already in the book")
    if not match[5].strip():
        return source.error(30, "a symbol is missing")
    column = 24 if not int(match[4]) else match.start(6) + 1
    return source.error(column, "shares and price must be above zero")


def refused_change(source: SourceLine, match: re.Match[str], order: OpenOrder | None) -> FlowError:
    """Make the error for an invalid cancel or execution."""
    if order is None:
        return source.error(
            11, f"unknown order id {match[2]}: the file has to begin before the order was added"
        )
    return source.error(23, f"{int(match[3])} shares of an order with {order.quantity} open")
