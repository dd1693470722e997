"""The app of the benchmark `models`: an order book of plain, linked classes, and the same orders as
declared records. The benchmark runs a copy of this file, which is then an app's own code."""

from dataclasses import dataclass, field
from decimal import Decimal

from leftfold import Actor, App, command

ORDERS_PER_PRICE = 100


class Order:
    """A link in the queue of its level."""

    def __init__(self, number: int, size: int, trader: str, level: Level) -> None:
        self.number = number
        self.size = size
        self.trader = trader
        self.level = level
        self.before: Order | None = level.last
        self.after: Order | None = None


class Level:
    """The orders at one price, oldest first."""

    def __init__(self, price: Decimal) -> None:
        self.price = price
        self.volume = 0
        self.first: Order | None = None
        self.last: Order | None = None

    def add(self, number: int, size: int, trader: str) -> Order:
        """Put a new order at the end."""
        order = Order(number, size, trader, self)
        if self.last is None:
            self.first = order
        else:
            self.last.after = order
        self.last = order
        self.volume += size
        return order

    def remove(self, order: Order) -> None:
        """Unlink an order."""
        if order.before is None:
            self.first = order.after
        else:
            order.before.after = order.after
        if order.after is None:
            self.last = order.before
        else:
            order.after.before = order.before
        self.volume -= order.size


class Book:
    """Offers to sell. Each is in a dict and in a level."""

    def __init__(self) -> None:
        self.orders: dict[int, Order] = {}
        self.levels: dict[Decimal, Level] = {}
        self.last_number = 0
        self.turnover = Decimal()

    def offer(self, price: Decimal, size: int, trader: str) -> int:
        """Add an order, and return its number."""
        if price not in self.levels:
            self.levels[price] = Level(price)
        self.last_number += 1
        self.orders[self.last_number] = self.levels[price].add(self.last_number, size, trader)
        return self.last_number

    def cancel(self, number: int) -> None:
        """Remove an order, unless it is gone."""
        order = self.orders.pop(number, None)
        if order is None:
            return
        order.level.remove(order)
        if order.level.first is None:
            del self.levels[order.level.price]

    def buy(self, price: Decimal, size: int) -> list[tuple[str, int]]:
        """Take up to this much at one price. Returns who has sold how much."""
        trades: list[tuple[str, int]] = []
        level = self.levels.get(price)
        while size and level is not None and level.first is not None:
            order = level.first
            taken = min(size, order.size)
            size -= taken
            order.size -= taken
            level.volume -= taken
            self.turnover += taken * price
            trades.append((order.trader, taken))
            if not order.size:
                self.cancel(order.number)
        return trades

    def fill(self, count: int) -> None:
        """Add this many orders, at new prices."""
        for number in range(self.last_number, self.last_number + count):
            self.offer(Decimal(number // ORDERS_PER_PRICE), 5, f"trader {number % 1_000}")


class Market(Actor[int]):
    """Holds the undeclared book."""

    book: Book = field(default_factory=Book)

    @command
    def offer(self, price: Decimal, size: int, trader: str) -> int:
        """See `Book`."""
        return self.book.offer(price, size, trader)

    @command
    def cancel(self, number: int) -> None:
        """See `Book`."""
        self.book.cancel(number)

    @command
    def buy(self, price: Decimal, size: int) -> list[tuple[str, int]]:
        """See `Book`."""
        return self.book.buy(price, size)

    @command
    def fill(self, count: int) -> None:
        """See `Book`."""
        self.book.fill(count)


@dataclass
class Record:
    """An `Order` with numbers in place of its links."""

    number: int
    size: int
    trader: str
    level: int
    before: int
    after: int


class DeclaredMarket(Actor[int]):
    """Holds as many records."""

    orders: dict[int, Record] = field(default_factory=dict[int, Record])

    @command
    def fill(self, count: int) -> None:
        """Add this many."""
        for number in range(len(self.orders), len(self.orders) + count):
            trader, level = f"trader {number % 1_000}", number // ORDERS_PER_PRICE
            self.orders[number] = Record(number, 5, trader, level, number - 1, number + 1)


class Probe(Actor[str]):
    """See grown_worker.py."""

    reminded: int = 0

    @command
    def look(self) -> tuple[int, int]:
        """The first number is that of the build."""
        return 0, self.reminded


app = App(actors=[Market, DeclaredMarket, Probe], name="books")
