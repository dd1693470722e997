"""The tutorial's order book, and a few values that the tools could easily show wrongly."""

from collections import deque
from dataclasses import dataclass, field
from typing import Any

from leftfold import Actor, App, command


class Side:
    def __init__(self, name):
        self.name = name


SELL = Side("sell")


class Note:
    def __init__(self, text):
        self.text = text


class Order:
    def __init__(self, name, price, size):
        self.name, self.price, self.size = name, price, size
        self.side, self.note = SELL, None


class OrderBook:
    def __init__(self):
        self.orders = {}
        self.levels = {}

    def offer(self, name, price, size):
        self.orders[name] = order = Order(name, price, size)
        self.levels.setdefault(price, deque()).append(order)

    def buy(self, size):
        while size:
            order = self.levels[min(self.levels)][0]
            taken = min(size, order.size)
            order.size -= taken
            size -= taken
            if not order.size:
                self.cancel(order.name)

    def cancel(self, name):
        order = self.orders.pop(name)
        self.levels[order.price].remove(order)
        if not self.levels[order.price]:
            del self.levels[order.price]


class Venue(Actor[str]):
    book: OrderBook = field(default_factory=OrderBook)
    labels: dict[str, str] = field(default_factory=dict)
    extras: dict[str, Any] = field(default_factory=dict)

    @command
    def offer(self, name: str, price: int, size: int) -> None:
        self.book.offer(name, price, size)

    @command
    def offer_many(self, first: int, count: int) -> None:
        for number in range(first, first + count):
            self.book.offer(f"o{number}", 100 + number % 50, 5)

    @command
    def buy(self, size: int) -> None:
        self.book.buy(size)

    @command
    def annotate(self, name: str, text: str) -> None:
        self.book.orders[name].note = Note(text)

    @command
    def sort_by_price(self) -> None:
        self.extras["key"] = lambda order: order.price

    @command
    def assign(self, name: str, attribute: str, value: Any) -> None:
        setattr(self.book.orders[name], attribute, value)

    @command
    def label(self, key: str) -> None:
        self.labels[key] = self.extras[key] = "book"


@dataclass
class Box:
    size: int = 0


class Shelf(Actor[str]):
    left: Box = field(default_factory=Box)
    right: Box = field(default_factory=Box)

    @command
    def share(self) -> None:
        self.right = self.left

    @command
    def grow(self) -> None:
        self.left.size += 1

    @command
    def copy(self) -> None:
        self.right = Box(self.left.size)


class Board(Actor[str]):
    pieces: dict[tuple[int, int], str] = field(default_factory=dict)

    @command
    def place(self, x: int, y: int, piece: str) -> None:
        self.pieces[x, y] = piece

    @command
    def take(self, x: int, y: int) -> None:
        del self.pieces[x, y]


app = App(actors=[Board, Venue, Shelf])
