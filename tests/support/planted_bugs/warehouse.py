"""A shop's warehouse: carts reserve stock, a courier collects it, and customers send it back."""

from dataclasses import dataclass, field
from datetime import timedelta
from decimal import ROUND_HALF_UP, Decimal
from typing import Literal

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Rejected,
    command,
    effect,
    index,
    invariant,
    on_result,
    query,
    timer,
)

CART_LIFE = timedelta(minutes=30)
RETURN_PERIOD = timedelta(days=14)
CARTS_MAX = 2
TAX = Decimal("0.19")


def with_tax(cents: int) -> int:
    return int((cents * (1 + TAX)).to_integral_value(ROUND_HALF_UP))


def check_quantity(quantity: int) -> None:
    if not 0 < quantity <= 10_000:
        raise Rejected("the quantity is out of range")


@effect
class BookCourier(Effect[str]):  # the tracking number
    order: int


@dataclass
class Line:
    cents: int  # the price when it went into the cart
    quantity: int
    returned: int = 0


class Till(Actor[str]):
    cents: int = 0


class Product(Actor[str]):
    cents: int = 0
    on_hand: int = 0
    reserved: int = 0
    is_on_sale: bool = True

    @command(creates=True)
    def introduce(self, cents: int, quantity: int) -> None:
        self.set_price(cents)
        self.receive(quantity)

    @command
    def set_price(self, cents: int) -> None:
        if not 0 < cents <= 1_000_000:
            raise Rejected("the price is out of range")
        self.cents = cents

    @command
    def receive(self, quantity: int) -> None:
        check_quantity(quantity)
        self.on_hand += quantity

    @command
    def write_off(self, quantity: int) -> None:
        check_quantity(quantity)
        if quantity > self.available():
            raise Rejected("that many are not on the shelf")
        self.on_hand -= quantity

    @command
    def discontinue(self) -> None:
        """Stop selling it, and send what nobody has reserved back to the supplier."""
        self.is_on_sale = False
        self.on_hand = self.reserved

    @command(internal=True)
    def reserve(self, quantity: int) -> int:
        if not self.is_on_sale or quantity > self.available():
            raise Rejected("out of stock")
        self.reserved += quantity
        return self.cents

    @command(internal=True)
    def release(self, quantity: int) -> None:
        self.reserved -= quantity

    @command(internal=True)
    def ship(self, quantity: int) -> None:
        self.reserved -= quantity
        self.on_hand -= quantity

    @query
    def available(self) -> int:
        return self.on_hand - self.reserved

    @invariant
    def reservations_are_covered(self) -> bool:
        return 0 <= self.reserved <= self.on_hand

    @invariant
    def reservations_match_the_orders(self) -> bool:
        orders = Order.find(status__in=["cart", "booking", "stuck"])
        lines = [order.lines[self.key] for order in orders if self.key in order.lines]
        return self.reserved == sum(line.quantity for line in lines)


class Order(Actor[int]):
    customer: str = index("")
    status: Literal["cart", "booking", "stuck", "shipped", "closed", "cancelled"] = index("cart")
    lines: dict[str, Line] = field(default_factory=dict)
    expiry: int = 0
    paid: int = 0
    refunded: int = 0
    tracking: str = ""

    @command(creates=True)
    def open(self, customer: str) -> None:
        self.customer = customer
        if Order.count(customer=customer, status="cart") > CARTS_MAX:
            raise Rejected("too many carts")
        self.expiry = self.context.set_timer(Order.expire(), after=CART_LIFE)

    @command
    def add(self, product: str, quantity: int) -> None:
        self.expect("cart")
        check_quantity(quantity)
        cents = Product.at(product).reserve(quantity)
        self.lines.setdefault(product, Line(cents, 0)).quantity += quantity

    @command
    def remove(self, product: str) -> None:
        self.expect("cart")
        if product not in self.lines:
            raise Rejected("not in the cart")
        Product.at(product).release(self.lines.pop(product).quantity)

    @command
    def check_out(self) -> int:
        self.expect("cart")
        if not self.lines:
            raise Rejected("the cart is empty")
        self.context.cancel_timer(self.expiry)
        self.paid = with_tax(self.value_kept())
        Till.at("main").cents += self.paid
        self.book()
        return self.paid

    @command
    def book_again(self) -> None:
        self.expect("stuck")
        self.book()

    @on_result
    def booked(self, booking: BookCourier, result: str | GaveUp) -> None:
        if self.status == "cancelled":
            return
        if isinstance(result, GaveUp):
            self.status = "stuck"
            return
        self.status, self.tracking = "shipped", result
        for product, line in self.lines.items():
            Product.at(product).ship(line.quantity)
        self.context.set_timer(Order.close(), after=RETURN_PERIOD)

    @command
    def cancel(self) -> None:
        self.expect("cart", "booking", "stuck")
        if self.status == "cart":
            self.context.cancel_timer(self.expiry)
        else:
            self.refund(self.paid)
        self.release_all()
        self.status = "cancelled"

    @command
    def send_back(self, product: str, quantity: int) -> None:
        self.expect("shipped")
        line = self.lines.get(product)
        if line is None or not 0 < quantity <= line.quantity - line.returned:
            raise Rejected("you do not have that many")
        line.returned += quantity
        Product.at(product).on_hand += quantity
        self.refund(self.paid - self.refunded - with_tax(self.value_kept()))

    @timer
    def expire(self) -> None:
        self.release_all()
        self.context.delete()

    @timer
    def close(self) -> None:
        self.status = "closed"

    def expect(self, *statuses: str) -> None:
        if self.status not in statuses:
            raise Rejected(f"the order's status is {self.status}")

    def book(self) -> None:
        self.status = "booking"
        self.context.start(BookCourier(self.key))

    def refund(self, cents: int) -> None:
        self.refunded += cents
        Till.at("main").cents -= cents

    def release_all(self) -> None:
        for product, line in self.lines.items():
            Product.at(product).release(line.quantity)

    def value_kept(self) -> int:
        return sum(line.cents * (line.quantity - line.returned) for line in self.lines.values())

    @invariant
    def customer_pays_for_what_is_kept(self) -> None:
        assert all(0 <= line.returned <= line.quantity for line in self.lines.values())
        owed = 0 if self.status in ("cart", "cancelled") else with_tax(self.value_kept())
        assert self.paid - self.refunded == owed

    @invariant
    def carts_are_limited(self) -> bool:
        return Order.count(customer=self.customer, status="cart") <= CARTS_MAX


@invariant
def till_matches_the_orders() -> bool:
    takings = sum(order.paid - order.refunded for order in Order.all())
    return takings == sum(till.cents for till in Till.all())


app = App(actors=[Till, Product, Order])
