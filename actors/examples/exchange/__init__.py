"""An exchange with one limit order book for each symbol: `leftfold run
leftfold.actors.exchange:app`.

order_book.py   the book itself: price-time priority, without messages and events
tables.py       the same with Tables, as the actor stores it

Orders match by price, then by time of arrival, at the resting order's price. Prices and quantities
are integers; clients decide what one unit is worth. The client chooses an order's id, which must
not be in the book and may be reused once its order has left.

Events come in order: a `Traded` for each fill, then a `LevelChanged` for each price level that
changed. A subscriber that starts from a `Depth` and applies them has the current book.

Order ownership, credit checks and trading hours are left to the application.

This app is written with message classes. For the manual's style, with `Actor` and `@command`,
read the card game in ../cards/ or the venue in ../fx/.
"""

import attrs

from leftfold import App, Command, Context, Rejected, actor, event, handler, message, query

from . import tables
from .order_book import PRICE_MAX, Book, Fill, Level, Side

QUANTITY_MAX = 10**12
# With QUANTITY_MAX, the quantity of a level fits into 64 bits.
ORDERS_MAX = 1_000_000
# A command may have 10,000 outputs, and each fill may need two. An order stops after this many
# fills, and its remainder is canceled.
FILLS_MAX = 4_000
DEPTH_MAX = 500


@message(id=110)
class Placed:
    """What happened to an order. The three numbers add up to its quantity."""

    traded: int
    resting: int = 0
    cancelled: int = 0


@message(id=111)
class Cancelled:
    """The order has left the book; `quantity` was still open."""

    quantity: int


@message(id=112)
class Reduced:
    """The order keeps its place, and `quantity` is still open. 0: it has left the book."""

    quantity: int


@message(id=113)
class Depth:
    """The best levels of both sides, best first, as (price, quantity, orders)."""

    buys: list[tuple[int, int, int]]
    sells: list[tuple[int, int, int]]


@message(id=114)
class Open:
    """A resting order."""

    side: Side
    price: int
    quantity: int


@message(id=100)
class Limit(Command[Placed]):
    """Trade at this price or better, and leave the rest in the book."""

    order_id: int
    side: Side
    price: int
    quantity: int


@message(id=101)
class ImmediateOrCancel(Command[Placed]):
    """Trade at this price or better, and cancel the rest."""

    order_id: int
    side: Side
    price: int
    quantity: int


@message(id=102)
class Market(Command[Placed]):
    """Trade at any price, and cancel the rest."""

    order_id: int
    side: Side
    quantity: int


@message(id=103)
class Cancel(Command[Cancelled]):
    """Take a resting order out of the book."""

    order_id: int


@message(id=104)
class Reduce(Command[Reduced]):
    """Lower the quantity of a resting order, which keeps its place in the queue."""

    order_id: int
    quantity: int


@message(id=105)
class Replace(Command[Placed]):
    """Change a resting order's price and open quantity.

    It keeps its place in the queue if the price is the same and the quantity does not increase.
    Otherwise it is canceled and placed again with the same id: it may trade, and its remainder
    joins the back of the queue.
    """

    order_id: int
    price: int
    quantity: int


@message(id=106)
class DepthOf(Command[Depth]):
    """The best levels, at most 500 per side."""

    levels: int = 10


@message(id=107)
class OrderOf(Command[Open]):
    """One resting order; rejected if there is none."""

    order_id: int


@event(id=120, needs_key=False)
class Traded:
    """The new order `taker` traded with `maker`, which was in the book. `side` is the taker's."""

    maker: int
    taker: int
    side: Side
    price: int
    quantity: int


@event(id=121, needs_key=False)
class LevelChanged:
    """A price level's new totals. Quantity 0 means that it is gone."""

    side: Side
    price: int
    quantity: int
    orders: int


@actor(id=1, key=str, emits=(Traded, LevelChanged), allow="anyone")
class OrderBook:
    """The book of one symbol."""

    book: tables.Book = attrs.field(factory=tables.Book)

    @handler
    def limit(self, command: Limit, context: Context) -> Placed:
        """Match the order, and leave the remainder in the book."""
        quantity = command.quantity
        price = command.price
        order_id = command.order_id
        check_order(self.book, order_id, price, quantity)
        rank = price if command.side == "buy" else -price
        return place(self.book, order_id, rank, quantity, context)

    @handler
    def immediate_or_cancel(self, command: ImmediateOrCancel, context: Context) -> Placed:
        """Match the order, and cancel the remainder."""
        check_order(self.book, command.order_id, command.price, command.quantity)
        rank = command.price if command.side == "buy" else -command.price
        traded = trade(self.book, command.order_id, rank, command.quantity, context)
        return Placed(traded, 0, command.quantity - traded)

    @handler
    def market(self, command: Market, context: Context) -> Placed:
        """Trade at any price, and cancel the rest."""
        rank = PRICE_MAX if command.side == "buy" else -1
        check_order(self.book, command.order_id, abs(rank), command.quantity)
        traded = trade(self.book, command.order_id, rank, command.quantity, context)
        return Placed(traded, 0, command.quantity - traded)

    @handler
    def cancel(self, command: Cancel, context: Context) -> Cancelled:
        """Take the order out of the book."""
        order_id = command.order_id
        rank = self.book.ranks.get(order_id)
        if rank is None:
            raise Rejected("no such order")
        level, quantity = self.book.remove(order_id)
        context.emit(level_changed(rank, level))
        return Cancelled(quantity)

    @handler
    def reduce(self, command: Reduce, context: Context) -> Reduced:
        """Lower the quantity of the order."""
        rank = self.book.ranks.get(command.order_id)
        if rank is None:
            raise Rejected("no such order")
        quantity = self.book.quantity(command.order_id)
        if not 0 < command.quantity <= quantity:
            raise Rejected(f"the quantity must be 1 to {quantity}, which is what is open")
        level = self.book.reduce(command.order_id, command.quantity)
        context.emit(level_changed(rank, level))
        return Reduced(quantity - command.quantity)

    @handler
    def replace(self, command: Replace, context: Context) -> Placed:
        """Amend the order in place if that disadvantages no other order; otherwise requeue it."""
        book, order_id = self.book, command.order_id
        old = book.ranks.get(order_id)
        if old is None:
            raise Rejected("no such order")
        check_amounts(command.price, command.quantity)
        reduction = book.quantity(order_id) - command.quantity
        if command.price == abs(old) and reduction >= 0:
            if reduction:
                context.emit(level_changed(old, book.reduce(order_id, reduction)))
            return Placed(0, command.quantity)
        level, _ = book.remove(order_id)
        context.emit(level_changed(old, level))
        rank = command.price if old > 0 else -command.price
        return place(book, order_id, rank, command.quantity, context)

    @query
    def depth(self, query: DepthOf) -> Depth:
        """The best levels."""
        if not 0 < query.levels <= DEPTH_MAX:
            raise Rejected(f"the levels must be 1 to {DEPTH_MAX}")
        return Depth(self.book.buys.depth(query.levels), self.book.sells.depth(query.levels))

    @query
    def order(self, query: OrderOf) -> Open:
        """One order."""
        rank = self.book.ranks.get(query.order_id)
        if rank is None:
            raise Rejected("no such order")
        side: Side = "buy" if rank > 0 else "sell"
        return Open(side, abs(rank), self.book.quantity(query.order_id))


def check_amounts(price: int, quantity: int) -> None:
    """Reject a price or a quantity that is out of range."""
    if not 0 < price <= PRICE_MAX:
        raise Rejected(f"the price must be 1 to {PRICE_MAX}")
    if not 0 < quantity <= QUANTITY_MAX:
        raise Rejected(f"the quantity must be 1 to {QUANTITY_MAX}")


def check_order(book: Book, order_id: int, price: int, quantity: int) -> None:
    """Reject a new order that the book cannot take."""
    check_amounts(price, quantity)
    if order_id in book.ranks:
        raise Rejected("an order with this id is in the book")
    if len(book.ranks) >= ORDERS_MAX:
        raise Rejected(f"the book is full: it holds {ORDERS_MAX} orders")


def place(book: Book, order_id: int, rank: int, quantity: int, context: Context) -> Placed:
    """Match the order; leave the remainder in the book, or cancel it if FILLS_MAX was reached."""
    traded = 0
    if book.crosses(rank):
        traded = trade(book, order_id, rank, quantity, context)
        quantity -= traded
        if not quantity or book.crosses(rank):
            return Placed(traded, 0, quantity)
    level = book.rest(order_id, rank, quantity)
    context.emit(level_changed(rank, level))
    return Placed(traded, quantity)


def trade(book: Book, order_id: int, rank: int, quantity: int, context: Context) -> int:
    """Trade with the opposite side, and emit the events. Returns the quantity traded."""
    fills = book.take(rank, quantity, FILLS_MAX)
    side: Side = "buy" if rank > 0 else "sell"
    traded = 0
    for maker, price, filled in fills:
        traded += filled
        context.emit(Traded(maker, order_id, side, price, filled))
    emit_taken(book, rank, fills, context)
    return traded


def emit_taken(book: Book, rank: int, fills: list[Fill], context: Context) -> None:
    """Emit the new totals of each level that traded. The fills of one level are consecutive."""
    last_price = 0
    for _, price, _ in fills:
        if price != last_price:
            last_price = price
            opposite = -price if rank > 0 else price
            level = book.half(opposite).levels.get(opposite)
            context.emit(level_changed(opposite, level or Level()))


def level_changed(rank: int, level: Level) -> LevelChanged:
    """The event for the level of this rank."""
    if rank > 0:
        return LevelChanged("buy", rank, level.quantity, len(level.orders))
    return LevelChanged("sell", -rank, level.quantity, len(level.orders))


app = App(
    actors=[OrderBook],
    name="exchange",
    web=[
        *(Limit, ImmediateOrCancel, Market, Cancel, Reduce, Replace),
        *(DepthOf, OrderOf, Traded, LevelChanged),
    ],
)
