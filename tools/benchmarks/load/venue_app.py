"""The app of the benchmark `objects`: the tutorial's order book, with a timer that ticks.

The benchmark runs a copy of this file, which is then an app's own code. A model of your own can be
measured with a file that defines the same constants, and the same methods of `Subject`. A *unit* is
what one call of `add` creates: here, one order.
"""

from collections import deque
from dataclasses import field
from datetime import timedelta

from leftfold import Actor, App, command, query, timer

OBJECTS_PER_UNIT, OBJECTS_AT_START = 1, 0
UNIT_PATH = 'book.orders["o{}"]'
"""The path of a unit, for `leftfold state`."""
CORRECTION = ('book.orders["o{}"].size=7',)
"""The arguments of `leftfold set` that correct a unit."""
CLICKED_LABELS = "book", "orders", "o0", "size"
"""The labels that lead to a value in the console, which has not changed since the first `add`."""
MIRRORED_CLASSES = "OrderBook", "Order"
MIRRORED_SUM = "SELECT sum(size) FROM leftfold.\"order\" WHERE _id = 'Subject/main#3'"
"""A query whose result changes with each `change(1)`. It uses the primary key."""
REPORT = 'select price, sum(size) from "Order" group by price'
PRICES = 100


class Order:
    """An offer to sell."""

    def __init__(self, name: str, price: int, size: int) -> None:
        self.name, self.price, self.size = name, price, size


class OrderBook:
    """The orders, by name and by price."""

    def __init__(self) -> None:
        self.orders: dict[str, Order] = {}
        self.levels: dict[int, deque[Order]] = {}
        self.ticks = 0

    def offer(self, name: str, price: int, size: int) -> None:
        """Add an order."""
        self.orders[name] = order = Order(name, price, size)
        self.levels.setdefault(price, deque()).append(order)


class Subject(Actor[str], allow="anyone"):
    """The actor that holds the model."""

    book: OrderBook = field(default_factory=OrderBook)

    @command
    def add(self, number: int) -> None:
        """Create a unit."""
        self.book.offer(f"o{number}", 100 + number % PRICES, 5)

    @command
    def add_all(self, count: int) -> None:
        """Create the first units."""
        for number in range(count):
            self.add(number)

    @command
    def change(self, number: int) -> None:
        """Change one value in a unit."""
        self.book.orders[f"o{number}"].size += 1

    @query(web=True)
    def peek(self, number: int) -> int:
        """Return a value that no tick changes."""
        return self.book.orders[f"o{number % len(self.book.orders)}"].price

    @command
    def start(self) -> None:
        """Begin to tick."""
        self.context.schedule(Subject.tick(), every=timedelta(milliseconds=50), catch_up=False)

    @timer
    def tick(self) -> None:
        """Write to the model."""
        self.book.ticks += 1


app = App(actors=[Subject], name="subject")
