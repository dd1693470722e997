"""A warehouse and parcel-delivery back end.

An `Order` reserves stock, and is then paid, picked, packed, handed to a carrier and delivered, in
the order of `Status`. Each step needs a member of staff with the right role. Charges, labels and
refunds are *effects*: calls of outside services, whose results arrive in `on_result` methods.
`GaveUp` means that the outcome is unknown. Each carrier's parcels are invoiced weekly.
"""
# This app was written without a type checker, and stays as it was:
# pyright: reportGeneralTypeIssues=false, reportOptionalMemberAccess=false

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum, auto

from leftfold import (
    Actor,
    App,
    Context,
    Effect,
    GaveUp,
    Index,
    Rejected,
    command,
    effect,
    event,
    index,
    on_result,
    query,
    timer,
)

# -- records


class Role(Enum):
    PICKER = "picker"
    CLERK = "clerk"
    MANAGER = "manager"
    SERVICE = "service"


class Status(Enum):
    RESERVED = auto()
    PAYING = auto()
    PAID = auto()
    PICKED = auto()
    LABELLING = auto()
    LABELLED = auto()
    SHIPPED = auto()
    DELIVERED = auto()
    EXPIRED = auto()
    CANCELLED = auto()
    IN_DOUBT = auto()


class Payout(Enum):
    WAITING = "waiting"
    PAYING = "paying"
    PAID = "paid"
    IN_DOUBT = "in doubt"


@dataclass
class Address:
    name: str
    street: str
    postcode: str


@dataclass
class Line:
    sku: str
    qty: int
    price: Decimal = Decimal(0)


@dataclass
class Scan:
    at: datetime
    place: str


@dataclass
class Parcel:
    weight_kg: Decimal
    tracking: str = ""
    cost: Decimal = Decimal(0)
    scans: list[Scan] = field(default_factory=list)


@dataclass
class Label:
    tracking: str
    cost: Decimal


@event
class OrderPlaced:
    customer: str
    lines: list[Line]


@event
class StatusChanged:
    status: Status


@event
class Refunded:
    order: str
    amount: Decimal


@effect
class Charge(Effect[str | None]):  # None: declined
    order: str
    card: str
    amount: Decimal


@effect
class Refund(Effect[str]):
    order: str
    amount: Decimal


@effect
class BuyLabel(Effect[Label | None]):  # None: the carrier does not deliver there
    order: str
    carrier: str
    to: Address
    weight_kg: Decimal


@effect
class PayInvoice(Effect[str]):
    carrier: str
    number: int
    amount: Decimal


# -- staff


class Staff(Actor[str], allow="users"):
    role: Role = index(Role.PICKER)
    hired_at: datetime | None = None

    @command(creates=True)
    def hire(self, role: Role) -> None:
        if Staff.count() > 1:  # The first one hires themselves.
            need(self.context, Role.MANAGER)
        self.role = role


def need(context: Context, role: Role) -> None:
    if not context.caller or not Staff.exists(context.caller):
        raise Rejected("not on the staff")
    if Staff.at(context.caller).role not in (role, Role.MANAGER):
        raise Rejected(f"only for a {role.value}")


# -- catalog


class Product(Actor[str], allow="users"):
    name: str
    price: Decimal
    weight_kg: Decimal
    ean: str = ""
    legacy_code: str = ""

    @command(creates=True)
    def add(
        self, name: str, price: Decimal, weight_kg: Decimal, ean: str = "", legacy_code: str = ""
    ) -> None:
        need(self.context, Role.MANAGER)
        self.name, self.price, self.legacy_code = name, price, legacy_code
        self.weight_kg = weight_kg
        self.ean = ean

    @command
    def set_ean(self, ean: str) -> None:
        need(self.context, Role.MANAGER)
        self.ean = ean


class Stock(Actor[tuple[str, str]], allow="users"):  # (sku, site)
    on_hand: int = 0
    reserved: int = 0

    @command
    def receive(self, qty: int) -> None:
        need(self.context, Role.PICKER)
        self.on_hand += qty

    @command(internal=True)
    def move(self, on_hand: int = 0, reserved: int = 0) -> None:
        self.on_hand += on_hand
        self.reserved += reserved
        if self.reserved > self.on_hand:
            raise Rejected(f"{self.key[0]} is out of stock")


class PickWave(Actor[int], allow="users"):
    orders: list[str] = []

    @command
    def plan(self, orders: list[str]) -> None:
        need(self.context, Role.PICKER)
        self.orders = orders


# -- orders


class Order(Actor[str], allow="users", indexes=[Index("site", "status")]):
    customer: str = index("")
    site: str = ""
    status: Status = Status.RESERVED
    to: Address
    lines: list[Line]
    placed_at: datetime
    receipt: str = ""
    refunded: Decimal = Decimal(0)
    carrier: str = ""
    parcel: Parcel | None = None

    @command(creates=True)
    def place(
        self, customer: str, site: str, to: Address, lines: list[Line], hold: timedelta
    ) -> datetime:
        need(self.context, Role.SERVICE)
        self.customer, self.site, self.to, self.placed_at = customer, site, to, self.context.now
        self.lines = [Line(line.sku, line.qty, Product.at(line.sku).price) for line in lines]
        self.move_stock(reserved=+1)
        self.context.set_timer(Order.expire(), after=hold)
        self.context.emit(OrderPlaced(customer, self.lines))
        return self.placed_at

    @timer
    def expire(self) -> None:
        if self.status is Status.RESERVED:
            self.move_stock(reserved=-1)
            self.become(Status.EXPIRED)

    @command
    def pay(self, card: str) -> None:
        self.step(Role.SERVICE, Status.RESERVED, Status.PAYING)
        self.context.start(Charge(self.key, card, self.amount()))

    @on_result
    def charged(self, charge: Charge, result: str | GaveUp | None) -> None:
        if isinstance(result, GaveUp):
            self.become(Status.IN_DOUBT)
        elif result is None:
            self.move_stock(reserved=-1)
            self.become(Status.CANCELLED)
        else:
            self.receipt = result
            self.become(Status.PAID)

    @command
    def pick(self) -> None:
        self.step(Role.PICKER, Status.PAID, Status.PICKED)

    @command
    def pack(self, carrier: str, weight_kg: Decimal) -> None:
        self.step(Role.PICKER, Status.PICKED, Status.LABELLING)
        self.carrier, self.parcel = carrier, Parcel(weight_kg)
        self.context.start(BuyLabel(self.key, carrier, self.to, weight_kg))

    @on_result
    def labelled(self, request: BuyLabel, result: Label | GaveUp | None) -> None:
        if isinstance(result, Label):
            self.parcel.tracking, self.parcel.cost = result.tracking, result.cost
            self.become(Status.LABELLED)
        else:
            self.context.start(Refund(self.key, self.amount()))
            self.become(Status.CANCELLED)

    @command
    def hand_over(self) -> None:
        self.step(Role.PICKER, Status.LABELLED, Status.SHIPPED)
        self.move_stock(on_hand=-1, reserved=-1)
        Carrier.at(self.carrier).bill(self.key, self.parcel.cost)
        self.context.set_timer(Order.chase(), after=timedelta(days=14))

    @command
    def scanned(self, at: datetime, place: str, delivered: bool) -> None:
        need(self.context, Role.SERVICE)
        if Scan(at, place) not in self.parcel.scans:  # Carriers repeat their callbacks.
            self.parcel.scans.append(Scan(at, place))
        if delivered and self.status is Status.SHIPPED:
            self.become(Status.DELIVERED)

    @timer
    def chase(self) -> None:
        if self.status is Status.SHIPPED:
            self.become(Status.IN_DOUBT)

    @command
    def cancel(self) -> None:
        self.step(Role.CLERK, Status.PAID, Status.CANCELLED)
        self.move_stock(reserved=-1)
        self.context.start(Refund(self.key, self.amount()))

    @on_result
    def paid_back(self, refund: Refund, result: str | GaveUp) -> None:
        if isinstance(result, GaveUp):
            self.become(Status.IN_DOUBT)
        else:
            self.refunded += refund.amount
            self.context.emit(Refunded(self.key, refund.amount))

    def step(self, role: Role, before: Status, after: Status) -> None:
        need(self.context, role)
        if self.status is not before:
            raise Rejected(f"the order is {self.status.name}")
        self.become(after)

    def become(self, status: Status) -> None:
        self.status = status
        self.context.emit(StatusChanged(status))

    def move_stock(self, on_hand: int = 0, reserved: int = 0) -> None:
        for line in self.lines:
            Stock.at((line.sku, self.site)).move(on_hand * line.qty, reserved * line.qty)

    def amount(self) -> Decimal:
        return sum((line.price * line.qty for line in self.lines), Decimal(0))

    @query
    def progress(self) -> int:
        return self.status.value


class Return(Actor[str], allow="users"):  # One for each order.
    sku: str
    amount: Decimal
    state: Payout = index(Payout.WAITING)

    @command(creates=True)
    def request(self, sku: str) -> None:
        need(self.context, Role.CLERK)
        order = Order.at(self.key)
        if order.status is not Status.DELIVERED:
            raise Rejected("not delivered")
        self.sku, self.amount = sku, next(line.price for line in order.lines if line.sku == sku)

    @command
    def accept(self) -> None:
        need(self.context, Role.CLERK)
        if self.state is not Payout.WAITING:
            raise Rejected("already accepted")
        self.state = Payout.PAYING
        Stock.at((self.sku, Order.at(self.key).site)).move(1)
        self.context.start(Refund(self.key, self.amount))

    @on_result
    def paid_back(self, refund: Refund, result: str | GaveUp) -> None:
        self.state = Payout.IN_DOUBT if isinstance(result, GaveUp) else Payout.PAID
        if self.state is Payout.PAID:
            Order.at(self.key).refunded += refund.amount
            self.context.emit(Refunded(self.key, refund.amount))


# -- billing


class Carrier(Actor[str], allow="users"):
    unbilled: dict[str, Decimal] = {}
    invoices: int = 0
    schedule: int = 0

    @command(creates=True)
    def sign(self, week: timedelta = timedelta(weeks=1)) -> None:
        need(self.context, Role.MANAGER)
        self.schedule = self.context.schedule(Carrier.close_week(), every=week)

    @command(internal=True)
    def bill(self, order: str, cost: Decimal) -> None:
        self.unbilled[order] = cost

    @timer
    def close_week(self) -> None:
        if self.unbilled:
            self.invoices += 1
            Invoice.at((self.key, self.invoices)).issue(dict(self.unbilled))
            self.unbilled = {}


class Invoice(Actor[tuple[str, int]], allow="users"):
    parcels: dict[str, Decimal]
    amount: Decimal
    state: Payout = Payout.PAYING

    @command(creates=True, internal=True)
    def issue(self, parcels: dict[str, Decimal]) -> None:
        self.parcels, self.amount = parcels, sum(parcels.values(), Decimal(0))
        self.context.start(PayInvoice(*self.key, self.amount))

    @on_result
    def paid(self, payment: PayInvoice, result: str | GaveUp) -> None:
        self.state = Payout.IN_DOUBT if isinstance(result, GaveUp) else Payout.PAID


app = App(
    actors=[Staff, Product, Stock, PickWave, Order, Return, Carrier, Invoice], name="warehouse"
)
