"""Street parking: held bays, meters, season tickets, guest hours and a nightly account fee."""

from collections import Counter
from datetime import date, datetime, timedelta
from typing import Literal

from leftfold import Actor, App, Rejected, command, index, invariant, query, timer

HOUR = timedelta(hours=1)
DAY = timedelta(days=1)
HOLD = timedelta(minutes=15)
STAY_MAX = timedelta(hours=3, minutes=30)
GUEST_HOURS_MAX = 8
DEPOSIT_CENTS = 500
HOUR_CENTS = 200
TICKET_DAY_CENTS = 300
ACCOUNT_DAY_CENTS = 5


def require(condition: object, reason: str) -> None:
    if not condition:
        raise Rejected(reason)


def hours_begun(duration: timedelta) -> int:
    return duration // HOUR + 1


class Town(Actor[str]):
    last_day: date | None = None
    open_runs: int = 0

    @command(creates=True)
    def open(self) -> None:
        self.context.schedule(Town.close_day(), "0 0 * * *")

    @timer
    def close_day(self) -> None:
        self.last_day = self.context.due.date() - DAY
        self.open_runs += 1
        self.context.for_each(Driver.bill_day(self.last_day), town=self.key, then=Town.day_closed())

    @timer
    def day_closed(self) -> None:
        if self.context.job.is_complete:
            self.open_runs -= 1

    @query
    def is_billing(self) -> bool:
        return self.open_runs > 0


class Driver(Actor[str]):
    town: str = index("")
    owed_cents: int = 0
    deposit_cents: int = 0
    first_billed: date | None = None
    last_billed: date | None = None
    days_billed: int = 0
    guest_day: date | None = None
    guest_hours: int = 0
    guest_passes: list[tuple[date, int]] = []  # noqa: RUF012
    """The latest ten, for the wardens."""

    @command(creates=True)
    def register(self, town: str) -> None:
        require(Town.exists(town), "there is no such town")
        self.town = town

    @command
    def invite_guest(self, hours: int) -> None:
        today = self.context.now.date()
        if self.guest_day != today:
            self.guest_day = today
            self.guest_hours = 0
        require(0 < hours <= GUEST_HOURS_MAX - self.guest_hours, "not that many hours today")
        self.guest_hours += hours
        self.guest_passes = [*self.guest_passes[-9:], (today, hours)]

    @command(internal=True)
    def bill_day(self, day: date) -> None:
        self.first_billed = self.first_billed or day
        self.last_billed = day
        self.days_billed += 1
        self.owed_cents += ACCOUNT_DAY_CENTS

    @query
    def balance(self) -> int:
        return self.owed_cents

    @invariant
    def each_day_is_billed_once(self) -> None:
        if self.first_billed and self.last_billed:
            assert self.days_billed == (self.last_billed - self.first_billed).days + 1

    @invariant
    def guests_stay_within_the_limit(self) -> None:
        by_day = Counter()
        for day, hours in self.guest_passes:
            by_day[day] += hours
        assert all(hours <= GUEST_HOURS_MAX for hours in by_day.values())


class SeasonTicket(Actor[str]):
    """Its key is its driver's. It is charged a day in advance, until it is cancelled."""

    renewed_at: datetime | None = None
    paid_until: datetime | None = None
    cancelled_at: datetime | None = None
    renewals: int | None = None

    @command
    def subscribe(self) -> None:
        require(Driver.exists(self.key), "there is no such driver")
        require(self.renewals is None, "the ticket is running")
        self.cancelled_at = None
        self.renewed_at = self.paid_until = self.context.now
        self.charge_day()
        self.renewals = self.context.schedule(SeasonTicket.renew(), every=DAY)

    @timer
    def renew(self) -> None:
        self.renewed_at = self.context.due
        self.charge_day()

    @command
    def cancel(self) -> None:
        require(self.renewals is not None, "the ticket is not running")
        while self.paid_until < self.context.now:
            self.charge_day()
        self.context.cancel_timer(self.renewals)
        self.renewals = None
        self.cancelled_at = self.context.now

    def charge_day(self) -> None:
        Driver.at(self.key).owed_cents += TICKET_DAY_CENTS
        self.paid_until += DAY

    @invariant
    def is_paid_in_advance(self) -> None:
        if self.renewed_at:
            assert self.paid_until == self.renewed_at + DAY or self.cancelled_at
        if self.cancelled_at:
            assert self.paid_until >= self.cancelled_at


class Bay(Actor[int]):
    state: Literal["free", "held", "occupied"] = "free"
    driver: str = ""
    held_until: datetime | None = None
    arrived_at: datetime | None = None
    hours_billed: int = 0
    last_stay: timedelta | None = None
    last_stay_hours: int = 0
    deadline: int = 0
    meter: int = 0

    @command
    def hold(self, driver: str) -> None:
        require(Driver.exists(driver), "there is no such driver")
        if self.hold_is_over():
            self.end_hold()
        require(self.state == "free", "the bay is taken")
        self.state = "held"
        self.driver = driver
        self.held_until = self.context.now + HOLD
        Driver.at(driver).deposit_cents += DEPOSIT_CENTS
        self.deadline = self.context.set_timer(Bay.lapse(), at=self.held_until)

    @timer
    def lapse(self) -> None:
        self.end_hold()

    @command
    def arrive(self) -> None:
        require(self.state == "held", "the bay is not held")
        require(not self.hold_is_over(), "the hold is over")
        self.end_hold()
        self.state = "occupied"
        self.arrived_at = self.context.now
        self.hours_billed = 0
        self.bill_hour()
        self.meter = self.context.set_timer(Bay.tick(), after=HOUR)
        self.deadline = self.context.set_timer(Bay.time_up(), after=STAY_MAX)

    @timer
    def tick(self) -> None:
        self.bill_hour()
        self.meter = self.context.set_timer(Bay.tick(), at=self.context.due + HOUR)

    @timer
    def time_up(self) -> None:
        self.end_stay(self.context.due - self.arrived_at)

    @command
    def leave(self) -> None:
        require(self.state == "occupied", "the bay is empty")
        stay = min(self.context.now - self.arrived_at, STAY_MAX)
        while self.hours_billed < hours_begun(stay):
            self.bill_hour()
        self.end_stay(stay)

    def hold_is_over(self) -> bool:
        return self.state == "held" and self.context.now > self.held_until

    def end_hold(self) -> None:
        self.context.cancel_timer(self.deadline)
        Driver.at(self.driver).deposit_cents -= DEPOSIT_CENTS
        self.state = "free"

    def bill_hour(self) -> None:
        Driver.at(self.driver).owed_cents += HOUR_CENTS
        self.hours_billed += 1

    def end_stay(self, stay: timedelta) -> None:
        self.context.cancel_timer(self.meter)
        self.context.cancel_timer(self.deadline)
        self.last_stay = stay
        self.last_stay_hours = self.hours_billed
        self.state = "free"

    @invariant
    def cars_arrive_in_time(self) -> bool:
        return self.state != "occupied" or self.arrived_at <= self.held_until

    @invariant
    def no_stay_is_too_long(self) -> bool:
        return self.last_stay is None or self.last_stay <= STAY_MAX

    @invariant
    def each_hour_is_billed(self) -> bool:
        return self.last_stay is None or self.last_stay_hours == hours_begun(self.last_stay)


@invariant
def deposits_match_the_holds() -> None:
    holds = Counter(bay.driver for bay in Bay.all() if bay.state == "held")
    for driver in Driver.all():
        assert driver.deposit_cents == holds[driver.key] * DEPOSIT_CENTS


app = App(actors=[Town, Driver, SeasonTicket, Bay], wait_for_timers_s=0, strict_releases=True)
