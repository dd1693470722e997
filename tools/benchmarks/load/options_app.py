"""One command for each option of a class, a method or a handler, next to a plain transfer."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated
from uuid import UUID

from msgspec import Meta

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Index,
    Rejected,
    Was,
    command,
    effect,
    event,
    index,
    on_result,
    query,
    timer,
)

A_DAY = timedelta(days=1)


@event
class Paid:
    """An event."""

    cents: int


@effect
class Notify(Effect[bool]):
    """An effect."""

    cents: int


@event
class Split:
    """An event with a dict."""

    shares: dict[str, int]


@effect
class Report(Effect[bool]):
    """An effect with a dict."""

    shares: dict[str, int]


class Stage(Enum):
    """An enum."""

    OPEN = "open"
    PAID = "paid"


class Overdrawn(Rejected):
    """A rejection with a field."""

    cents: int


@dataclass
class Line:
    """A record."""

    item: str
    cents: int


@dataclass
class Checked:
    """A record with a hook."""

    cents: int = 0

    def __post_init__(self) -> None:
        if self.cents < 0:
            raise Rejected("it is negative")


class Account(Actor[str], allow="anyone"):
    """An account whose methods each make the same transfer, with one option."""

    cents: int = 0
    amount: Decimal = Decimal(0)
    paid: datetime | None = None
    bounded: Annotated[int, Meta(ge=0)] = 0
    checked: Checked = Checked()
    members: list[str] = ["ann"]
    reminder: int = 0

    def _pay(self, to: str, cents: int) -> None:
        self.cents -= cents
        Account.at(to).cents += cents

    @command
    def plain(self, to: str, cents: int) -> None:
        self._pay(to, cents)

    @command(allow="owner")
    def by_owner(self, to: str, cents: int) -> None:
        self._pay(to, cents)

    @command(allow="users")
    def by_user(self, to: str, cents: int) -> None:
        self._pay(to, cents)

    @command(allow=lambda account: account.members)
    def by_member(self, to: str, cents: int) -> None:
        self._pay(to, cents)

    @command(web=True, frees=True, leaves=True)
    def marked(self, to: str, cents: int) -> None:
        self._pay(to, cents)

    @command
    def with_caller(self, to: str, cents: int) -> str | None:
        self._pay(to, cents)
        return self.context.caller

    @command
    def with_decimal(self, to: str, amount: Decimal) -> None:
        self.amount -= amount
        Account.at(to).amount += amount

    @command
    def with_time(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.paid = self.context.now

    @command
    def with_records(self, to: str, lines: list[Line]) -> None:
        self._pay(to, lines[0].cents)

    @command
    def with_bounded_argument(self, to: str, cents: Annotated[int, Meta(gt=0)]) -> None:
        self._pay(to, cents)

    @command
    def with_bounded_field(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.bounded += cents

    @command
    def with_hook(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.checked.cents += cents

    @command
    def with_event(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.context.emit(Paid(cents))

    @command
    def with_timer(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.context.cancel_timer(self.reminder)
        self.reminder = self.context.set_timer(Account.remind(), after=A_DAY)

    @command
    def with_random_number(self, to: str, cents: int) -> float:
        self._pay(to, cents)
        return self.context.rng.random()

    @command
    def with_effect(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.context.start(Notify(cents))

    @command
    def with_dict_in_effect(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.context.start(Report({to: cents}))

    @command
    def with_dict_in_event(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.context.emit(Split({to: cents}))

    @command
    def with_dict(self, to: str, shares: dict[str, int]) -> None:
        self._pay(to, shares[to])

    @command
    def renamed(self, to: Annotated[str, Was("payee")], cents: int) -> None:
        self._pay(to, cents)

    @command
    def renamed_with_dict(self, to: Annotated[str, Was("payee")], shares: dict[str, int]) -> None:
        self._pay(to, shares[to])

    @command
    def with_bounded_call(self, to: str, cents: int) -> None:
        self.with_bounded_argument(to, cents)

    @command
    def with_deadline(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        self.context.cancel_timer(self.reminder)
        self.reminder = self.context.set_timer(Account.remind(), at=self.context.now + A_DAY)

    @command
    def if_known(self, to: str, cents: int) -> None:
        if Account.exists(to):
            self._pay(to, cents)

    @command
    def for_seat(self, row: str, cents: int) -> None:
        self.cents -= cents
        Seat.at((row, 1)).cents += cents

    @command
    def with_receipt(self, to: str, cents: int) -> None:
        self.cents -= cents
        Receipt.at(str(self.cents)).issue(to, cents)

    @command
    def rejected(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        raise Rejected("it is overdrawn")

    @command
    def rejected_with_fields(self, to: str, cents: int) -> None:
        self._pay(to, cents)
        raise Overdrawn(cents=cents)

    @query
    def balance(self) -> int:
        return self.cents

    @query(allow="owner")
    def own_balance(self) -> int:
        return self.cents

    @query(allow=lambda account: account.members)
    def shared_balance(self) -> int:
        return self.cents

    @query
    def orders(self) -> int:
        return len(Order.find(trader=self.key))

    @timer
    def remind(self) -> None:
        pass

    @on_result
    def notified(self, notify: Notify, result: bool | GaveUp) -> None:
        pass


class Wallet(Actor[int], allow="owner"):
    """An actor whose events go to its owner."""

    cents: int = 0

    @command
    def pay(self, to: int, cents: int) -> None:
        self.cents -= cents
        Wallet.at(to).cents += cents
        self.context.emit(Paid(cents))


class Club(Actor[str], allow=lambda club: club.members):
    """An actor whose events go to its members."""

    cents: int = 0
    members: list[str] = ["ann"]

    @command
    def pay(self, to: str, cents: int) -> None:
        self.cents -= cents
        Club.at(to).cents += cents
        self.context.emit(Paid(cents))


class Card(Actor[UUID], allow="owner"):
    """An actor whose key is a UUID."""

    cents: int = 0

    @command
    def pay(self, to: str, cents: int) -> None:
        self.cents -= cents
        Account.at(to).cents += cents


class Seat(Actor[tuple[str, int]], allow="users"):
    """An actor whose key is a tuple."""

    cents: int = 0

    @command
    def pay(self, to: str, cents: int) -> None:
        self.cents -= cents
        Account.at(to).cents += cents


class Tab(Actor[str]):
    """An actor whose defaults need no copy."""

    guest: str = "ann"

    @command
    def plain(self, to: str, cents: int) -> None:
        Account.at(to).cents += cents

    @command(allow=lambda tab: tab.guest)
    def by_guest(self, to: str, cents: int) -> None:
        Account.at(to).cents += cents


class Receipt(Actor[str]):
    """An actor whose fields have no defaults."""

    to: str
    cents: int

    @command(creates=True)
    def issue(self, to: str, cents: int) -> None:
        self.to, self.cents = to, cents
        Account.at(to).cents += cents


class Bill(Actor[str]):
    """An actor with indexes on fields that are not numbers."""

    stage: Stage = index(Stage.OPEN)
    due: datetime = index(datetime(2030, 1, 1, tzinfo=UTC), ordered=True)

    @command
    def toggle(self) -> None:
        self.stage = Stage.PAID if self.stage is Stage.OPEN else Stage.OPEN

    @command
    def postpone(self) -> None:
        self.due += A_DAY


class Order(Actor[str], indexes=[Index("market", "side", "status", "price", "placed")]):
    """An actor with simple and compound indexes."""

    cents: int = index(0, ordered=True)
    amount: Decimal = index(Decimal(0), ordered=True)
    trader: str = index("ann")
    market: str = "EURUSD"
    side: str = "buy"
    status: str = "open"
    price: int = 0
    placed: int = 0

    @command
    def pay(self, to: str, cents: int) -> None:
        self.cents -= cents
        Order.at(to).cents += cents

    @command
    def pay_decimal(self, to: str, amount: Decimal) -> None:
        self.amount -= amount
        Order.at(to).amount += amount

    @command
    def find_by_trader(self) -> None:
        Order.find(trader="ann", limit=1)

    @command
    def find_newest(self) -> None:
        Order.find(trader="ann", order_by="-key", limit=1)

    @command
    def find_next_page(self) -> None:
        Order.find(trader="ann", after="a", limit=1)

    @command
    def count_buying(self) -> None:
        Order.count(market="EURUSD", side="buy")

    @command
    def find_best(self) -> None:
        Order.find(
            market="EURUSD", side="buy", status="open", order_by=("price", "placed"), limit=1
        )

    @command
    def find_in_range(self) -> None:
        Order.find(
            market="EURUSD",
            side="buy",
            status="open",
            price__lte=5,
            order_by=("price", "placed"),
            limit=1,
        )


@command
def pay(source: str, to: str, cents: int) -> None:
    """The transfer as a function."""
    Account.at(source).cents -= cents
    Account.at(to).cents += cents


@query
def balance_of(account: str) -> int:
    """The query as a function."""
    return Account.at(account).cents


app = App(actors=[Account, Wallet, Club, Card, Seat, Tab, Receipt, Bill, Order])
