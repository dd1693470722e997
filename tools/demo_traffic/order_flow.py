"""Order flow, real or generated, as commands for the exchange.

    for action in generate(seed=1, count=10_000): symbol, command = to_command(action)

`read_pitch` and `read_csv` read files. `generate` produces a flow with the distributions of a real
one, deterministically from a seed. It keeps its own order books, so it cancels only orders that
exist, and its new orders never cross the spread: only its market orders trade.

    python -m leftfold.tools.demo_traffic.order_flow read FILE             # print a file's orders as CSV
    python -m leftfold.tools.demo_traffic.order_flow fit FILE              # print a file's distributions
    python -m leftfold.tools.demo_traffic.order_flow generate SEED COUNT   # print a generated flow as CSV
"""

import argparse
import sys
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from itertools import accumulate
from pathlib import Path
from random import Random
from typing import Any

import attrs

from ...actors.examples.exchange import Cancel, Limit, Market, Reduce
from ...actors.examples.exchange.order_book import Book
from ...actors.message import Command
from ...runtime.errors import OperatorError
from .distributions import REAL, TICK, Shape, apply_action, fit, quantile
from .order_files import (
    Action,
    Counts,
    FlowError,
    OrderFile,
    Side,
    read_csv,
    read_pitch,
    write_csv,
)

__all__ = [
    "REAL",
    "Action",
    "Counts",
    "FlowError",
    "Shape",
    "fit",
    "generate",
    "read_csv",
    "read_pitch",
    "to_command",
    "write_csv",
]

# Ten times the real share, so that a short flow has trades.
MARKET_SHARE = 0.02
# 08:00, as in the real session.
START_NS = 8 * 3_600 * 1_000_000_000


def to_command(action: Action) -> tuple[str, Command[Any]]:
    """Return the key of an action's order book, and the command for the action."""
    if action.action == "add":
        command: Command[Any] = Limit(action.order_id, action.side, action.price, action.quantity)
    elif action.action == "cancel":
        command = Cancel(action.order_id)
    elif action.action == "reduce":
        command = Reduce(action.order_id, action.quantity)
    else:
        command = Market(action.order_id, action.side, action.quantity)
    return action.symbol, command


def generate(
    seed: int, count: int, *, shape: Shape = REAL, market_share: float = MARKET_SHARE
) -> Iterator[Action]:
    """Yield the first `count` actions of the flow with this seed."""
    flow = Flow(shape, market_share, Random(seed))
    for _ in range(count):
        yield flow.next()


@attrs.define
class Listing:
    """One symbol that is traded."""

    symbol: str
    # The price of the symbol's first order, and of the next order when the book is empty.
    price: int
    book: Book = attrs.field(factory=Book)


@attrs.define
class Planned:
    """A scheduled action on an order, executed if the order is still in the book."""

    listing: Listing
    reduces: bool


@attrs.define
class Flow:
    """The state of the generator.

    A *rank* is a buy's price, or the negative of a sell's price, so the best order of each side of
    a book has the rank `ranks[-1]`. The fields ending in `_sums` are cumulative weights.
    """

    shape: Shape
    market_share: float
    rng: Random
    listings: list[Listing] = attrs.field(init=False)
    symbol_sums: list[int] = attrs.field(init=False)
    size_sums: list[int] = attrs.field(init=False)
    # When the next new order arrives, and the id of the last one.
    arrival_ns: int = START_NS
    order_id: int = 0
    # A priority queue with the (time, order id) of each planned cancel or reduction. `planned` has
    # the details, under the same pair.
    agenda: list[tuple[int, int]] = attrs.field(factory=list[tuple[int, int]])
    planned: dict[tuple[int, int], Planned] = attrs.field(factory=dict[tuple[int, int], Planned])

    def __attrs_post_init__(self) -> None:
        self.listings = [
            Listing(f"S{number:03}", max(100, self.draw(self.shape.price) // TICK) * TICK)
            for number in range(len(self.shape.symbols))
        ]
        self.symbol_sums = list(accumulate(self.shape.symbols))
        self.size_sums = list(accumulate(count for _, count in self.shape.sizes))

    def next(self) -> Action:
        """Return a planned cancel or reduction if one is due, or else the next new order."""
        while self.agenda and self.agenda[0][0] <= self.arrival_ns:
            slot = heappop(self.agenda)
            planned = self.planned.pop(slot)
            _, order_id = slot
            if order_id in planned.listing.book.ranks:  # Otherwise a trade has filled the order.
                action = self.end(slot, planned)
                apply_action(planned.listing.book, action)
                return action
        listing = self.listings[self.weighted(self.symbol_sums)]
        action = self.take(listing) if self.rng.random() < self.market_share else None
        if action is None:
            action = self.add(listing)
            self.plan(listing, action)
        apply_action(listing.book, action)
        self.arrival_ns += self.draw(self.shape.gap_ns)
        return action

    def end(self, slot: tuple[int, int], planned: Planned) -> Action:
        """Make the planned cancel or reduction of a resting order. `slot` is (time, order id)."""
        time_ns, order_id = slot
        book = planned.listing.book
        side: Side = "buy" if book.ranks[order_id] > 0 else "sell"
        quantity = book.quantity(order_id)
        symbol = planned.listing.symbol
        if planned.reduces and quantity > 1:
            return Action(time_ns, symbol, order_id, "reduce", side, 0, quantity // 2)
        return Action(time_ns, symbol, order_id, "cancel", side, 0, quantity)

    def take(self, listing: Listing) -> Action | None:
        """Make a market order, or return None if the other side of the book is empty."""
        buys = self.rng.random() < 0.5
        half = listing.book.sells if buys else listing.book.buys
        if not half.ranks:
            return None
        self.order_id += 1
        side: Side = "buy" if buys else "sell"
        return Action(
            self.arrival_ns, listing.symbol, self.order_id, "market", side, 0, self.size()
        )

    def add(self, listing: Listing) -> Action:
        """Make a limit order near its side's best price, which never crosses the spread."""
        buys = self.rng.random() < self.shape.buy_share
        own, opposite = listing.book.buys, listing.book.sells
        if not buys:
            own, opposite = opposite, own
        # Place the order relative to the best of its side, or else a spread away from the other
        # side. Negating the other side's rank gives the same price as a rank of this side: a sell
        # at 100 has the rank -100, and a buy at that price has the rank 100.
        if own.ranks:
            rank = own.ranks[-1] - self.draw(self.shape.distance_ticks) * TICK
        elif opposite.ranks:
            rank = -opposite.ranks[-1] - self.draw(self.shape.spread_ticks) * TICK
        else:
            rank = listing.price if buys else -listing.price
        if opposite.ranks:
            # Stay at least one tick away from the other side, so that the order does not trade.
            rank = min(rank, -opposite.ranks[-1] - TICK)
        # Sells stay above one tick, so that there is room below them.
        rank = max(rank, TICK) if buys else min(rank, -2 * TICK)
        self.order_id += 1
        side: Side = "buy" if buys else "sell"
        return Action(
            self.arrival_ns, listing.symbol, self.order_id, "add", side, abs(rank), self.size()
        )

    def plan(self, listing: Listing, action: Action) -> None:
        """Decide when a new order is cancelled, and whether it is reduced before that.

        Orders that were still open when the fitted flow ended have no known lifetime. They get one
        to ten times the length of that flow, so that the book does not grow forever.
        """
        if self.rng.random() < self.shape.cancel_share:
            lifetime_ns = self.draw(self.shape.lifetime_ns)
        else:
            lifetime_ns = int(self.shape.span_ns * (1 + 9 * self.rng.random()))
        end = (action.time_ns + lifetime_ns, action.order_id)
        heappush(self.agenda, end)
        self.planned[end] = Planned(listing, reduces=False)
        if lifetime_ns > 1 and self.rng.random() < self.shape.reduce_share:
            middle = (action.time_ns + lifetime_ns // 2, action.order_id)
            heappush(self.agenda, middle)
            self.planned[middle] = Planned(listing, reduces=True)

    def size(self) -> int:
        """Draw the size of an order."""
        return self.shape.sizes[self.weighted(self.size_sums)][0]

    def draw(self, quantiles: tuple[int, ...]) -> int:
        """Draw a value from a distribution."""
        return quantile(quantiles, self.rng.random())

    def weighted(self, sums: Sequence[int]) -> int:
        """Draw an index, given the cumulative weights. This avoids `choices`, since only `random()`
        is guaranteed to give the same numbers in all versions of Python."""
        return bisect_right(sums, int(self.rng.random() * sums[-1]))


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line that the module's docstring shows, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m leftfold.tools.demo_traffic.order_flow")
    subcommands = parser.add_subparsers(dest="subcommand", required=True)
    read_parser = subcommands.add_parser("read", help="print a file's orders as leftfold's own CSV")
    read_parser.add_argument("file", type=Path)
    fit_parser = subcommands.add_parser("fit", help="print the shape of a file's flow")
    fit_parser.add_argument("file", type=Path)
    generate_parser = subcommands.add_parser("generate", help="print a flow as CSV")
    generate_parser.add_argument("seed", type=int)
    generate_parser.add_argument("count", type=int)
    options = parser.parse_args(arguments)
    if options.subcommand == "generate":
        sys.stdout.writelines(write_csv(generate(options.seed, options.count)))
        return 0
    file = OrderFile(options.file)
    try:
        if options.subcommand == "read":
            sys.stdout.writelines(write_csv(file.actions()))
            print(*file.notes, sep="\n", end="\n" if file.notes else "", file=sys.stderr)
            return 0
        shape = fit(file.actions())
    except (OSError, ValueError, OperatorError) as error:
        print(error, file=sys.stderr)
        return 1
    for field, value in attrs.asdict(shape, recurse=False).items():
        print(f"{field}={value!r},")
    return 0


if __name__ == "__main__":
    sys.exit(main())
