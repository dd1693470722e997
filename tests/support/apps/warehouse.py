"""An app for the SQL tests, with a field of every kind and names that collide with SQL's."""

from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from typing import Literal
from uuid import UUID

from attrs import field

from leftfold import App, Command, Context, Rejected, Table, actor, handler, message, state


class Grade(Enum):
    FINE = "fine"


@state
class Bin:
    count: int = 0
    key: str = "record"
    tags: dict[str, int] = field(factory=dict)


@state
class Site:
    city: str = "Oslo"
    docks: dict[int, bool] = field(factory=dict)


@state
class Box:
    inner: "list[Box]" = field(factory=list)


@message(id=1)
class Stocked:
    count: int


@message(id=2)
class Stock(Command[Stocked]):
    item: str
    count: int


@message(id=3)
class Touch(Command[None]):
    pass


@actor(id=1, key=str, emits=(Stocked,))
class Shelf:
    total: int = 0
    site: Site = field(factory=Site)
    bins: Table[str, Bin] = field(factory=Table)

    @handler
    def stock(self, command: Stock, context: Context) -> Stocked:
        if command.count < 0:
            raise Rejected("a negative count")
        self.total += command.count
        self.site.docks[1] = True
        self.bins[command.item] = Bin(command.count, tags={"a": 1})
        context.emit(Stocked(self.total))
        return Stocked(self.total)


@actor(id=2, key=int)
class Order:
    key: str = "field"
    big: int = 2**70 + 1
    huge: int = 10**40 + 1
    price: Decimal = Decimal("0.10")
    ratio: float = float("inf")
    raw: bytes = b"\x00\xff"
    day: date = date(2026, 12, 24)
    wait: timedelta = timedelta(hours=1)
    id: UUID = UUID(int=1)
    grade: Grade = Grade.FINE
    side: Literal["buy", "sell"] = "buy"
    note: str | None = None
    either: int | str = 3
    pair: tuple[int, str] = (1, "a")
    sizes: tuple[int, ...] = (1, 2)
    box: Box = field(factory=lambda: Box([Box()]))

    @handler
    def touch(self, command: Touch, context: Context) -> None:
        print("a handler's output")


app = App(actors=[Shelf, Order])
