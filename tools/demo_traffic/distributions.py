"""The distributions of an order flow: what `fit` measures, and what the generator draws from.

A shape is a set of independent distributions: when orders arrive, in which symbols, their size,
their distance from the best price of their side, and their lifetime. Correlations are lost: bursts
arise only from independently drawn gaps, all orders of a symbol are alike, and the two sides of a
quote do not move together, so generated spreads are mostly one tick.
REAL, at the end, was fitted to one session of an exchange.

The example exchange's order book sorts by *rank*: a buy's price, or the negative of a sell's price.
On both sides, a higher rank is thus a better offer, and `ranks[-1]` of a side is its best.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable
from itertools import pairwise

import attrs

from ...actors.examples.exchange.order_book import PRICE_MAX, Book, Half
from .action import Action

# Prices are in 1/10,000; the real orders are priced in whole cents.
TICK = 100
# Where a distribution is sampled: more densely in the tail, which dominates the mean.
PROBABILITIES = (
    *(number / 20 for number in range(20)),
    *(0.97, 0.98, 0.99, 0.995, 0.998, 0.999, 1.0),
)
# A size that is not among the most frequent counts as the nearest frequent size.
SIZES_MAX = 24

# The values at PROBABILITIES, interpolated linearly in between.
Quantiles = tuple[int, ...]


@attrs.frozen
class Shape:
    """The distributions of one order flow."""

    # The time from the first to the last action.
    span_ns: int
    # The time between one new order and the next.
    gap_ns: Quantiles
    # New orders by symbol, most frequent first.
    symbols: tuple[int, ...]
    # Size and how many new orders had it.
    sizes: tuple[tuple[int, int], ...]
    buy_share: float
    # The first price in each symbol.
    price: Quantiles
    # How far a new order is behind the best of its side; negative: in front of it.
    distance_ticks: Quantiles
    # Between the two best prices when an order arrives.
    spread_ticks: Quantiles
    # The time from an order's arrival to its cancel, for the orders that were cancelled.
    lifetime_ns: Quantiles
    # Per new order: cancels of what is left, reductions, and orders that trade at once.
    cancel_share: float
    reduce_share: float
    market_share: float


def quantiles(values: Iterable[int]) -> Quantiles:
    """Return the quantiles of these values at PROBABILITIES."""
    ordered = sorted(values) or [0]
    last = len(ordered) - 1
    return tuple(ordered[round(probability * last)] for probability in PROBABILITIES)


def quantile(values: Quantiles, probability: float) -> int:
    """Interpolate a distribution's value at a probability in [0, 1)."""
    index = bisect_right(PROBABILITIES, probability) - 1
    low, high = PROBABILITIES[index], PROBABILITIES[index + 1]
    start, end = values[index], values[index + 1]
    return start + int((end - start) * (probability - low) / (high - low))


def own_rank(action: Action) -> int:
    """Return the rank of an action's order. A market order gets the best rank of its side."""
    if action.action == "market":
        return PRICE_MAX if action.side == "buy" else -1
    return action.price if action.side == "buy" else -action.price


def apply_action(book: Book, action: Action) -> None:
    """Apply an action to a book; actions on orders that are not there are ignored."""
    order_id, quantity = action.order_id, action.quantity
    if action.action == "cancel":
        if order_id in book.ranks:
            book.remove(order_id)
    elif action.action == "reduce":
        if order_id in book.ranks:
            book.reduce(order_id, min(quantity, book.quantity(order_id)))
    else:
        rank = own_rank(action)
        # Trade against the other side. The third item of each fill is its quantity.
        filled = sum(fill[2] for fill in book.take(rank, quantity, quantity))
        if action.action == "add" and filled < quantity:
            book.rest(order_id, rank, quantity - filled)


@attrs.define
class FlowStatistics:
    """What `fit` has counted so far."""

    books: dict[str, Book] = attrs.field(factory=lambda: defaultdict[str, Book](Book))
    added_ns: dict[tuple[str, int], int] = attrs.field(factory=dict[tuple[str, int], int])
    add_times_ns: list[int] = attrs.field(factory=list[int])
    symbols: Counter[str] = attrs.field(factory=Counter[str])
    sizes: Counter[int] = attrs.field(factory=Counter[int])
    kinds: Counter[str] = attrs.field(factory=Counter[str])
    buys: int = 0
    prices: dict[str, int] = attrs.field(factory=dict[str, int])
    distances: list[int] = attrs.field(factory=list[int])
    spreads: list[int] = attrs.field(factory=list[int])
    lifetimes_ns: list[int] = attrs.field(factory=list[int])

    def add(self, action: Action) -> None:
        """Count a new order, before it is in the book."""
        book = self.books[action.symbol]
        half: Half = book.half(own_rank(action))
        if half.ranks:
            self.distances.append((half.ranks[-1] - own_rank(action)) // TICK)
        if book.buys.ranks and book.sells.ranks:
            # The best sell's rank is its negated price, so this is the ask minus the bid.
            self.spreads.append(-(book.buys.ranks[-1] + book.sells.ranks[-1]) // TICK)
        self.add_times_ns.append(action.time_ns)
        self.added_ns[action.symbol, action.order_id] = action.time_ns
        self.symbols[action.symbol] += 1
        self.sizes[action.quantity] += 1
        if action.side == "buy":
            self.buys += 1
        self.prices.setdefault(action.symbol, action.price)


def fit(actions: Iterable[Action]) -> Shape:
    """Measure the shape of a flow. Raises ValueError unless it has at least one new order."""
    statistics = FlowStatistics()
    first_ns: int | None = None
    last_ns = 0
    for action in actions:
        first_ns = action.time_ns if first_ns is None else first_ns
        last_ns = action.time_ns
        statistics.kinds[action.action] += 1
        if action.action == "add":
            statistics.add(action)
        elif action.action == "cancel":
            added_ns = statistics.added_ns.pop((action.symbol, action.order_id), None)
            if added_ns is not None:
                statistics.lifetimes_ns.append(action.time_ns - added_ns)
        apply_action(statistics.books[action.symbol], action)
    adds = statistics.kinds["add"]
    if first_ns is None or not adds:
        raise ValueError("the flow has no new order, so there is nothing to measure")
    times = statistics.add_times_ns
    return Shape(
        span_ns=last_ns - first_ns,
        gap_ns=quantiles(late - early for early, late in pairwise(times)),
        symbols=tuple(sorted(statistics.symbols.values(), reverse=True)),
        sizes=frequent(statistics.sizes),
        buy_share=round(statistics.buys / adds, 4),
        price=quantiles(statistics.prices.values()),
        distance_ticks=quantiles(statistics.distances),
        spread_ticks=quantiles(statistics.spreads),
        lifetime_ns=quantiles(statistics.lifetimes_ns),
        cancel_share=round(statistics.kinds["cancel"] / adds, 4),
        reduce_share=round(statistics.kinds["reduce"] / adds, 4),
        market_share=round(statistics.kinds["market"] / adds, 4),
    )


def frequent(sizes: Counter[int]) -> tuple[tuple[int, int], ...]:
    """Return (size, count) for the most frequent sizes, in ascending order. A rarer size is counted
    with the nearest frequent one."""
    common = sorted(size for size, _ in sizes.most_common(SIZES_MAX))
    counts = dict.fromkeys(common, 0)
    for size, count in sizes.items():
        nearest = min(common, key=lambda other: (abs(other - size), other))
        counts[nearest] += count
    return tuple(counts.items())


# The shape of a real order flow: distributions only, no line of the file itself. Fitted to the
# first 163 seconds, from 08:00:00, of one session of an exchange in Cboe's PITCH format: 10,361 new
# orders in 286 symbols, 9,564 full cancels, 20 executions.
# To fit another: python -m leftfold.tools.demo_traffic.order_flow fit FILE
# fmt: off
REAL = Shape(
    span_ns=163723000000,
    gap_ns=(
        0, 0, 0, 0, 0, 0, 1000000, 1000000, 2000000, 2000000, 3000000, 4000000, 6000000, 7000000,
        9000000, 10000000, 13000000, 17000000, 25000000, 47000000, 89000000, 163000000, 321000000,
        466000000, 627000000, 690000000, 791000000,
    ),
    symbols=(
        1965, 1714, 725, 689, 433, 290, 282, 202, 195, 170, 148, 146, 144, 142, 137, 129, 122, 116,
        113, 107, 83, 81, 71, 66, 62, 60, 55, 53, 53, 48, 46, 46, 45, 44, 44, 36, 33, 33, 33, 32,
        31, 30, 27, 26, 26, 24, 20, 20, 19, 19, 18, 18, 17, 16, 16, 15, 14, 14, 14, 14, 13, 13, 12,
        12, 11, 11, 11, 11, 10, 10, 9, 9, 9, 9, 9, 8, 8, 8, 8, 8, 8, 8, 8, 8, 8, 7, 7, 7, 7, 7, 7,
        6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6,
        6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 6, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 4, 4, 4, 4, 4, 4,
        4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3,
        3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3,
        3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2,
        2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 1, 1, 1,
        1, 1, 1, 1, 1, 1, 1, 1, 1,
    ),
    sizes=(
        (20, 2), (47, 28), (90, 1), (95, 1), (100, 2037), (123, 3), (200, 264), (400, 3),
        (500, 2461), (600, 6), (700, 2), (737, 4), (800, 1), (900, 14), (1000, 1156), (2000, 3643),
        (2500, 68), (3000, 283), (3200, 88), (4000, 7), (5000, 284), (10000, 2), (10930, 1),
        (15000, 2),
    ),
    buy_share=0.6716,
    price=(
        100, 12600, 61700, 107600, 162200, 184100, 218900, 251300, 275300, 308000, 349200, 381200,
        416200, 451200, 495200, 551000, 638000, 736200, 843500, 1208500, 1386000, 1530500, 1816500,
        2930500, 2930500, 5760100, 5760100,
    ),
    distance_ticks=(
        -1845, -8, -3, -2, -1, -1, -1, -1, -1, 0, 0, 1, 2, 2, 3, 3, 3, 4, 4, 7, 8, 8, 9, 13, 20, 58,
        137,
    ),
    spread_ticks=(
        1, 1, 1, 2, 2, 2, 2, 3, 3, 3, 3, 3, 3, 3, 4, 11, 11, 15, 21, 320, 564, 3348, 11890, 12728,
        13384, 13595, 14066,
    ),
    lifetime_ns=(
        0, 2000000, 4000000, 6000000, 9000000, 10000000, 12000000, 28000000, 104000000, 488000000,
        800000000, 880000000, 950000000, 1264000000, 1918000000, 2940000000, 5529000000,
        10876000000, 17792000000, 33410000000, 55690000000, 66481000000, 78996000000, 86723000000,
        106556000000, 134396000000, 163252000000,
    ),
    cancel_share=0.9231,
    reduce_share=0.0027,
    market_share=0.0019,
)
# fmt: on
