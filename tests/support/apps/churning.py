"""An app whose commands can be repeated forever without making its state any larger."""

# ruff: noqa: RUF012 (each actor gets a copy of a mutable default)

from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Index,
    Rejected,
    Table,
    command,
    effect,
    event,
    index,
    on_result,
    query,
    timer,
)

LONG = "a key that is too long to be kept inline, "


class Tier(Enum):
    A = "a"
    B = "b"


@dataclass(frozen=True)
class Tag:
    name: str


@dataclass
class Line:
    tier: Tier
    notes: list[str] = field(default_factory=list)


@event
class Said:
    text: str


@effect
class Mail(Effect[str]):
    to: str


class Seat(Actor[tuple[str, int]], indexes=[Index("key"), Index("row", "key")]):
    row: str = ""

    @command
    def take(self) -> None:
        self.row = LONG

    @command
    def leave(self) -> None:
        self.context.delete()


class Account(Actor[str], indexes=[Index("city", "cents")]):
    email: str | None = index(None, unique=True)
    cents: int = index(0, ordered=True)
    city: str = ""
    lines: list[Line] = []
    by_tier: dict[Tier, Line] = {}
    numbers: set[int] = set()
    stock: Table[str, Line] = Table()
    timer_id: int = 0

    @command
    def put(self, ending: str = "") -> None:
        self.cents += 1000
        self.city = LONG
        self.email = self.key
        self.lines = [Line(Tier.A, [LONG])]
        self.by_tier[Tier.B] = Line(Tier.B)
        self.stock[LONG] = Line(Tier.A)
        self.context.emit(Said(LONG))
        self.context.cancel_timer(self.timer_id)
        self.timer_id = self.context.set_timer(Account.tick(""), after=timedelta(days=9))
        if ending == "rejected":
            raise Rejected(LONG)
        if ending == "failed":
            raise KeyError(LONG)

    @command
    def nest(self) -> None:
        with suppress(Rejected):
            Account.at(LONG + "2").put("rejected")
        with suppress(KeyError):
            Account.at(LONG + "new").put("failed")
        Account.at(LONG + "3").put()

    @command
    def ring(self, ending: str) -> None:
        self.context.set_timer(Account.tick(ending), after_ns=0)

    @timer
    def tick(self, ending: str) -> None:
        self.put(ending)

    @command
    def mail(self) -> None:
        self.context.start(Mail(LONG))

    @on_result
    def sent(self, mail: Mail, result: str | GaveUp) -> None: ...
    @command
    def leave(self) -> None:
        self.context.delete(cancel_effects=True)

    @command
    def pop(self, fails: bool) -> None:
        self.numbers |= {1000 + at for at in range(60)}
        self.numbers.pop()
        self.numbers.pop()
        if fails:
            raise Rejected("no")
        self.numbers = set(self.numbers)


class Office(Actor[str]):
    tags: set[Tag] = set()

    @command
    def tag(self) -> None:
        self.tags.add(Tag(LONG * 2))
        self.tags.discard(Tag(LONG * 2))

    @command
    def job(self, ending: str, cancels: bool = False) -> None:
        id = self.context.for_each(Account.put(ending), city=LONG, then=Office.done())
        if cancels:
            self.context.cancel_job(id)

    @timer
    def done(self) -> None:
        assert self.context.job.total >= 0

    @command
    def seats(self) -> None:
        for at in range(5):
            Seat.at((LONG + '"', 10**18 + at)).take()
        assert len(Seat.find(row=LONG, after=(LONG + '"', 10**18), limit=9)) == 4
        self.context.for_each(Seat.leave())

    @query
    def richest(self) -> list[str]:
        assert Account.count(city=LONG)
        return [each.key for each in Account.find(order_by="-cents", limit=3, after=(1 << 70, ""))]

    @query
    def large(self, size: int) -> bytes:
        return bytes(size)


app = App(actors=[Account, Office, Seat])
