"""A marketplace: stock with reservations, checkout with compensation, refunds and weekly payouts.

A checkout reserves stock and opens an `Order`, which must be paid in time. The order then starts
*effects*, which are calls of outside services: a charge, and after that the shipment. An effect's
result arrives in an `on_result` method, or `GaveUp` does if the outcome is unknown. If the order
cannot be completed, its stock is released and any charge is reversed. Sellers earn when an order
is shipped, and `Platform` pays them each Monday.
"""
# This app was written without a type checker, and stays as it was:
# pyright: reportGeneralTypeIssues=false, reportArgumentType=false
# pyright: reportAttributeAccessIssue=false, reportUnknownMemberType=false

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum, auto
from typing import Annotated

from annotated_types import Ge, Gt, Le, Len

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Index,
    Rejected,
    command,
    effect,
    event,
    index,
    invariant,
    on_result,
    query,
    timer,
)

Cents = Annotated[int, Gt(0), Le(100_000_000)]
Units = Annotated[int, Gt(0), Le(1_000_000)]
FEE_PERCENT = 10
PAY_WITHIN = timedelta(minutes=15)
RETURN_WITHIN = timedelta(days=30)


class Status(StrEnum):
    HELD = auto()  # the stock is reserved; the buyer has yet to pay
    CHARGING = auto()
    ABORTING = auto()  # timed out or cancelled while the charge was under way
    SHIPPING = auto()
    SHIPPED = auto()
    REVERSING = auto()  # charged, or perhaps charged, and not shipped
    CANCELLED = auto()
    STUCK = auto()  # somebody has to call the bank or the carrier


@dataclass
class Address:
    street: str
    city: str
    country: str


@dataclass
class Line:
    sku: str
    seller: str
    units: int
    cents: int  # for each unit
    returned: int = 0

    @property
    def fee(self) -> int:
        return self.cents * FEE_PERCENT // 100


@dataclass
class OrderView:
    id: int
    status: Status
    cents: int
    placed: datetime


@dataclass
class Page:
    orders: list[OrderView]
    next: int | None


class OutOfStock(Rejected):
    sku: str
    available: int


@effect
class Charge(Effect[bool]):  # false if declined
    order: int
    card: str
    cents: int


@effect
class Ship(Effect[str | None]):  # a tracking number, or None if the carrier refuses
    order: int
    address: Address


@effect
class Reverse(Effect[bool]):  # undoes the order's charge, if there was one
    order: int


@effect
class Refund(Effect[bool]):
    order: int
    cents: int


@effect
class Transfer(Effect[bool]):  # false if the account is closed
    seller: str
    iban: str
    cents: int


@event
class OrderClosed:
    buyer: str
    status: Status
    cents: int


@event
class PaidOut:
    week: int
    cents: int


class Platform(Actor[str], allow=lambda _: "admin"):
    last_order: int = 0
    taken: int = 0  # from buyers, for what was shipped and not returned
    fees: int = 0
    week: int = 0
    weeks_done: int = 0
    schedule: int | None = None

    @command
    def start(self) -> None:
        if self.key != "main" or self.schedule is not None:
            raise Rejected("already started")
        self.schedule = self.context.schedule(
            Platform.pay_sellers(), "0 6 * * 1", zone="Europe/Berlin"
        )

    @timer
    def pay_sellers(self) -> None:
        self.week += 1
        self.context.for_each(Seller.pay_out(self.week), then=Platform.sellers_paid())

    @command
    def pay_now(self) -> None:
        self.pay_sellers()

    @timer
    def sellers_paid(self) -> None:
        self.weeks_done += 1


class Seller(Actor[str], allow="owner"):
    iban: str
    balance: int = 0  # may be negative after a return
    sending: int = 0
    paid: int = 0
    week: int = 0

    @command(creates=True)
    def register(self, iban: str) -> None:
        self.iban = iban

    @command(internal=True)
    def earn(self, cents: int) -> None:
        self.balance += cents

    @command(internal=True)
    def pay_out(self, week: int) -> None:
        self.week = week
        if self.balance > 0:
            self.context.start(Transfer(self.key, self.iban, self.balance))
            self.sending += self.balance
            self.balance = 0

    @on_result
    def transferred(self, transfer: Transfer, result: bool | GaveUp) -> None:
        if isinstance(result, GaveUp):
            return  # stays in `sending` until somebody has asked the bank
        self.sending -= transfer.cents
        if result:
            self.paid += transfer.cents
            self.context.emit(PaidOut(self.week, transfer.cents))
        else:
            self.balance += transfer.cents

    @query
    def statement(self) -> tuple[int, int, int]:
        return self.balance, self.sending, self.paid


class Product(Actor[str], allow=lambda product: product.seller):
    seller: str = index("")
    title: str = ""
    cents: int = 0
    received: int = 0
    on_hand: int = 0
    reserved: int = 0

    @command(creates=True, allow="users")
    def offer(self, title: str, cents: Cents, units: Units) -> None:
        if not Seller.exists(self.context.caller):
            raise Rejected("register as a seller first")
        self.seller, self.title, self.cents = self.context.caller, title, cents
        self.restock(units)

    @command
    def restock(self, units: Units) -> None:
        self.received += units
        self.on_hand += units

    @command
    def reprice(self, cents: Cents) -> None:
        self.cents = cents

    @command(internal=True)
    def reserve(self, units: int) -> Line:
        if units > self.on_hand - self.reserved:
            raise OutOfStock("out of stock", sku=self.key, available=self.on_hand - self.reserved)
        self.reserved += units
        return Line(self.key, self.seller, units, self.cents)


class Customer(Actor[str], allow="owner"):
    email: str
    address: Address

    @command(creates=True)
    def register(self, email: str, address: Address) -> None:
        self.email, self.address = email, address

    @command
    def move(self, address: Address) -> None:
        self.address = address

    @command
    def checkout(self, cart: Annotated[dict[str, Units], Len(1, 50)]) -> int:
        platform = Platform.at("main")
        platform.last_order += 1
        lines = [Product.at(sku).reserve(units) for sku, units in cart.items()]
        Order.at(platform.last_order).open(self.key, self.address, lines)
        return platform.last_order

    @query
    def orders(
        self,
        after: Annotated[int, Ge(0), Le(2**62)] | None = None,
        limit: Annotated[int, Gt(0), Le(100)] = 20,
    ) -> Page:
        found = Order.find(buyer=self.key, order_by="-key", after=after, limit=limit)
        views = [OrderView(order.key, order.status, order.total, order.placed) for order in found]
        return Page(views, found[-1].key if len(found) == limit else None)


class Order(Actor[int], allow=lambda order: order.buyer, indexes=[Index("buyer", "key")]):
    buyer: str = ""
    address: Address
    lines: list[Line]
    placed: datetime
    status: Status = Status.HELD
    deadline: int | None = None
    charge: str | None = None
    tracking: str | None = None
    refunding: int = 0
    refunded: int = 0

    @property
    def total(self) -> int:
        return sum(line.units * line.cents for line in self.lines)

    # --- the checkout

    @command(creates=True, internal=True)
    def open(self, buyer: str, address: Address, lines: list[Line]) -> None:
        self.buyer, self.address, self.lines, self.placed = buyer, address, lines, self.context.now
        self.deadline = self.context.set_timer(Order.expire(), after=PAY_WITHIN)

    @command
    def pay(self, card: str) -> None:
        if self.status is not Status.HELD:
            raise Rejected(f"the order is {self.status}")
        self.status = Status.CHARGING
        self.charge = self.context.start(Charge(self.key, card, self.total))

    @command
    def cancel(self) -> None:
        if self.status not in (Status.HELD, Status.CHARGING):
            raise Rejected(f"the order is {self.status}")
        self.expire()

    @timer
    def expire(self) -> None:
        if self.status is Status.HELD:
            self.release()
            self.close(Status.CANCELLED)
        elif self.status is Status.CHARGING:
            self.release()
            self.status = Status.ABORTING
            self.context.cancel_effect(self.charge)

    @on_result
    def charged(self, charge: Charge, result: bool | GaveUp) -> None:
        self.charge = None
        if self.status is Status.ABORTING:
            self.close(Status.CANCELLED) if result is False else self.reverse()
        elif isinstance(result, GaveUp):
            self.release()
            self.reverse()
        elif result:
            self.status = Status.SHIPPING
            self.context.start(Ship(self.key, self.address))
        else:
            self.status = Status.HELD  # try another card

    @on_result
    def shipped(self, ship: Ship, result: str | GaveUp | None) -> None:
        if isinstance(result, GaveUp):
            self.status = Status.STUCK
            return
        self.release()
        if result is None:
            return self.reverse()
        self.tracking = result
        for line in self.lines:
            self.book(line, line.units)
        self.close(Status.SHIPPED)

    def reverse(self) -> None:
        self.status = Status.REVERSING
        self.context.start(Reverse(self.key))

    @on_result
    def reversed(self, reverse: Reverse, result: bool | GaveUp) -> None:
        if result is True:
            self.close(Status.CANCELLED)
        else:
            self.context.start(reverse)

    def release(self) -> None:
        for line in self.lines:
            Product.at(line.sku).reserved -= line.units

    def close(self, status: Status) -> None:
        self.status = status
        if self.deadline is not None:
            self.context.cancel_timer(self.deadline)
            self.deadline = None
        self.context.emit(OrderClosed(self.buyer, status, self.total))

    # --- afterwards

    def book(self, line: Line, units: int) -> None:
        platform = Platform.at("main")
        Product.at(line.sku).on_hand -= units
        Seller.at(line.seller).earn(units * (line.cents - line.fee))
        platform.taken += units * line.cents
        platform.fees += units * line.fee

    @command
    def send_back(self, sku: str, units: Units) -> int:
        if self.status is not Status.SHIPPED or self.context.now > self.placed + RETURN_WITHIN:
            raise Rejected("this order cannot be returned")
        line = next((line for line in self.lines if line.sku == sku), None)
        if line is None or units > line.units - line.returned:
            raise Rejected("you have not that many")
        line.returned += units
        self.book(line, -units)
        self.refunding += units * line.cents
        self.context.start(Refund(self.key, units * line.cents))
        return units * line.cents

    @on_result
    def refund_done(self, refund: Refund, result: bool | GaveUp) -> None:
        if result is True:
            self.refunding -= refund.cents
            self.refunded += refund.cents

    @query
    def show(self) -> OrderView:
        return OrderView(self.key, self.status, self.total, self.placed)

    @invariant
    def refunds_match_returns(self) -> bool:
        return self.refunding + self.refunded == sum(
            line.returned * line.cents for line in self.lines
        ) and all(0 <= line.returned <= line.units for line in self.lines)


HOLDING = (Status.HELD, Status.CHARGING, Status.SHIPPING, Status.STUCK)


@invariant
def stock_adds_up() -> None:
    held, gone = {}, {}
    for order in Order.all():
        for line in order.lines:
            if order.status in HOLDING:
                held[line.sku] = held.get(line.sku, 0) + line.units
            elif order.status is Status.SHIPPED:
                gone[line.sku] = gone.get(line.sku, 0) + line.units - line.returned
    for product in Product.all():
        assert 0 <= product.reserved <= product.on_hand
        assert product.reserved == held.get(product.key, 0)
        assert product.on_hand == product.received - gone.get(product.key, 0)


@invariant
def money_adds_up() -> None:
    platform = Platform.at("main")
    assert platform.taken == platform.fees + sum(
        s.balance + s.sending + s.paid for s in Seller.all()
    )
    assert platform.taken == sum(
        o.total - o.refunding - o.refunded for o in Order.all() if o.status is Status.SHIPPED
    )


app = App(actors=[Platform, Seller, Product, Customer, Order], name="market")
