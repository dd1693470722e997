"""A box office: seats are held and paid for, resold, or passed on to a waiting list."""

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

HOLD_TIME = timedelta(minutes=15)
SALE_TIME = timedelta(days=30)
TICKETS_PER_FAN = 2
FEE_PERCENT = 10


def require(condition: object, reason: str) -> None:
    if not condition:
        raise Rejected(reason)


@effect
class PayOut(Effect[bool]):  # false if the bank refuses it
    cents: int


class Office(Actor[str]):
    last_ticket: int = 0
    deposits: int = 0
    fees: int = 0
    paid_out: int = 0


class Fan(Actor[str]):
    cents: int = 0

    @command
    def top_up(self, cents: int) -> None:
        require(0 < cents <= 1_000_000, "the amount is out of range")
        self.cents += cents
        Office.at("main").deposits += cents

    @command(internal=True)
    def change(self, cents: int) -> None:
        self.cents += cents
        require(self.cents >= 0, "insufficient funds")


class Show(Actor[str]):
    price: int
    seats: int
    status: Literal["on sale", "played", "called off"] = "on sale"
    waiting: list[str] = field(default_factory=list)
    takings: int = 0
    curtain: int = 0

    @command(creates=True)
    def announce(self, price: int, seats: int) -> None:
        require(0 < price <= 100_000 and seats > 0, "a show needs a price and seats")
        self.price, self.seats = price, seats
        self.curtain = self.context.set_timer(Show.play(), after=SALE_TIME)

    @command
    def hold(self, fan: str) -> int:
        self.check_on_sale()
        require(self.free() > 0, "sold out")
        require(self.admits(fan), "you have enough tickets")
        return self.issue(fan)

    @command
    def wait(self, fan: str) -> None:
        self.check_on_sale()
        require(not self.free(), "there are free seats")
        require(fan not in self.waiting, "you are on the list")
        self.waiting.append(fan)

    @command
    def resize(self, seats: int) -> None:
        self.check_on_sale()
        require(seats >= max(1, Ticket.count(show=self.key)), "too few seats")
        self.seats = seats
        self.serve_waiting()

    @command
    def call_off(self) -> None:
        self.check_on_sale()
        self.context.cancel_timer(self.curtain)
        self.status = "called off"
        self.waiting.clear()
        for ticket in Ticket.find(show=self.key):
            if ticket.paid:
                self.takings -= self.price
                Fan.at(ticket.fan).change(self.price)
            ticket.void()

    @timer
    def play(self) -> None:
        self.status = "played"
        self.waiting.clear()
        for ticket in Ticket.find(show=self.key, paid=0):
            ticket.void()
        if self.takings:
            self.pay_out()

    @command
    def pay_out(self) -> None:
        require(self.status == "played" and self.takings, "nothing to pay out")
        self.context.start(PayOut(self.takings))
        Office.at("main").paid_out += self.takings
        self.takings = 0

    @on_result
    def paid_out(self, payment: PayOut, result: bool | GaveUp) -> None:
        if result is False:  # after GaveUp the money may have left, so it is not sent again
            Office.at("main").paid_out -= payment.cents
            self.takings += payment.cents

    @query
    def free(self) -> int:
        return self.seats - Ticket.count(show=self.key)

    def check_on_sale(self) -> None:
        require(self.status == "on sale", "the sale has ended")

    def admits(self, fan: str) -> bool:
        return Ticket.count(show=self.key, fan=fan) < TICKETS_PER_FAN

    def issue(self, fan: str) -> int:
        office = Office.at("main")
        office.last_ticket += 1
        Ticket.at(office.last_ticket).create(self.key, fan)
        return office.last_ticket

    def serve_waiting(self) -> None:
        while self.waiting and self.free() > 0:
            fan = self.waiting.pop(0)
            if self.admits(fan):
                self.issue(fan)

    @invariant
    def seats_are_shared_fairly(self) -> None:
        fans = [ticket.fan for ticket in Ticket.find(show=self.key)]
        assert len(fans) <= self.seats
        assert len(fans) == self.seats or not self.waiting
        assert all(fans.count(fan) <= TICKETS_PER_FAN for fan in fans)

    @invariant
    def takings_match_the_tickets(self) -> bool:
        sold = [ticket for ticket in Ticket.find(show=self.key) if ticket.paid]
        return self.status == "played" or self.takings == self.price * len(sold)


class Ticket(Actor[int]):
    show: str = index("")
    fan: str = index("")
    paid: int = 0  # by its last buyer; zero while it is only held
    expiry: int = 0
    seller: str | None = None
    asking: int = 0

    @command(creates=True, internal=True)
    def create(self, show: str, fan: str) -> None:
        self.show, self.fan = show, fan
        self.expiry = self.context.set_timer(Ticket.expire(), after=HOLD_TIME)

    @command
    def pay(self) -> None:
        require(not self.paid, "already paid")
        show = Show.at(self.show)
        Fan.at(self.fan).change(-show.price)
        show.takings += show.price
        self.paid = show.price
        self.context.cancel_timer(self.expiry)

    @command
    def hand_back(self) -> None:
        show = Show.at(self.show)
        show.check_on_sale()
        if self.paid:
            fee = show.price * FEE_PERCENT // 100
            show.takings -= show.price
            Office.at("main").fees += fee
            Fan.at(self.fan).change(show.price - fee)
        self.expire()

    @command
    def give(self, to: str) -> None:
        show = Show.at(self.show)
        show.check_on_sale()
        require(self.paid and to != self.fan, "you cannot give this ticket away")
        require(show.admits(to), "they have enough tickets")
        self.fan, self.seller = to, None

    @command
    def offer(self, cents: int) -> None:
        require(self.paid, "pay for it first")
        require(0 < cents <= 2 * Show.at(self.show).price, "ask at most twice the price")
        self.seller, self.asking = self.fan, cents

    @command
    def buy(self, buyer: str) -> None:
        require(self.seller is not None, "not on offer")
        Fan.at(buyer).change(-self.asking)
        Fan.at(self.seller).change(self.asking)
        self.paid = self.asking
        self.give(buyer)

    @command(internal=True)
    def void(self) -> None:
        self.context.delete()

    @timer
    def expire(self) -> None:
        show = Show.at(self.show)
        self.context.delete()
        show.serve_waiting()

    @invariant
    def is_valid(self) -> None:
        assert self.seller in (None, self.fan)
        status = Show.at(self.show).status
        assert status == "on sale" or (status == "played" and self.paid)


@invariant
def money_is_conserved() -> bool:
    held = sum(fan.cents for fan in Fan.all()) + sum(show.takings for show in Show.all())
    return held == sum(office.deposits - office.fees - office.paid_out for office in Office.all())


app = App(actors=[Office, Fan, Show, Ticket])
