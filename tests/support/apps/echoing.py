"""An app that echoes what it is sent, with a field of every type."""

import enum
from datetime import date, timedelta
from decimal import Decimal
from typing import Literal
from uuid import UUID

import attrs

from leftfold.actors import App, Command, Context, actor, event, handler, message, query


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


@attrs.define
class Point:
    x: int
    label: str = ""


@message(id=1)
class Said:
    number: int
    ratio: float
    yes: bool
    text: str
    raw: bytes
    day: date
    pause: timedelta
    id: UUID
    price: Decimal
    by_number: dict[int, list[Point]]
    by_name: dict[str, int]
    pair: tuple[int, str]
    maybe: int | None
    side: Literal["buy", "sell"]
    colour: Colour
    either: int | str


@message(id=2)
class Say(Command[Said]):
    number: int
    ratio: float
    yes: bool
    text: str
    raw: bytes
    day: date
    pause: timedelta
    id: UUID
    price: Decimal
    by_number: dict[int, list[Point]]
    by_name: dict[str, int]
    pair: tuple[int, str]
    maybe: int | None
    side: Literal["buy", "sell"]
    colour: Colour
    either: int | str


@message(id=3)
class Count(Command[None]):
    click: int


@event(id=4, needs_key=False)
class Counted:
    click: int


@message(id=5)
class Clicks:
    clicks: list[int]


@message(id=6)
class ClicksOf(Command[Clicks]):
    pass


@message(id=7)
class Forget(Command[None]):
    """Not for browsers."""


@actor(id=1, key=int, emits=(Counted,), allow="anyone")
class Echo:
    clicks: list[int] = attrs.field(factory=list)

    @handler
    def say(self, command: Say, context: Context) -> Said:
        return Said(**{field.name: getattr(command, field.name) for field in attrs.fields(Say)})

    @handler
    def count(self, command: Count, context: Context) -> None:
        self.clicks.append(command.click)
        context.emit(Counted(command.click))

    @handler
    def forget(self, command: Forget, context: Context) -> None:
        self.clicks.clear()

    @query
    def clicks_of(self, query: ClicksOf) -> Clicks:
        return Clicks(self.clicks)


app = App(actors=[Echo], name="echoing", web=[Say, Count, Counted, ClicksOf])
