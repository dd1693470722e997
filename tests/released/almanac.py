"""An app with models, `Any` and local times in its messages, for test_older_readers.py."""

from datetime import datetime
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

from pydantic import BaseModel

from leftfold import Actor, App, command, event, query


class Guest(BaseModel):
    name: str
    seats: int = 1


Details = dict[str, Any]
EVENING = datetime(2030, 1, 31, 20, tzinfo=ZoneInfo("America/New_York"))


@event(web=True, needs_key=True)
class Booked:
    guest: Guest
    at: datetime
    details: Details


class Table(Actor[str], allow="anyone"):
    @command(web=True)
    def book(self, guest: Guest, at: datetime) -> Booked:
        booked = Booked(guest, EVENING, {"courses": [1, 2], "sent": at.isoformat()})
        self.context.emit(booked)
        return booked

    @query(web=True)
    def closing(self) -> datetime:
        return EVENING.replace(tzinfo=None)

    @query(web=True)
    def bill(self, extras: Details) -> Details:
        return extras | {"price": Decimal("1.10"), "by": {"ann": {3}}}


app = App(actors=[Table], name="almanac")
