"""`Any`, bare containers and aliases for JSON in messages: a value arrives equal, or is refused."""

import json
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from math import nan
from typing import Annotated, Any, NamedTuple, TypedDict, Union
from uuid import UUID

import msgspec
import operating
import pytest
from pydantic import BaseModel, JsonValue, SecretStr

from leftfold import Actor, App, Was, command, event, query, timer
from leftfold.actors.codec.integers import decoder, encode
from leftfold.testing import CommandFailed, Folded

type Json = dict[str, Json] | list[Json] | str | int | float | bool | None
QuotedJson = Union[dict[str, "QuotedJson"], list["QuotedJson"], str, int, None]  # noqa: UP007


class Side(Enum):
    BUY = 1


@dataclass
class Card:
    number: str


@dataclass
class Note:
    data: Any


class Row(TypedDict):
    data: Any


class Pair(NamedTuple):
    name: str
    data: object


class Login(BaseModel):
    password: SecretStr


@event
class Noted:
    data: Annotated[dict, Was("details")]


class Board(Actor[str]):
    fired: str = ""

    @command
    def echo(self, value: Any) -> Any:
        self.context.emit(Noted({"value": value}))
        self.context.set_timer(Board.fire([value]), after=timedelta(seconds=1))
        return value

    @timer
    def fire(self, values: list) -> None:
        self.fired = repr(values[0])

    @query
    def nested(self, value: Any) -> tuple[Note | Card, Row, Pair, list[Note], int]:
        return Note(value), {"data": value}, Pair("a", value), [Note(value)], 2**70

    @command
    def side(self) -> dict[str, Any]:
        return {"side": Side.BUY}

    @command
    def leak(self, at: int) -> dict[str, Any]:
        self.fired = "changed"
        card = Card("hush")
        leaks = [{"a": card}, {"a": [(card,)]}, {"a": self}, {"a": Pair("hush", 1)}, card, self]
        return [*leaks, Login(password="hush").model_dump(), {"a": Login(password="hush")}][at]

    @command
    def first[T](self, items: list[T]) -> T:
        return items[0]

    @command
    def announce(self) -> None:
        self.context.emit(Noted({"a": Card("hush")}))


app = App(actors=[Board])
ROME = timezone(timedelta(hours=1))
VALUES = [
    *(None, True, 1, 2**80, 1.5, "1", b"1", Decimal("1.10"), UUID(int=1), timedelta(seconds=1.5)),
    *(date(2027, 1, 31), time(1, 2), datetime(2027, 1, 31, 23, tzinfo=UTC)),
    *(datetime(2027, 2, 1, tzinfo=ROME), datetime(2027, 2, 1)),
    *((), {1}, frozenset({(1, "a")}), [("/a", 1), (2**80,)], {(1, 2): {date(2027, 1, 1): [None]}}),
    {"$type": "Card", "__given__": 1, 1: "one"},
]


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_a_value_arrives_as_it_was_sent(value):
    folded = Folded(app)
    board = folded.at(Board, "a")
    assert repr(board.echo(value)) == repr(value)
    assert repr(folded.events[0].message) == repr(Noted({"value": value}))
    expected = Note(value), {"data": value}, Pair("a", value), [Note(value)], 2**70
    assert repr(board.nested(value)) == repr(expected)

    folded.advance(seconds=1)
    assert folded.actor(Board, "a").fired == repr(value)
    folded.check_replay()


@pytest.mark.parametrize("hint", [Json, QuotedJson, JsonValue, object, dict, dict[str, Json]])
def test_each_spelling_of_json_works(hint):
    @event
    class Sent:
        data: hint

    sent = Sent({"a": [1, {"b": None}], "c": Counter("aa")})
    assert decoder(Sent)(encode(sent)) == sent


@dataclass
class Document:
    body: Json


class Shelf(Actor[str]):
    held: Any = None
    document: Document | None = None

    @command
    def keep(self, value: Any) -> None:
        self.held, self.document = [value], Document({"a": [1]})

    @query
    def show(self) -> tuple[Any, Document | None]:
        return self.held, self.document


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_a_value_passes_through_the_state(value):
    folded = Folded(App(actors=[Shelf]))
    folded.at(Shelf, "a").keep(value)
    assert folded.at(Shelf, "a").show() == ([value], Document({"a": [1]}))
    folded.check_replay()


@dataclass
class Page[T]:
    items: list[T]


def test_a_generic_record_holds_any_and_models():
    @event
    class Listed:
        values: Page[Any]
        logins: Page[Login]

    listed = Listed(Page([(1, Decimal(2))]), Page([Login(password="hush")]))
    assert decoder(Listed)(encode(listed)) == listed
    with pytest.raises(TypeError, match="a Card cannot be sent under Any"):
        encode(Listed(Page([Card("hush")]), Page([])))


def test_a_type_variable_is_any():
    assert Folded(app).at(Board, "a").first([(1, Decimal(2))]) == (1, Decimal(2))


def test_a_member_of_an_enum_leaves_as_its_value_and_cannot_enter():
    board = Folded(app).at(Board, "a")
    assert board.side() == {"side": 1}
    with pytest.raises(TypeError, match="a Side would arrive as its value"):
        board.echo(Side.BUY)


@pytest.mark.parametrize("at", range(8))
def test_a_record_an_actor_or_a_secret_fails_its_command(at):
    folded = Folded(app)
    folded.at(Board, "a").echo(1)
    with pytest.raises(CommandFailed, match="cannot be sent under Any") as failure:
        folded.at(Board, "a").leak(at)
    assert "hush" not in str(failure.value)
    assert folded.actor(Board, "a").fired == ""


def test_an_event_cannot_hold_a_record_either():
    folded = Folded(app)
    with pytest.raises(CommandFailed, match="a Card cannot be sent under Any"):
        folded.at(Board, "a").announce()
    assert not folded.events


@pytest.mark.parametrize("number", [nan, Decimal("1E+999")])
def test_an_extreme_number_is_refused(number):
    with pytest.raises(CommandFailed, match="`value` must"):
        Folded(app).at(Board, "a").echo({"a": [(number,)]})


def test_a_cycle_is_refused():
    cycle = []
    cycle.append(cycle)
    with pytest.raises(TypeError, match="at most 100 deep"):
        Folded(app).at(Board, "a").echo(cycle)


class Rack(Actor[str]):
    rates: list = field(default_factory=list)

    @command
    def put(self, data: Any) -> str:
        return repr(data)


def test_a_number_that_an_operator_types_under_any_stays_a_number():
    fold = Folded(App(actors=[Rack]))
    reply = operating.call_text(fold, "Rack", "s", "put", 'data={"a": [2.5]}')
    assert json.loads(reply) == "{'a': [2.5]}"
    operating.correct(fold, "Rack", "s", 'rates=[{"a": 2.5}]')
    assert fold.actor(Rack, "s").rates == [{"a": 2.5}]


@dataclass
class Renamed:
    data: Annotated[Any, Was("extra")] = None


class Wrapped(msgspec.Struct):
    data: Any


STAND_INS = {
    "a former name": lambda: {"extra": Card("4242")},
    "a Struct": lambda: Wrapped(Card("4242")),
    "a frozendict": lambda: frozendict(data=Card("4242")),
    "encoded bytes": lambda: msgspec.Raw(encode({"data": Card("4242")})),
}


class Kiosk(Actor[str]):
    @command
    def as_record(self, name: str) -> Renamed:
        return STAND_INS[name]()

    @command
    def as_dict(self, name: str) -> dict[str, Any]:
        return STAND_INS[name]()


@pytest.mark.parametrize("method", ["as_record", "as_dict"])
@pytest.mark.parametrize("name", STAND_INS)
def test_what_stands_in_for_the_declared_type_carries_no_record_under_any(name, method):
    kiosk = Folded(App(actors=[Kiosk])).at(Kiosk, "k")
    with pytest.raises(CommandFailed, match="cannot be sent under Any"):
        getattr(kiosk, method)(name)
