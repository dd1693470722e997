"""The first rows of TPC-C (clause 4.3) and its mix of transactions (clauses 2 and 5.2), from a seed.

TPC-C is a standard benchmark for databases. It models a wholesaler whose warehouses each stock all
items and serve ten districts of customers. The ranges and probabilities here are the standard's.

`batches` yields the initial rows, and `transactions` the load. A row is its key, and then the
fields of its class in mixes/wholesaler.py.
"""

from base64 import b64encode
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from decimal import Decimal
from itertools import islice
from random import Random
from typing import Any, NamedTuple

from attrs import frozen

from ..mixes.wholesaler import DISTRICTS, Address, Wanted

LOADED = datetime(2026, 1, 1, tzinfo=UTC)
SYLLABLES = "BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"
PERCENTAGES = {"new_order": 45, "payment": 43, "order_status": 4, "delivery": 4, "stock_level": 4}
BATCH_ROWS = 70
"""The rows in one batch. The limit is how many customers fit into a request."""
FIRST_PAYMENT = Decimal("10.00")

Row = tuple[Any, ...]
Tables = Iterator[tuple[str, Iterable[Row]]]


@frozen
class Scale:
    """The database's size. The standard has 100,000 items, and 3,000 customers per district."""

    warehouses: int
    items: int
    customers: int


class Transaction(NamedTuple):
    """A call of a district's method, or for a delivery, of a warehouse's."""

    name: str
    key: Any
    arguments: tuple[Any, ...]


class Dice(Random):
    """The standard's kinds of random value."""

    def text(self, shortest: int, longest: int) -> str:
        """Draw a string of letters and digits."""
        length = self.randint(shortest, longest)
        return b64encode(self.randbytes(length), b"xy")[:length].decode()

    def decimal(self, low: int, high: int, places: int = 2) -> Decimal:
        """Draw a decimal number. The bounds are in units of its last digit."""
        return Decimal(self.randint(low, high)).scaleb(-places)

    def skewed(self, mask: int, low: int, high: int, shift: int = 123) -> int:
        """Draw a non-uniform number, which the standard calls NURand."""
        return ((self.randint(0, mask) | self.randint(low, high)) + shift) % (high - low + 1) + low

    def description(self) -> str:
        """Draw an item's description. One in ten marks a brand."""
        text = self.text(26, 50)
        at = self.randint(0, len(text) - 8)
        return f"{text[:at]}ORIGINAL{text[at + 8 :]}" if self.random() < 0.1 else text

    def address(self) -> Address:
        """Draw an address for a warehouse, a district or a customer."""
        street_1, street_2, city = (self.text(10, 20) for _ in range(3))
        return Address(
            street_1, street_2, city, self.text(2, 2), f"{self.randrange(10_000):04}11111"
        )

    def site(self) -> Row:
        """Draw the name, the address and the tax of a warehouse or a district."""
        return self.text(6, 10), self.address(), self.decimal(0, 2000, 4)


def _last_name(number: int) -> str:
    return "".join(SYLLABLES[int(digit)] for digit in f"{number:03}")


def batches(scale: Scale) -> Iterator[tuple[str, list[Row]]]:
    """Yield a table's name and some of its rows, until all are there."""
    for table, rows in _tables(Dice(1), scale):
        remaining = iter(rows)
        while batch := [*islice(remaining, BATCH_ROWS)]:
            yield table, batch


def _tables(dice: Dice, scale: Scale) -> Tables:
    items = range(1, scale.items + 1)
    district_paid = FIRST_PAYMENT * scale.customers  # Each customer has made one payment.
    yield "item", (_item(dice, item) for item in items)
    for warehouse in range(1, scale.warehouses + 1):
        yield "warehouse", [(warehouse, *dice.site(), district_paid * len(DISTRICTS))]
        yield "stock", (_stock(dice, (warehouse, item)) for item in items)
        for district_number in DISTRICTS:
            district = warehouse, district_number
            keys = [(*district, number) for number in range(1, scale.customers + 1)]
            payment = district, LOADED, FIRST_PAYMENT
            yield "district", [(district, *dice.site(), district_paid, scale.customers + 1)]
            yield "customer", [_customer(dice, scale, key) for key in keys]
            yield "history", [((*key, 1), *payment, dice.text(12, 24)) for key in keys]
            yield from _orders(dice, scale, district)


def _item(dice: Dice, key: int) -> Row:
    image, price = dice.randint(1, 10_000), dice.decimal(100, 10_000)
    return key, image, dice.text(14, 24), price, dice.description()


def _stock(dice: Dice, key: tuple[int, int]) -> Row:
    district_info = [dice.text(24, 24) for _ in DISTRICTS]
    # The zeros count the units sold this year, the orders, and the orders from other warehouses.
    return key, dice.randint(10, 100), district_info, 0, 0, 0, dice.description()


def _customer(dice: Dice, scale: Scale, key: tuple[int, int, int]) -> Row:
    warehouse, district, number = key
    names_count = scale.customers // 3
    # The first third of the customers get each last name once. The others draw from those names.
    last = number - 1 if number <= names_count else dice.skewed(255, 0, names_count - 1, shift=23)
    name = dice.text(8, 16), "OE", _last_name(last)
    contact = dice.address(), f"{dice.randrange(10**16):016}"
    # The credit rating (bad or good), the credit limit and the discount.
    terms = "BC" if dice.random() < 0.1 else "GC", Decimal("50000.00"), dice.decimal(0, 5000, 4)
    # The balance, the payments of the year, and the numbers of payments and of deliveries.
    account = -FIRST_PAYMENT, FIRST_PAYMENT, 1, 0
    return key, warehouse, district, *name, *contact, LOADED, *terms, *account, dice.text(300, 500)


def _orders(dice: Dice, scale: Scale, district: tuple[int, int]) -> Tables:
    """Make one order for each customer. The first seven in ten have been delivered."""
    orders, waiting, lines = list[Row](), list[Row](), list[Row]()
    customers = dice.sample(range(1, scale.customers + 1), scale.customers)
    for number, customer in enumerate(customers, 1):
        key, lines_count = (*district, number), dice.randint(5, 15)
        delivered = LOADED if number <= scale.customers * 7 // 10 else None
        carrier = dice.randint(1, 10) if delivered else None
        orders.append((key, *district, customer, LOADED, carrier, lines_count, True))
        if not delivered:
            waiting.append((key,))
        for line in range(1, lines_count + 1):
            item, info = dice.randint(1, scale.items), dice.text(24, 24)
            amount = Decimal("0.00") if delivered else dice.decimal(1, 999_999)
            lines.append(((*key, line), item, district[0], delivered, 5, amount, info))
    yield from (("orders", orders), ("new_order", waiting), ("order_line", lines))


def transactions(scale: Scale) -> Iterator[Transaction]:
    """Yield transactions forever. Each hundred has the standard's mix of kinds."""
    dice = Dice(2)
    deck = [name for name, share in PERCENTAGES.items() for _ in range(share)]
    while True:
        dice.shuffle(deck)
        yield from (_transaction(dice, scale, name) for name in deck)


def _transaction(dice: Dice, scale: Scale, name: str) -> Transaction:
    warehouse = dice.randint(1, scale.warehouses)
    district = warehouse, dice.choice(DISTRICTS)
    customer = dice.skewed(1023, 1, scale.customers)

    def remote(chance: float) -> int:
        """Draw another warehouse with this probability, and otherwise return `warehouse`."""
        if scale.warehouses == 1 or dice.random() >= chance:
            return warehouse
        return dice.choice([one for one in range(1, scale.warehouses + 1) if one != warehouse])

    def name_or_number() -> str | int:
        if dice.random() < 0.6:
            return _last_name(dice.skewed(255, 0, scale.customers // 3 - 1))
        return customer

    match name:
        case "new_order":
            items = [dice.skewed(8191, 1, scale.items) for _ in range(dice.randint(5, 15))]
            if dice.random() < 0.01:
                items[-1] = scale.items + 1  # The order will be rolled back.
            wanted = [Wanted(item, remote(0.01), dice.randint(1, 10)) for item in items]
            return Transaction(name, district, (customer, wanted))
        case "payment":
            # The customer pays in `district`, but may belong to another warehouse's district.
            home_warehouse = remote(0.15)
            is_local = home_warehouse == warehouse
            home = district if is_local else (home_warehouse, dice.choice(DISTRICTS))
            return Transaction(name, district, (home, name_or_number(), dice.decimal(100, 500_000)))
        case "order_status":
            return Transaction(name, district, (name_or_number(),))
        case "delivery":  # The argument is a carrier.
            return Transaction(name, warehouse, (dice.randint(1, 10),))
        case _:  # "stock_level", whose argument is the quantity below which stock counts as low.
            return Transaction(name, district, (dice.randint(10, 20),))
