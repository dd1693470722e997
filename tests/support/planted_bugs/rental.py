"""Equipment rental: depots, machines, deposits, late returns, damage and recalls."""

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

PICKUP_WINDOW = timedelta(hours=2)
DAYS_MAX = 14
RENTALS_MAX = 2
LATE_FEE = 2_500
OPEN = ("authorizing", "reserved", "out", "overdue", "returned")


def require(condition: object, reason: str) -> None:
    if not condition:
        raise Rejected(reason)


@effect
class CheckLicence(Effect[bool]):
    licence: str


@effect
class HoldDeposit(Effect[bool]):  # false if the card is declined
    customer: str
    cents: int


class Office(Actor[str]):
    last_rental: int = 0
    deposits: int = 0
    takings: int = 0


class Depot(Actor[str]):
    bays: int

    @command(creates=True)
    def open(self, bays: int) -> None:
        require(0 < bays <= 500, "the number of bays is out of range")
        self.bays = bays

    @query
    def has_room(self) -> bool:
        return Machine.count(depot=self.key) < self.bays

    @invariant
    def is_not_overfull(self) -> bool:
        return Machine.count(depot=self.key) <= self.bays


class Model(Actor[str]):
    day_rate: int
    deposit: int
    is_recalling: bool = False

    @command(creates=True)
    def offer(self, day_rate: int, deposit: int) -> None:
        self.reprice(day_rate, deposit)

    @command
    def reprice(self, day_rate: int, deposit: int) -> None:
        require(0 < day_rate <= 100_000, "the rate is out of range")
        require(0 < deposit <= 1_000_000, "the deposit is out of range")
        self.day_rate = day_rate
        self.deposit = deposit

    @command
    def recall(self) -> None:
        require(not self.is_recalling, "a recall is under way")
        self.is_recalling = True
        self.context.for_each(Machine.ground(), model=self.key, then=Model.recalled())

    @timer
    def recalled(self) -> None:
        if self.context.job.is_complete:
            self.is_recalling = False


class Machine(Actor[str]):
    model: str = index("")
    depot: str | None = index(None)  # None while a customer has it
    rental: int | None = None
    needs_repair: bool = False

    @command(creates=True)
    def buy(self, model: str, depot: str) -> None:
        require(Model.exists(model), "no such model")
        self.model = model
        self.park(depot)

    @command
    def repair(self) -> None:
        require(self.needs_repair, "nothing is wrong with it")
        require(self.rental is None, "it is not in the workshop")
        self.needs_repair = False

    @command
    def sell(self) -> None:
        require(self.rental is None, "it is rented")
        self.context.delete()

    @command(internal=True)
    def ground(self) -> None:
        self.needs_repair = True
        if self.rental is not None and Rental.at(self.rental).awaits_pickup():
            Rental.at(self.rental).close("cancelled")

    def park(self, depot: str) -> None:
        require(Depot.exists(depot), "no such depot")
        require(Depot.at(depot).has_room(), "the depot is full")
        self.depot = depot

    @invariant
    def is_accounted_for(self) -> bool:
        is_out = self.rental is not None and Rental.at(self.rental).status in ("out", "overdue")
        return is_out == (self.depot is None)


class Customer(Actor[str]):
    standing: Literal["checking", "approved", "refused"] = "checking"
    overdue: int = 0

    @command(creates=True)
    def register(self, licence: str) -> None:
        require(licence, "a licence is required")
        self.context.start(CheckLicence(licence))

    @on_result
    def checked(self, check: CheckLicence, result: bool | GaveUp) -> None:
        self.standing = "approved" if result is True else "refused"

    @command
    def reserve(self, machine: str, days: int) -> int:
        require(self.standing == "approved", "the licence is not approved")
        require(not self.overdue, "bring back what is overdue first")
        require(len(self.open_rentals()) < RENTALS_MAX, "too many rentals")
        office = Office.at("main")
        office.last_rental += 1
        Rental.at(office.last_rental).begin(self.key, machine, days)
        return office.last_rental

    @query
    def open_rentals(self) -> list[int]:
        return [rental.key for rental in Rental.find(customer=self.key) if rental.status in OPEN]

    @invariant
    def matches_the_rentals(self) -> None:
        assert len(self.open_rentals()) <= RENTALS_MAX
        assert self.overdue == Rental.count(customer=self.key, status="overdue")


class Rental(Actor[int]):
    customer: str = index("")
    machine: str
    days: int
    day_rate: int
    deposit: int
    status: str = "authorizing"  # one of OPEN, and in the end "cancelled" or "settled"
    deadline: int = 0  # the timer for the pickup, and then for the return
    fees: int = 0

    @command(creates=True, internal=True)
    def begin(self, customer: str, machine: str, days: int) -> None:
        require(0 < days <= DAYS_MAX, "the number of days is out of range")
        require(Machine.exists(machine), "no such machine")
        wanted = Machine.at(machine)
        require(wanted.rental is None, "the machine is taken")
        require(not wanted.needs_repair, "the machine needs a repair")
        wanted.rental = self.key
        self.customer = customer
        self.machine = machine
        self.days = days
        self.day_rate = Model.at(wanted.model).day_rate
        self.deposit = Model.at(wanted.model).deposit
        self.deadline = self.context.set_timer(Rental.lapse(), after=PICKUP_WINDOW)
        self.context.start(HoldDeposit(customer, self.deposit))

    @on_result
    def authorized(self, hold: HoldDeposit, result: bool | GaveUp) -> None:
        if self.status != "authorizing":
            return  # The bank releases a hold that nobody claims.
        if result is True:
            self.status = "reserved"
            Office.at("main").deposits += hold.cents
        else:
            self.close("cancelled")

    @timer
    def lapse(self) -> None:
        self.close("cancelled")

    @command
    def cancel(self) -> None:
        require(self.awaits_pickup(), f"the rental is {self.status}")
        self.close("cancelled")

    @command
    def pick_up(self) -> None:
        require(self.status == "reserved", f"the rental is {self.status}")
        self.status = "out"
        Machine.at(self.machine).depot = None
        self.context.cancel_timer(self.deadline)
        self.deadline = self.context.set_timer(Rental.fall_due(), after=timedelta(days=self.days))

    @timer
    def fall_due(self) -> None:
        self.status = "overdue"
        self.fees += LATE_FEE
        Customer.at(self.customer).overdue += 1

    @command
    def bring_back(self, depot: str) -> None:
        require(self.status in ("out", "overdue"), f"the rental is {self.status}")
        Machine.at(self.machine).park(depot)
        if self.status == "overdue":
            Customer.at(self.customer).overdue -= 1
        self.context.cancel_timer(self.deadline)
        self.status = "returned"

    @command
    def inspect(self, damage: int) -> None:
        require(self.status == "returned", f"the rental is {self.status}")
        require(0 <= damage <= 10_000_000, "the damage is out of range")
        if damage:
            Machine.at(self.machine).needs_repair = True
        self.fees += min(damage, self.deposit)  # The insurer pays the rest.
        Office.at("main").takings += self.total()
        self.close("settled")

    @query
    def total(self) -> int:
        return self.days * self.day_rate + self.fees

    def awaits_pickup(self) -> bool:
        return self.status in ("authorizing", "reserved")

    def holds_deposit(self) -> bool:
        return self.status in OPEN and self.status != "authorizing"

    def close(self, status: str) -> None:
        machine = Machine.at(self.machine)
        if self.holds_deposit():
            Office.at("main").deposits -= self.deposit
        self.context.cancel_timer(self.deadline)
        machine.rental = None
        self.status = status

    @invariant
    def has_its_machine(self) -> None:
        if self.status in OPEN:
            assert Machine.exists(self.machine)
            assert Machine.at(self.machine).rental == self.key
        if self.awaits_pickup():
            assert not Machine.at(self.machine).needs_repair

    @invariant
    def fees_are_capped(self) -> bool:
        return 0 <= self.fees <= self.deposit + LATE_FEE


@invariant
def the_books_balance() -> None:
    held = sum(rental.deposit for rental in Rental.all() if rental.holds_deposit())
    earned = sum(rental.total() for rental in Rental.all() if rental.status == "settled")
    assert held == sum(office.deposits for office in Office.all())
    assert earned == sum(office.takings for office in Office.all())


app = App(actors=[Office, Depot, Model, Machine, Customer, Rental])
