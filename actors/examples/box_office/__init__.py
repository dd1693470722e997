"""A ticket sale, as a whole product: holds that expire, payments, logins and a live page.

    leftfold run leftfold.actors.box_office:app --web 8080 --caller leftfold.actors.cards.guests:who
    leftfold work leftfold.actors.box_office:app leftfold.actors.box_office.payments
    leftfold call Show Gala open seats=100 price_cents=2500

Run each in a terminal of its own, and open http://127.0.0.1:8080. Buyers log in as guests, as in the
card game, and payments.py stands in for a payment provider.

No seat is sold twice, and no order is charged twice. Once a payment has begun, the order keeps its
seats until the outcome is known.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from leftfold import (
    Actor,
    App,
    Context,
    Effect,
    GaveUp,
    Index,
    Rejected,
    Retry,
    command,
    effect,
    invariant,
    on_result,
    query,
    timer,
)

HOLD_TIME = timedelta(minutes=5)
PAYMENT_TIME = timedelta(hours=12)
"""Retries must end before the provider forgets the payment's key, or they could charge again."""
SEATS_PER_BUYER_MAX = 6
RECENT_ORDERS_SHOWN = 20

Status = Literal["held", "paying", "paid", "in doubt", "declined", "expired", "cancelled"]
WITH_SEATS = "held", "paying", "paid", "in doubt"


@effect(retry=Retry(give_up_after_s=PAYMENT_TIME.total_seconds()))
class Charge(Effect[bool]):
    """Its result says whether the card was accepted."""

    card: str  # The provider's token for it, since the log is no place for a card number.
    cents: int


class Show(Actor[str]):
    seats: int
    free: int
    price_cents: int

    @command(creates=True)
    def open(self, seats: int, price_cents: int) -> None:
        if seats <= 0 or price_cents <= 0:
            raise Rejected("the seats and the price must be positive")
        self.seats = self.free = seats
        self.price_cents = price_cents


class Order(
    Actor[str],
    allow=lambda order: [order.buyer],
    indexes=[Index("buyer", "expires"), Index("buyer", "status")],
):
    """Its key is an id that the buyer's page draws."""

    buyer: str
    show: str
    seats: int
    cents: int
    expires: datetime
    expiry_timer: int
    status: Status = "held"

    @command(creates=True, web=True, allow="users")
    def hold(self, show: str, seats: int) -> None:
        buyer, stock = self.context.caller or "", Show.at(show)
        if seats <= 0:
            raise Rejected("choose at least one seat")
        if seats > stock.free:
            raise Rejected(f"only {stock.free} left" if stock.free else "sold out")
        stock.free -= seats
        self.buyer, self.show, self.seats = buyer, show, seats
        self.cents = seats * stock.price_cents
        self.expires = self.context.now + HOLD_TIME
        self.expiry_timer = self.context.set_timer(Order.expire(), after=HOLD_TIME)

        orders = Order.find(buyer=buyer, status__in=WITH_SEATS, show=show)
        if sum(order.seats for order in orders) > SEATS_PER_BUYER_MAX:
            raise Rejected(f"at most {SEATS_PER_BUYER_MAX} seats for each buyer")

    @command(web=True)
    def pay(self, card: str) -> None:
        self._end_hold()
        self.status = "paying"
        # With a named key, the provider recognizes this payment even after a restore.
        self.context.start(Charge(card, self.cents), key=f"charge-{self.key}")

    @command(web=True)
    def cancel(self) -> None:
        self._end_hold()
        self._return_seats("cancelled")

    @timer
    def expire(self) -> None:
        self._return_seats("expired")

    @on_result
    def charged(self, charge: Charge, result: bool | GaveUp) -> None:
        if isinstance(result, GaveUp):
            self.status = "in doubt"  # The card may have been charged.
        else:
            self._end_payment(result)

    @command(allow="anyone")
    def settle(self, is_paid: bool) -> None:
        """For staff who have asked the provider about a payment. No page can call it."""
        if self.status != "in doubt":
            raise Rejected(f"the order is {self.status}")
        self._end_payment(is_paid)

    def _end_hold(self) -> None:
        if self.status != "held":
            raise Rejected(f"the order is {self.status}")
        self.context.cancel_timer(self.expiry_timer)

    def _end_payment(self, is_paid: bool) -> None:
        if is_paid:
            self.status = "paid"
        else:
            self._return_seats("declined")

    def _return_seats(self, status: Status) -> None:
        self.status = status
        Show.at(self.show).free += self.seats


@dataclass
class ShowView:
    name: str
    seats: int
    free: int
    price_cents: int


@dataclass
class OrderView:
    id: str
    show: str
    seats: int
    cents: int
    status: Status
    expires: datetime


@query(web=True, allow="anyone")
def shows() -> list[ShowView]:
    return [ShowView(show.key, show.seats, show.free, show.price_cents) for show in Show.all()]


@query(web=True, allow="users")
def my_orders(context: Context) -> list[OrderView]:
    """Every order that has seats, and the most recent others."""
    buyer = context.caller
    recent = Order.find(buyer=buyer, order_by="-expires", limit=RECENT_ORDERS_SHOWN)
    with_seats = Order.find(buyer=buyer, status__in=WITH_SEATS)
    orders = {order.key: order for order in (*recent, *with_seats)}
    return [
        OrderView(order.key, order.show, order.seats, order.cents, order.status, order.expires)
        for order in sorted(orders.values(), key=lambda order: order.expires, reverse=True)
    ]


@invariant
def each_seat_is_free_or_in_one_order() -> None:
    taken = {show.key: 0 for show in Show.all()}
    for order in Order.all():
        if order.status in WITH_SEATS:
            taken[order.show] += order.seats
    for show in Show.all():
        assert 0 <= show.free == show.seats - taken[show.key]


app = App(actors=[Show, Order], name="box_office", datetimes="utc")
