"""State that is no tree: shared objects, cycles and long chains, in plain and in declared classes."""

from __future__ import annotations

from dataclasses import dataclass, field
from decimal import Decimal

from leftfold import Actor, App, command, event, query


class Customer:
    def __init__(self, name):
        self.name, self.credit = name, Decimal("1.50")


class Link:
    def __init__(self, size, customer, previous):
        self.size, self.customer, self.previous, self.next = size, customer, previous, None
        if previous:
            previous.next = self


@dataclass(eq=False, repr=False)
class Entry:
    size: int
    ledger: Ledger
    previous: Entry | None = None


@dataclass(eq=False)
class Ledger:
    entries: dict[int, Entry] = field(default_factory=dict)


@event
class Grown:
    count: int


class Chain(Actor[str]):
    """Only its ends have a name."""

    first: Link | None = None
    last: Link | None = None

    @command
    def grow(self, count: int) -> None:
        customer = self.first.customer if self.first else Customer("Ann")
        for _ in range(count % 1_000_000 if self.key == "long" else count % 5):
            self.last = Link(self.last.size + 1 if self.last else 0, customer, self.last)
            self.first = self.first or self.last
        self.context.emit(Grown(count))

    @command
    def resize(self, size: int) -> None:
        if self.last:
            self.last.size = size

    @query
    def second(self) -> int:
        return self.last.previous.size if self.last and self.last.previous else 0


class Index(Actor[str]):
    """Each link is an item, and leads to all others."""

    links: dict[int, Link] = field(default_factory=dict)
    queue: list[Link] = field(default_factory=list)
    ledger: Ledger = field(default_factory=Ledger)

    @command
    def grow(self, count: int) -> None:
        customer, entries = Customer("Ben"), self.ledger.entries
        for _ in range(count % 1_000_000 if self.key == "long" else count % 5):
            number = len(self.links)
            self.links[number] = Link(number, customer, self.links.get(number - 1))
            self.queue.append(self.links[number])
            entries[number] = Entry(number, self.ledger, entries.get(number - 1))


app = App(actors=[Chain, Index], name="linked")
