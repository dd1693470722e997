"""Subscription billing: plans with seats, coupons, monthly invoices and declined cards."""

from dataclasses import field
from datetime import timedelta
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

MONTH = timedelta(days=30)
RETRY_DELAY = timedelta(days=3)
ATTEMPTS_MAX = 2
COUPON_USES_MAX = 2


def require(condition: object, reason: str) -> None:
    if not condition:
        raise Rejected(reason)


@effect
class Charge(Effect[bool]):  # false if the card is declined
    invoice: int
    cents: int


class Books(Actor[str]):
    last_invoice: int = 0
    cash: int = 0


class Plan(Actor[str]):
    cents: int
    seats: int
    subscribers: int = 0

    @command(creates=True)
    def publish(self, cents: int, seats: int) -> None:
        require(0 < cents <= 1_000_000, "the price is out of range")
        require(seats > 0, "a plan needs a seat")
        self.cents, self.seats = cents, seats

    @command
    def withdraw(self) -> None:
        require(not self.subscribers, "the plan has subscribers")
        self.context.delete()

    @invariant
    def counts_its_subscribers(self) -> bool:
        return self.subscribers == Customer.count(plan=self.key)


class Coupon(Actor[str]):
    percent: int
    used_by: list[str] = field(default_factory=list)

    @command(creates=True)
    def issue(self, percent: int) -> None:
        require(0 < percent <= 100, "not a percentage")
        self.percent = percent

    @command(internal=True)
    def redeem(self, customer: str) -> int:
        require(customer not in self.used_by, "you have used this coupon")
        require(len(self.used_by) < COUPON_USES_MAX, "the coupon is used up")
        self.used_by.append(customer)
        return self.percent

    @invariant
    def is_not_overused(self) -> bool:
        return len(set(self.used_by)) == len(self.used_by) <= COUPON_USES_MAX


class Customer(Actor[str]):
    plan: str | None = index(None)
    members: set[str] = field(default_factory=set)
    percent_off: int = 0  # for the next invoice
    credit: int = 0
    debt: int = 0
    renewal: int = 0

    @command
    def subscribe(self, plan: str) -> None:
        require(self.plan is None, "already subscribed")
        require(not self.debt, "pay your debt first")
        self.join(plan)

    @command
    def switch(self, plan: str) -> None:
        require(self.plan not in (None, plan), "nothing to switch")
        require(Plan.exists(plan), "no such plan")
        require(len(self.members) <= Plan.at(plan).seats, "remove some members first")
        self.leave()
        self.join(plan)

    @command
    def cancel(self) -> None:
        require(self.plan is not None, "not subscribed")
        self.leave()
        self.members.clear()

    @command
    def invite(self, member: str) -> None:
        require(self.plan is not None, "not subscribed")
        require(len(self.members) < Plan.at(self.plan).seats, "all seats are taken")
        self.members.add(member)

    @command
    def remove(self, member: str) -> None:
        require(member in self.members, "not a member")
        self.members.remove(member)

    @command
    def use_coupon(self, code: str) -> None:
        require(not self.percent_off, "one coupon at a time")
        self.percent_off = Coupon.at(code).redeem(self.key)

    @command
    def grant_credit(self, cents: int) -> None:
        require(0 < cents <= 100_000, "the amount is out of range")
        self.credit += cents

    @command(internal=True)
    def default(self, cents: int) -> None:
        self.debt += cents
        if self.plan is not None:
            self.leave()
        self.members.clear()

    @timer
    def renew(self) -> None:
        price = Plan.at(self.plan).cents
        discount = price * self.percent_off // 100
        net = price - discount
        credit = min(self.credit, net)
        self.percent_off = 0
        self.credit -= credit
        books = Books.at("main")
        books.last_invoice += 1
        Invoice.at(books.last_invoice).issue(self.key, price, discount, credit, net - credit)
        self.renewal = self.context.set_timer(Customer.renew(), after=MONTH)

    @query
    def unpaid(self) -> list[int]:
        return [bill.key for bill in Invoice.find(customer=self.key) if bill.status != "paid"]

    def join(self, plan: str) -> None:
        require(Plan.exists(plan), "no such plan")
        self.plan = plan
        Plan.at(plan).subscribers += 1
        self.renew()

    def leave(self) -> None:
        self.context.cancel_timer(self.renewal)
        Plan.at(self.plan).subscribers -= 1
        self.plan = None

    @invariant
    def members_have_seats(self) -> bool:
        return len(self.members) <= (0 if self.plan is None else Plan.at(self.plan).seats)

    @invariant
    def owes_what_was_written_off(self) -> bool:
        bills = Invoice.find(customer=self.key)
        return self.debt == sum(bill.due for bill in bills if bill.status == "written off")


class Invoice(Actor[int]):
    customer: str = index("")
    price: int
    discount: int
    credit: int
    due: int
    status: Literal["charging", "declined", "in doubt", "written off", "paid"] = "charging"
    attempts: int = 0
    retry: int = 0
    refunded: int = 0

    @command(creates=True, internal=True)
    def issue(self, customer: str, price: int, discount: int, credit: int, due: int) -> None:
        self.customer, self.price = customer, price
        self.discount, self.credit, self.due = discount, credit, due
        if due:
            self.charge()
        else:
            self.status = "paid"

    @timer
    def charge(self) -> None:
        self.status = "charging"
        self.attempts += 1
        self.context.start(Charge(self.key, self.due))

    @on_result
    def charged(self, charge: Charge, result: bool | GaveUp) -> None:
        if isinstance(result, GaveUp):
            self.status = "in doubt"
        elif result:
            self.settle()
        elif self.attempts < ATTEMPTS_MAX:
            self.status = "declined"
            self.retry = self.context.set_timer(Invoice.charge(), after=RETRY_DELAY)
        else:
            self.status = "written off"
            Customer.at(self.customer).default(self.due)

    @command
    def pay_by_transfer(self) -> None:
        require(self.status not in ("charging", "paid"), f"the invoice is {self.status}")
        if self.status == "declined":
            self.context.cancel_timer(self.retry)
        if self.status == "written off":
            Customer.at(self.customer).debt -= self.due
        self.settle()

    @command
    def refund(self, cents: int) -> None:
        require(self.status == "paid", "the invoice is not paid")
        require(0 < cents <= self.due - self.refunded, "the amount is out of range")
        self.refunded += cents
        Books.at("main").cash -= cents

    def settle(self) -> None:
        self.status = "paid"
        Books.at("main").cash += self.due

    @invariant
    def adds_up(self) -> None:
        assert self.discount + self.credit + self.due == self.price
        assert 0 <= self.refunded <= self.due


@invariant
def cash_matches_the_invoices() -> bool:
    paid = sum(bill.due - bill.refunded for bill in Invoice.all() if bill.status == "paid")
    return paid == sum(books.cash for books in Books.all())


app = App(actors=[Books, Plan, Coupon, Customer, Invoice])
