"""The bank of `bank_app.py` with plain actors, a variant with owners and decimals, and a trader who
places orders."""

from dataclasses import dataclass
from decimal import Decimal
from enum import Enum

from leftfold import Actor, App, Rejected, command, event, query


@event
class Transferred:
    target: str
    cents: int


class Account(Actor[str]):
    cents: int = 0

    @command
    def deposit(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    @command
    def transfer(self, target: str, cents: int) -> int:
        if cents > self.cents:
            raise Rejected("insufficient funds")
        self.cents -= cents
        Account.at(target).deposit(cents)
        self.context.emit(Transferred(target, cents))
        return self.cents

    @query
    def balance(self) -> int:
        return self.cents


@event
class Paid:
    target: str
    amount: Decimal


class Wallet(Actor[str], allow="owner"):
    """An account as an app with users has it. Only its owner may use it, and gets its events."""

    amount: Decimal = Decimal(0)

    @command(allow="anyone")
    def deposit(self, amount: Decimal) -> None:
        self.amount += amount

    @command
    def transfer(self, target: str, amount: Decimal) -> Decimal:
        if amount > self.amount:
            raise Rejected("insufficient funds")
        self.amount -= amount
        Wallet.at(target).deposit(amount)
        self.context.emit(Paid(target, amount))
        return self.amount

    @query
    def balance(self) -> Decimal:
        return self.amount


class Side(Enum):
    BUY = "buy"
    SELL = "sell"


@dataclass
class Order:
    side: Side
    price: Decimal
    quantity: int


@event
class Placed:
    order: Order


class Trader(Actor[str]):
    latest: Order | None = None

    @command
    def place(self, side: Side, price: Decimal, quantity: int) -> Order:
        self.latest = order = Order(side, price, quantity)
        self.context.emit(Placed(order))
        return order


app = App(actors=[Account, Trader, Wallet])

# The names under which bank_client.py builds the messages.
Deposit, Transfer, GetBalance = Account.deposit, Account.transfer, Account.balance
