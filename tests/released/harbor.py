"""An app that uses what release 2b45309 added: collections, tuple keys, a mixin, a compound index,
typed errors and a FIX session.

The stored builds have this code, apart from `ignores` and `scratch`, which the upgrades to 0.11.0 and
0.13.0 need.
"""

from collections import Counter, defaultdict, deque
from datetime import time, timedelta
from decimal import Decimal
from typing import NamedTuple, TypedDict

from leftfold import Actor, App, Index, Rejected, command, fix, query, timer


class Call(NamedTuple):
    ship: str
    tons: Decimal


class Shift(TypedDict):
    crew: int
    begins: time


class TooHeavy(Rejected):
    excess: Decimal


class Counts:
    visits: Counter[str] = Counter()


class Berth(Counts, Actor[tuple[str, int]], indexes=[Index("port", "tons")]):
    port: str = ""
    tons: Decimal = Decimal(0)
    recent: deque[Call] = deque(maxlen=2)
    receipts: defaultdict[str, list[str]] = defaultdict(list)
    shift: Shift | None = None

    @command
    def unload(self, ship: str, tons: Decimal) -> str:
        if tons > 1000:
            raise TooHeavy(excess=tons - 1000)
        self.port, self.tons = self.key[0], self.tons + tons
        self.visits[ship] += 1
        self.recent.append(Call(ship, tons))
        self.receipts[ship].append(str(self.context.uuid()))
        self.shift = {"crew": self.context.rng.randrange(2, 9), "begins": time(5, 30)}
        self.context.set_timer(Berth.clear(), after=timedelta(days=36500))
        return self.receipts[ship][-1]

    @timer
    def clear(self) -> None:
        self.tons = Decimal(0)


@query
def busiest(port: str) -> list[str]:
    return [
        f"{b.key} {b.tons} {[*b.recent]} {dict(b.visits)} {dict(b.receipts)} {b.shift}"
        for b in Berth.find(port=port, order_by="-tons")
    ]


@fix.message("D", ignores=None)
class Booking:
    id: str = fix.tag(11)
    tons: Decimal = fix.tag(38)


@fix.message("8")
class Booked:
    id: str = fix.tag(11)
    receipt: str = fix.tag(17)


class Line(fix.Session):
    @fix.on(Booking)
    def book(self, booking: Booking) -> None:
        receipt = Berth.at(("Turku", 1)).unload(self.key, booking.tons)
        self.send(Booked(id=booking.id, receipt=receipt))


app = App(actors=[Berth, Line], scratch=[])
