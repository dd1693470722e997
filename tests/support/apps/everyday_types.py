"""An app whose state and messages have datetimes, sets, dataclasses, unions of classes and UUID keys."""
# ruff: noqa: RUF012

from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum
from uuid import UUID

from leftfold import App, Command, Context, Table, actor, event, handler, message, query, state

ACTIONS = []
"""A test puts a function here, which `Act` calls with the actor and the context."""


class Suit(Enum):
    SPADES = "s"
    HEARTS = "h"


@dataclass(frozen=True)
class Card:
    rank: int
    suit: Suit


@dataclass
class Cash:
    cents: int = 0

    def __post_init__(self) -> None:
        if self.cents < 0:
            raise ValueError("cents are not negative")


@dataclass(slots=True)
class Voucher:
    codes: set[str] = field(default_factory=set)
    ends: datetime | None = None


@state
class Split:
    parts: "list[Cash | Voucher | Split]" = []


@event(id=1, needs_key=False)
class Receipt:
    payment: Cash | Voucher | Split | int | None
    at: datetime
    tags: frozenset[str]


@message(id=2)
class Pay(Command[Receipt]):
    payment: Cash | Voucher | Split | int | None
    at: datetime
    tags: set[str] = set()


@message(id=3)
class Act(Command[None]):
    pass


@message(id=4)
class Last(Command[Receipt]):
    pass


@actor(id=1, key=UUID, emits=(Receipt,), allow="anyone")
class Order:
    payment: Cash | Voucher | Split | int | None = None
    history: list[Cash | Voucher] = []
    by_number: Table[int, Cash | Voucher] = Table()
    paid: datetime | None = None
    tags: set[str] = set()
    numbers: set[int] = set()
    hand: frozenset[Card] = frozenset()
    seen: list[int] = []

    @handler
    def pay(self, command: Pay, context: Context) -> Receipt:
        self.payment, self.paid = command.payment, command.at
        self.tags |= command.tags
        context.emit(self.last(Last()))
        return self.last(Last())

    @handler
    def act(self, command: Act, context: Context) -> None:
        ACTIONS[-1](self, context)

    @query
    def last(self, query: Last) -> Receipt:
        assert self.paid is not None
        return Receipt(self.payment, self.paid, frozenset(self.tags))


app = App(actors=[Order], name="everyday", web=[Pay, Last, Receipt])
