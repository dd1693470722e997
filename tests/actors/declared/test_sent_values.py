"""No member of an enum, and no record, arrives as an unrelated one, whichever way it travels."""

from dataclasses import dataclass
from datetime import timedelta
from enum import Enum, IntEnum, StrEnum, auto

import pytest

from leftfold import Actor, ActorFailed, App, Effect, Folded, command, effect, event, timer
from leftfold.runtime.client.codec import Codec


class Side(Enum):
    BUY = auto()
    SELL = auto()


class Kind(Enum):
    MARKET = auto()
    LIMIT = auto()


Level = IntEnum("Level", "LOW HIGH")
Size = IntEnum("Size", "SMALL LARGE")
Code = StrEnum("Code", {"OPEN": "1"})
Flag = StrEnum("Flag", {"RED": "1"})
SideOfAnApi = Enum("SideOfAnApi", "BUY SELL")


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


@dataclass
class AuditedCharge:
    cents: int
    auditor: str


@event
class Placed:
    side: Side


@effect
class Route(Effect[None]):
    side: Side


class Book(Actor[str]):
    level: Level = Level.LOW

    @command
    def place(self, side: Side, kind: Kind = Kind.MARKET, quantity: int = 1) -> str:
        return f"{side.name} {kind.name}"

    @command
    def describe(
        self,
        level: Level = Level.LOW,
        code: Code = Code.OPEN,
        sides: dict[str, list[Side]] | None = None,
        distinct: frozenset[Side] = frozenset(),
        charge: Charge | None = None,
    ) -> None: ...

    @timer
    def expire(self, side: Side) -> None: ...

    @command
    def side(self) -> Side:
        return Kind.LIMIT

    @command
    def charge(self, is_audited: bool) -> Charge:
        return AuditedCharge(5, "ann") if is_audited else Refund(5)

    @command
    def send(self) -> None:
        self.context.send("b", Book.place(Kind.LIMIT))

    @command
    def ask(self) -> None:
        self.context.ask("b", Book.place(Kind.LIMIT))

    @command
    def emit(self) -> None:
        self.context.emit(Placed(Kind.LIMIT))

    @command
    def start(self) -> None:
        self.context.start(Route(Kind.LIMIT))

    @command
    def set_timer(self) -> None:
        self.context.set_timer(Book.expire(Kind.LIMIT), after=timedelta(days=1))

    @command
    def visit(self) -> None:
        self.context.for_each(Book.place(Kind.LIMIT))

    @command
    def store(self) -> None:
        self.level = Size.LARGE


app = App(actors=[Book])
MISTAKEN = {
    "Kind.LIMIT would become Side.SELL|Side.BUY would become Kind.MARKET": Book.place(
        Kind.LIMIT, Side.BUY
    ),
    "Side.BUY would arrive as the number 1": Book.place(2, quantity=Side.BUY),
    "Size.LARGE would become Level.HIGH": Book.describe(level=Size.LARGE),
    "Flag.RED would become Code.OPEN": Book.describe(code=Flag.RED),
    "Kind.MARKET would become Side.BUY": Book.describe(sides={"a": [Side.BUY, Kind.MARKET]}),
    "Kind.LIMIT would become Side.SELL": Book.describe(distinct=frozenset({Kind.LIMIT})),
    "a Refund would become a Charge": Book.describe(charge=Refund(5)),
}


@pytest.mark.parametrize(("problem", "message"), MISTAKEN.items())
def test_a_client_does_not_send_it(problem, message):
    with pytest.raises(TypeError, match=problem):
        Folded(app).ask("a", message)

    codec = Codec()
    for _ in range(2):  # The second time, C has a route for the class.
        with pytest.raises(TypeError, match=problem):
            codec.request("a", message, False)
        codec.request("a", Book.place(Side.BUY), False)
        codec.request("a", Book.describe(), False)


@pytest.mark.parametrize("side", [Side.SELL, 2, SideOfAnApi.SELL])
def test_a_value_or_a_namesake_still_stands_for_a_member(side):
    assert Folded(app).at(Book, "a").place(side, quantity=Level.HIGH) == "SELL MARKET"


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    "method", ["side", "send", "ask", "emit", "start", "set_timer", "visit", "store"]
)
def test_a_handler_fails_from_version_17(method, strict):
    with pytest.raises(ActorFailed, match=r"(Kind.LIMIT|Size.LARGE) would become (Side|Level)"):
        getattr(Folded(app, strict=strict).at(Book, "a"), method)()

    getattr(Folded(app, rules=16, strict=False).at(Book, "a"), method)()


def test_a_reply_may_be_a_part_of_another_record_but_not_its_lookalike():
    book = Folded(app).at(Book, "a")

    assert book.charge(is_audited=True) == Charge(5)
    with pytest.raises(ActorFailed, match="a Refund would become a Charge"):
        book.charge(is_audited=False)
