"""The bank of `bank_app.py` with plain actors, a variant with owners and decimals, one whose balance
has an ordered index, and a trader who places orders."""

from dataclasses import dataclass
from decimal import Decimal
from enum import Enum

from leftfold import Actor, App, Rejected, Table, command, event, index, query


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

    @command
    def transfer_by_send(self, target: str, cents: int) -> int:
        """Step for step the transfer of `bank_app.py`."""
        if cents > self.cents:
            raise Rejected("insufficient funds")
        self.cents -= cents
        self.context.send(target, Account.credit(cents))
        self.context.emit(Transferred(target, cents))
        return self.cents

    @command(internal=True)
    def credit(self, cents: int) -> None:
        self.cents += cents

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


class Ranked(Actor[str]):
    cents: int = index(0, ordered=True)

    @command
    def deposit(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    @command
    def close(self) -> None:
        self.context.delete()


@query
def top_ten() -> list[tuple[str, int]]:
    return [(account.key, account.cents) for account in Ranked.find(order_by="-cents", limit=10)]


@query
def with_balance(cents: int) -> list[str]:
    return [account.key for account in Ranked.find(cents=cents, limit=10)]


class Holder(Actor[str]):
    """Large containers, to show that the undo log costs the same at any size."""

    items: list[int] = []
    values: dict[int, int] = {}
    table: Table[int, int] = Table()

    @command
    def fill(self, count: int) -> None:
        self.items, self.values = [0] * count, dict.fromkeys(range(count), 0)

    @command
    def write(self, position: int) -> None:
        self.items[position] += 1
        self.values[position] += 1

    @command
    def fill_table(self, count: int) -> None:
        self.table = Table((key, 0) for key in range(count))

    @command
    def delete_and_reject(self, key: int) -> None:
        del self.table[key]
        raise Rejected("on purpose")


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


app = App(actors=[Account, Ranked, Holder, Trader, Wallet])

# The names under which bank_client.py builds the messages.
Deposit, Transfer, GetBalance = Account.deposit, Account.transfer, Account.balance
