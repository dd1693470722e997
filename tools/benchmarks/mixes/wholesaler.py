"""The nine tables and five transactions of TPC-C, written from leftfold's manual and not tuned.

One class for each table, and one actor for each row. Clause numbers refer to revision 5.11.

TPC-C is a standard benchmark for databases. Each warehouse stocks all items, and serves ten
districts of customers. Four transactions are methods of `District`: `new_order`, `payment`,
`order_status` and `stock_level`. The fifth is `Warehouse.delivery`. The invariants are the
standard's numbered consistency conditions, and `Load` inserts the initial rows.

The odd constants and names are the standard's. `w`, `d` and `c` number a warehouse, a district and
a customer, and `ytd` means year to date. The credit "GC" is good and "BC" is bad. An item's brand
is "B" for a brand name, or "G" for generic. `Item.at(key)` creates the actor if it does not exist.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from decimal import ROUND_HALF_UP, Decimal
from typing import Any

from leftfold import Actor, App, Index, Rejected, command, invariant, query

ZERO, CENT = Decimal("0.00"), Decimal("0.01")
DISTRICTS = range(1, 11)
DistrictKey = tuple[int, int]  # warehouse, district
CustomerKey = tuple[int, int, int]  # warehouse, district, customer
Key3 = tuple[int, int, int]
Key4 = tuple[int, int, int, int]


@dataclass(frozen=True)
class Address:
    street_1: str = ""
    street_2: str = ""
    city: str = ""
    state: str = ""
    zip: str = ""


@dataclass(frozen=True)
class Wanted:
    item: int
    supplier: int
    quantity: int


@dataclass
class ConfirmedLine:
    item: int
    name: str
    stock: int
    brand: str
    price: Decimal
    amount: Decimal


@dataclass
class Confirmation:
    order: int
    entered: datetime
    last: str
    credit: str
    discount: Decimal
    warehouse_tax: Decimal
    district_tax: Decimal
    total: Decimal
    lines: list[ConfirmedLine]


@dataclass
class Receipt:
    customer: int
    paid: datetime
    warehouse_address: Address
    district_address: Address
    name: str
    address: Address
    phone: str
    since: datetime | None
    credit: str
    credit_limit: Decimal
    discount: Decimal
    balance: Decimal
    data: str


@dataclass
class StatusLine:
    item: int
    supplier: int
    quantity: int
    amount: Decimal
    delivered: datetime | None


@dataclass
class Status:
    customer: int
    name: str
    balance: Decimal
    order: int
    entered: datetime | None
    carrier: int | None
    lines: list[StatusLine]


class Item(Actor[int]):
    image: int = 0
    name: str = ""
    price: Decimal = ZERO
    data: str = ""


class Stock(Actor[tuple[int, int]]):  # warehouse, item
    quantity: int = 0
    district_info: list[str] = []
    ytd: int = 0
    order_count: int = 0
    remote_count: int = 0
    data: str = ""

    def take(self, quantity: int, is_remote: bool) -> None:
        self.quantity -= quantity
        if self.quantity < 10:
            self.quantity += 91
        self.ytd += quantity
        self.order_count += 1
        if is_remote:
            self.remote_count += 1


class Customer(Actor[CustomerKey], indexes=[Index("warehouse", "district", "last", "first")]):
    warehouse: int = 0  # An index takes no part of the key.
    district: int = 0
    first: str = ""
    middle: str = ""
    last: str = ""
    address: Address = Address()
    phone: str = ""
    since: datetime | None = None
    credit: str = "GC"
    credit_limit: Decimal = ZERO
    discount: Decimal = ZERO
    balance: Decimal = ZERO
    ytd_payment: Decimal = ZERO
    payment_count: int = 0
    delivery_count: int = 0
    data: str = ""

    @property
    def name(self) -> str:
        return f"{self.first} {self.middle} {self.last}"


def find_customer(district: DistrictKey, who: int | str) -> Customer:
    """Find a customer by number, or else the middle one among the customers with this last name."""
    if isinstance(who, str):
        if namesakes := Customer.find(
            warehouse=district[0], district=district[1], last=who, order_by="first"
        ):
            return namesakes[(len(namesakes) - 1) // 2]
    elif Customer.exists((*district, who)):
        return Customer.at((*district, who))
    raise Rejected(f"there is no customer {who}")


class History(Actor[Key4]):
    """A payment. Its key is the customer's key and the payment's number."""

    district: DistrictKey = (0, 0)
    paid: datetime | None = None
    amount: Decimal = ZERO
    data: str = ""


class Order(Actor[Key3], indexes=[Index("warehouse", "district", "customer", "key")]):
    """An order. Its key is the district's key and a number."""

    warehouse: int = 0
    district: int = 0
    customer: int = 0
    entered: datetime | None = None
    carrier: int | None = None
    line_count: int = 0
    all_local: bool = True

    def lines(self) -> list[OrderLine]:
        return OrderLine.find(key__startswith=self.key, order_by="key")

    @invariant
    def is_consistent(self) -> None:
        """Conditions 5, 6 and 7 of clause 3.3.2."""
        lines = self.lines()
        assert (self.carrier is None) == NewOrder.exists(self.key)
        assert self.line_count == len(lines)
        assert all((line.delivered is None) == (self.carrier is None) for line in lines)


class NewOrder(Actor[tuple[int, int, int]], indexes=[Index("key")]):
    """An order that waits for delivery."""


class OrderLine(Actor[Key4], indexes=[Index("key")]):
    """One line of an order. Its key is the order's key and a number."""

    item: int = 0
    supplier: int = 0
    delivered: datetime | None = None
    quantity: int = 0
    amount: Decimal = ZERO
    district_info: str = ""


class District(Actor[DistrictKey]):
    name: str = ""
    address: Address = Address()
    tax: Decimal = ZERO
    ytd: Decimal = ZERO
    next_order: int = 1

    @command
    def new_order(self, customer_id: int, wanted: list[Wanted]) -> Confirmation:
        w, d = self.key
        warehouse, customer = Warehouse.at(w), find_customer(self.key, customer_id)
        number = self.next_order
        self.next_order += 1

        order = Order.at((w, d, number))
        order.warehouse, order.district, order.customer = customer.key
        order.entered = self.context.now
        order.line_count = len(wanted)
        order.all_local = all(each.supplier == w for each in wanted)
        NewOrder.at(order.key)

        lines: list[ConfirmedLine] = []
        for position, each in enumerate(wanted, 1):
            if not Item.exists(each.item):
                raise Rejected("Item number is not valid")
            item, stock = Item.at(each.item), Stock.at((each.supplier, each.item))
            stock.take(each.quantity, is_remote=each.supplier != w)
            line = OrderLine.at((w, d, number, position))
            line.item = each.item
            line.supplier = each.supplier
            line.quantity = each.quantity
            line.amount = each.quantity * item.price
            line.district_info = stock.district_info[d - 1]
            brand = "B" if "ORIGINAL" in item.data and "ORIGINAL" in stock.data else "G"
            lines.append(
                ConfirmedLine(each.item, item.name, stock.quantity, brand, item.price, line.amount)
            )

        total = (
            sum(line.amount for line in lines)
            * (1 - customer.discount)
            * (1 + warehouse.tax + self.tax)
        )
        return Confirmation(
            number,
            order.entered,
            customer.last,
            customer.credit,
            customer.discount,
            warehouse.tax,
            self.tax,
            total.quantize(CENT, ROUND_HALF_UP),
            lines,
        )

    @command
    def payment(self, home: DistrictKey, who: int | str, amount: Decimal) -> Receipt:
        w, d = self.key
        warehouse, customer = Warehouse.at(w), find_customer(home, who)
        warehouse.ytd += amount
        self.ytd += amount
        customer.balance -= amount
        customer.ytd_payment += amount
        customer.payment_count += 1
        if customer.credit == "BC":
            customer.data = (
                f"{customer.key[2]} {home[1]} {home[0]} {d} {w} {amount}|{customer.data}"[:500]
            )

        history = History.at((*customer.key, customer.payment_count))
        history.district = self.key
        history.paid = self.context.now
        history.amount = amount
        history.data = f"{warehouse.name}    {self.name}"
        return Receipt(
            customer.key[2],
            history.paid,
            warehouse.address,
            self.address,
            customer.name,
            customer.address,
            customer.phone,
            customer.since,
            customer.credit,
            customer.credit_limit,
            customer.discount,
            customer.balance,
            customer.data[:200] if customer.credit == "BC" else "",
        )

    @query
    def order_status(self, who: int | str) -> Status:
        customer = find_customer(self.key, who)
        w, d, c = customer.key
        (order,) = Order.find(warehouse=w, district=d, customer=c, order_by="-key", limit=1)
        lines = [
            StatusLine(line.item, line.supplier, line.quantity, line.amount, line.delivered)
            for line in order.lines()
        ]
        return Status(
            c, customer.name, customer.balance, order.key[2], order.entered, order.carrier, lines
        )

    @query
    def stock_level(self, threshold: int) -> int:
        w, d = self.key
        lines = OrderLine.find(
            key__gte=(w, d, self.next_order - 20, 0), key__lt=(w, d, self.next_order, 0)
        )
        return sum(
            Stock.at((w, item)).quantity < threshold for item in {line.item for line in lines}
        )

    @invariant
    def new_orders_have_no_gaps(self) -> bool:
        """Condition 3, and half of 2."""
        numbers = [each.key[2] for each in NewOrder.find(key__startswith=self.key, order_by="key")]
        return numbers == list(range(self.next_order - len(numbers), self.next_order))


class Warehouse(Actor[int]):
    name: str = ""
    address: Address = Address()
    tax: Decimal = ZERO
    ytd: Decimal = ZERO

    @command
    def delivery(self, carrier: int) -> dict[int, int]:
        """Delivers the oldest order of each district, and returns their numbers."""
        delivered: dict[int, int] = {}
        for d in DISTRICTS:
            for oldest in NewOrder.find(key__startswith=(self.key, d), order_by="key", limit=1):
                order = Order.at(oldest.key)
                oldest.context.delete()
                order.carrier = carrier
                lines = order.lines()
                for line in lines:
                    line.delivered = self.context.now
                customer = Customer.at((self.key, d, order.customer))
                customer.balance += sum(line.amount for line in lines)
                customer.delivery_count += 1
                delivered[d] = order.key[2]
        return delivered

    @invariant
    def districts_add_up(self) -> bool:
        """Condition 1."""
        return self.ytd == sum(District.at((self.key, d)).ytd for d in DISTRICTS)


@invariant
def orders_are_counted(orders: Mapping[Key3, Order]) -> None:
    """Conditions 2 and 4. (Condition 11 holds only until the first delivery.)"""
    newest, lines = Counter[DistrictKey](), Counter[DistrictKey]()
    for order in orders.values():
        newest[order.key[:2]] = max(newest[order.key[:2]], order.key[2])
        lines[order.key[:2]] += order.line_count
    for district in District.all():
        assert newest[district.key] == district.next_order - 1
        assert lines[district.key] == OrderLine.count(key__startswith=district.key)


@invariant
def money_adds_up(
    payments: Mapping[Key4, History],
    lines: Mapping[Key4, OrderLine],
    customers: Mapping[Key3, Customer],
) -> None:
    """Conditions 8, 9, 10 and 12."""
    taken, paid, owed = (defaultdict[object, Decimal](Decimal) for _ in range(3))
    for history in payments.values():
        taken[history.district] += history.amount
        taken[history.district[0]] += history.amount
        paid[history.key[:3]] += history.amount
    for line in lines.values():
        if line.delivered:
            order = Order.at(line.key[:3])
            owed[order.warehouse, order.district, order.customer] += line.amount
    assert all(each.ytd == taken[each.key] for each in [*Warehouse.all(), *District.all()])
    for customer in customers.values():
        assert customer.balance == owed[customer.key] - paid[customer.key]
        assert customer.balance + customer.ytd_payment == owed[customer.key]


# Loading. A row is its key, and then its fields in the order of their declaration.

CustomerRow = tuple[
    Key3,
    int,
    int,
    str,
    str,
    str,
    Address,
    str,
    datetime,
    str,
    Decimal,
    Decimal,
    Decimal,
    Decimal,
    int,
    int,
    str,
]


def insert(table: Any, rows: list[Any]) -> None:
    for key, *values in rows:
        actor = table.at(key)
        for name, value in zip(table.__annotations__, values, strict=True):
            setattr(actor, name, value)


class Load(Actor[str]):
    @command
    def item(self, rows: list[tuple[int, int, str, Decimal, str]]) -> None:
        insert(Item, rows)

    @command
    def warehouse(self, rows: list[tuple[int, str, Address, Decimal, Decimal]]) -> None:
        insert(Warehouse, rows)

    @command
    def stock(self, rows: list[tuple[tuple[int, int], int, list[str], int, int, int, str]]) -> None:
        insert(Stock, rows)

    @command
    def district(self, rows: list[tuple[DistrictKey, str, Address, Decimal, Decimal, int]]) -> None:
        insert(District, rows)

    @command
    def customer(self, rows: list[CustomerRow]) -> None:
        insert(Customer, rows)

    @command
    def history(self, rows: list[tuple[Key4, DistrictKey, datetime, Decimal, str]]) -> None:
        insert(History, rows)

    @command
    def orders(
        self, rows: list[tuple[Key3, int, int, int, datetime, int | None, int, bool]]
    ) -> None:
        insert(Order, rows)

    @command
    def new_order(self, rows: list[tuple[Key3]]) -> None:
        insert(NewOrder, rows)

    @command
    def order_line(
        self, rows: list[tuple[Key4, int, int, datetime | None, int, Decimal, str]]
    ) -> None:
        insert(OrderLine, rows)


app = App(
    actors=[Item, Warehouse, Stock, District, Customer, History, Order, NewOrder, OrderLine, Load],
    name="tpcc",
)
