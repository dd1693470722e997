"""An app that has a little of everything, and a history of it, from which seeds are made."""

# ruff: noqa: RUF012 (each actor gets a copy of a mutable default)

import warnings
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from uuid import UUID

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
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
from leftfold.testing import CommandFailed

Side = Enum("Side", {"BUY": "buy", "SELL": "sell"})
Level = IntEnum("Level", "A B C D E F G H")
NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)


@dataclass
class Line:
    price: Decimal
    side: Side | None = None


@dataclass
class Note:
    text: str
    tags: list[str] = field(default_factory=list)


@event
class Traded:
    line: Line
    level: Level
    at: datetime
    day: date
    code: UUID
    delay: timedelta


@effect
class Mail(Effect[str]):
    to: str


class Account(Actor[int], indexes=[Index("city", "cents")]):
    email: str | None = index(None, unique=True)
    cents: int = 0
    city: str = ""
    notes: list[Note] = []
    lines: dict[str, Line] = {}
    tags: set[str] = set()
    stock: Table[int, int] = Table()

    @command
    def deposit(self, cents: int, city: str = "Oslo") -> int:
        if cents < 0:
            raise Rejected("negative")
        self.cents += cents
        self.city = city
        self.email = f"{self.key}@"
        self.context.set_timer(Account.tick(cents), after=timedelta(seconds=cents % 9))
        return self.cents

    @command
    def plain(
        self, text: str | None, data: bytes, rows: list[list[int]], ratio: float, flag: bool
    ) -> None:
        self.notes.append(Note(text or "", [data.hex()]))
        self.tags.add(text or "")
        self.stock[len(rows)] = int(flag)

    @command
    def trade(
        self, line: Line, level: Level, at: datetime, day: date, code: UUID, delay: timedelta
    ) -> Line:
        self.lines[level.name] = line
        self.context.emit(Traded(line, level, at, day, code, delay))
        self.context.start(Mail("ann"))
        return line

    @command
    def leave(self) -> None:
        self.context.delete()

    @query
    def balance(self) -> int:
        return self.cents

    @timer
    def tick(self, cents: int) -> None:
        if cents == 8:
            raise Rejected("dropped")
        self.cents += 7 // (cents - 7)  # For 7, this parks the timer.

    @on_result
    def sent(self, mail: Mail, result: str | GaveUp) -> None: ...


class Office(Actor[str]):
    @command
    def pay_all(self, cents: int) -> int:
        self.context.schedule(Office.done(), every=timedelta(days=1))
        self.context.schedule(Office.pay_interest(), every=timedelta(seconds=8))
        return self.context.for_each(Account.deposit(cents), then=Office.done())

    @query
    def richest(self, city: str, limit: int) -> list[int]:
        return [each.key for each in Account.find(city=city, order_by="-cents", limit=limit)]

    @timer
    def pay_interest(self) -> None:
        self.context.for_each(Account.deposit(1))

    @timer
    def done(self) -> None: ...


app = App(actors=[Account, Office])
LINE = Line(Decimal("1.50"), Side.BUY)
TRADE = LINE, Level.C, NOON, NOON.date(), UUID(int=7), timedelta(1, 2, 3)
MESSAGES = [
    (1, Account.deposit(100)),
    (2, Account.deposit(7, "Rome")),
    (3, Account.deposit(8)),
    (1, Account.deposit(-1)),
    (1, Account.plain("text", b"\0\1", [[1, -200], [], [1 << 40]], 0.5, True)),
    (2, Account.trade(*TRADE)),
    (4, Account.leave()),
    (1, Account.balance()),
    ("main", Office.pay_all(3)),
    ("main", Office.richest("Oslo", 5)),
]


def folded() -> Folded:
    """A state with pending, parked and dropped timers, an effect, schedules, and running and
    ended jobs, some of which a schedule has started."""
    fold = Folded(app, strict=False)
    _ask_all(fold)
    for _ in range(3):
        with suppress(CommandFailed), warnings.catch_warnings(action="ignore"):
            fold.advance(seconds=8)
    _ask_all(fold)
    return fold


def _ask_all(fold: Folded) -> None:
    for key, message in MESSAGES:
        with suppress(Rejected):
            fold.ask(key, message)
