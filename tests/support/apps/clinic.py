"""An app with places of every shape, for an operator to correct."""
# ruff: noqa: RUF009, RUF012

from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from typing import Annotated, NamedTuple, TypedDict

from annotated_types import Ge

from leftfold import Actor, App, Rejected, Table, command, index, query, state


class Room(NamedTuple):
    floor: int
    keys: int


class Contact(TypedDict):
    phone: str


@dataclass(frozen=True)
class Address:
    city: str
    room: Room = Room(1, 2)


@state
class Bill:
    cents: Annotated[int, Ge(0)] = 0
    count: int = 1
    total: int = field(init=False, default=0)

    def __attrs_post_init__(self):
        self.total = self.cents * self.count


@dataclass
class Card:
    number: str


@dataclass
class Cash:
    amount: Decimal


class Overdrawn(Rejected):
    missing: int


class Patient(Actor[str]):
    email: str | None = index(None, unique=True)
    cents: Annotated[int, Ge(0)] = 0
    name: str = ""
    born: date | None = None
    photo: bytes = b""
    address: Address = Address("Rome")
    contact: Contact = {"phone": "1"}
    bills: dict[str, Bill] = {}
    notes: list[str] = []
    visits: Table[int, list[date]] = field(default_factory=Table)
    slots: dict[tuple[int, str], int] = {}
    recent: deque[int] = field(default_factory=lambda: deque(maxlen=2))
    doses: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))
    counts: Counter[str] = field(default_factory=Counter)
    tags: set[str] = set()
    payment: Card | Cash | None = None

    @command
    def owe_everything(self) -> None:
        self.payment = Cash(Decimal("Infinity"))

    @command
    def deposit(self, cents: int, note: str | None = None) -> int:
        """Pay money in."""
        self.cents += cents
        self.notes += [] if note is None else [note]
        return self.cents

    @command
    def withdraw(self, cents: int) -> None:
        if cents > self.cents:
            raise Overdrawn("not enough", missing=cents - self.cents)
        self.cents -= cents

    @command(internal=True)
    def waive(self) -> str | None:
        self.bills.clear()
        return self.context.caller

    @command(allow="owner")
    def rename(self, name: str) -> str | None:
        self.name = name
        return self.context.caller

    @query(allow="owner")
    def secret(self) -> str:
        return f"{self.context.caller}: {self.cents}"

    @query
    def lines(self, length: int) -> str:
        return "a\n" * (length // 2)

    @query
    def balance(self) -> int:
        return self.cents


@query
def owner_of(email: str) -> list[str]:
    return [patient.key for patient in Patient.find(email=email)]


app = App(actors=[Patient], name="clinic")
strict = App(actors=[Patient], name="clinic", corrections=False)
