"""An app with names and numbers that SQL has no direct place for."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated

from leftfold import Actor, App, Unbounded, command


@dataclass(frozen=True)
class Top:
    b: int = 3
    B: int = 4


class Quote(Actor[str]):
    t: int = 1
    T: int = 2
    T_1: int = 5
    Key: str = "field"
    top: Top = Top()
    tops: tuple[Top, ...] = (Top(),)
    order: int = 6
    true: int = 7
    नाम: int = 8


class QUOTE(Actor[str]):
    n: int = 9


class Events(Actor[str]):
    n: int = 10


class Fund(Actor[str]):
    balance: Decimal = Decimal(0)
    odd: Decimal = Decimal(0)
    units: int = 0
    mixed: int | float = 0
    either: int | str = 0
    ratio: float = 0.0

    @command
    def put(
        self,
        balance: Decimal,
        odd: Annotated[Decimal, Unbounded],
        units: int,
        mixed: float,
        ratio: Annotated[float, Unbounded],
    ) -> None:
        self.balance, self.odd, self.units, self.mixed, self.ratio = (
            balance,
            odd,
            units,
            mixed,
            ratio,
        )


@command
def create() -> None:
    Quote.at("k").t = 1
    QUOTE.at("k").n = 9
    Events.at("k").n = 10


app = App(actors=[Quote, QUOTE, Events, Fund])
