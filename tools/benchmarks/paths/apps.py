"""Two apps, as sources, since the tools import them from a project's directory.

The bank has flat actors. The carrier has UUID keys, nested records, times, enums and sets.
"""

from collections.abc import Callable
from typing import Any, NamedTuple
from uuid import UUID

APP = "measured:app"
REASON = "that cannot be right"
"""The reason with which both apps reject a command. Rewording it makes a new release."""

BANK = f"""
from datetime import timedelta
from decimal import Decimal
from leftfold import Actor, App, Rejected, command, event, index, query, timer

Key = str

@event
class Opened:
    balance: Decimal

class Item(Actor[Key]):
    owner: str = index("")
    balance: Decimal = Decimal(0)
    reviews: int = 0

    @command
    def open(self, owner: str, amount: Decimal) -> None:
        if amount < 0:
            raise Rejected("{REASON}")
        self.owner, self.balance = owner, amount
        self.context.emit(Opened(amount))
        self.context.set_timer(Item.review(), after=timedelta(days=365))

    @timer
    def review(self) -> None:
        self.reviews += 1

    @query
    def read(self) -> Decimal:
        return self.balance

app = App(actors=[Item], name="measured")
"""
CARRIER = f"""
from dataclasses import dataclass
from datetime import datetime
from enum import Enum
from uuid import UUID
from leftfold import Actor, App, Rejected, command, event, index, query

Key = UUID

class Stage(Enum):
    BOOKED = "booked"
    DELIVERED = "delivered"

@dataclass
class Parcel:
    grams: int
    contents: str

@dataclass
class Scan:
    at: datetime
    stage: Stage

@event
class Booked:
    parcels: list[Parcel]
    at: datetime

class Item(Actor[Key]):
    owner: str = index("")
    parcels: list[Parcel] = []
    labels: set[str] = set()
    scans: dict[str, Scan] = {{}}

    @command
    def open(self, owner: str, parcels: list[Parcel], labels: set[str]) -> int:
        if not parcels:
            raise Rejected("{REASON}")
        self.owner, self.parcels, self.labels = owner, parcels, labels
        self.scans["depot"] = Scan(self.context.now, Stage.BOOKED)
        self.context.emit(Booked(parcels, self.context.now))
        return len(parcels)

    @query
    def read(self) -> list[Parcel]:
        return self.parcels

app = App(actors=[Item], name="measured")
"""


class Subject(NamedTuple):
    """An app, with the key and the arguments of `Item.open` for each number."""

    source: str
    key: Callable[[int], str]
    fields: Callable[[int], dict[str, Any]]
    tables: tuple[str, ...]
    """The tables that the mirror fills."""


def _account(number: int) -> dict[str, Any]:
    return {"owner": f"owner-{number // 2}", "amount": f"{number % 9973}.25"}


def _shipment_id(number: int) -> str:
    return str(UUID(int=(number + 1) << 64))


def _shipment(number: int) -> dict[str, Any]:
    parcels = [{"grams": number % 997 + at, "contents": "books"} for at in range(1 + number % 3)]
    return {"owner": f"owner-{number // 2}", "parcels": parcels, "labels": ["fragile", "insured"]}


SUBJECTS = {
    "bank": Subject(BANK, "account-{}".format, _account, ("item",)),
    "carrier": Subject(CARRIER, _shipment_id, _shipment, ("item", "item_scans")),
}
