"""A shop with one small command for each thing that applications commonly do."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum
from uuid import UUID

from leftfold import Actor, App, Effect, Rejected, command, effect, event, index, timer


class Delivery(Enum):
    STANDARD = "standard"
    EXPRESS = "express"


@dataclass
class Order:
    delivery: Delivery
    price: Decimal
    article: int
    ordered: datetime


@event
class Ordered:
    order: Order


@event
class Credited:
    points: int


@effect
class SendReceipt(Effect[str]):
    address: str


class Voucher(Actor[UUID]):
    holder: str = index("")

    @command
    def issue(self, holder: str) -> None:
        self.holder = holder

    @command
    def redeem(self) -> None:
        self.context.delete()


class Customer(Actor[str]):
    points: int = 0
    credit: Decimal = Decimal(0)
    orders: dict[int, Order] = {}
    reminder: int | None = None
    phone: str | None = index(None, unique=True)

    @command
    def deposit(self, points: int) -> int:
        self.points += points
        return self.points

    @command
    def refund(self, amount: Decimal) -> Decimal:
        self.credit += amount
        return self.credit

    @command
    def order(self, delivery: Delivery, price: Decimal, article: int) -> Order:
        order = self.orders[article] = Order(delivery, price, article, self.context.now)
        self.context.emit(Ordered(order))
        return order

    @command
    def notify(self) -> None:
        self.context.emit(Credited(1), to=[self.key])

    @command
    def refuse(self) -> None:
        raise Rejected("the shop is closed")

    @command
    def remind(self, after_s: int) -> None:
        if after_s and self.reminder is not None:
            self.context.cancel_timer(self.reminder)
        self.reminder = self.context.set_timer(Customer.reward(), after=timedelta(seconds=after_s))

    @timer
    def reward(self) -> None:
        self.points += 1

    @command
    def send_receipt(self) -> None:
        self.context.start(SendReceipt("1 High Street"))

    @command
    def buy_voucher(self) -> None:
        Voucher.at(self.context.uuid()).issue(self.key)

    @command
    def use_voucher(self, code: UUID) -> None:
        Voucher.at(code).issue(self.key)
        Voucher.at(code).redeem()

    @command
    def is_known(self, phone: str) -> bool:
        return bool(Customer.find(phone=phone))


app = App(actors=[Customer, Voucher])
