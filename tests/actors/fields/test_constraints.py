"""The constraints of annotated_types and pydantic hold for new values, as they do in pydantic."""

import math
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from functools import partial
from random import Random
from typing import Annotated
from uuid import UUID

import annotated_types as at
import msgspec
import pydantic
import pytest
from annotated_types import Ge, Gt, MaxLen
from pydantic import Field, PositiveInt

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Folded,
    Rejected,
    Table,
    Unbounded,
    command,
    event,
    index,
    query,
)
from leftfold.actors.codec.message_codec import codec_for
from leftfold.actors.errors import DefinitionError
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import AppWarning

NUMBERS = [-500, -1, 0, 1, 2, 3, 10, 11, 1 << 70]
FLOATS = [-0.5, 0.0, 0.3, 0.35, 1.0, math.inf, math.nan]
TEXTS = ["", "a", "A", "12", "12\n", "abcd", "é😀"]
DECIMALS = [*map(Decimal, ["-1", "0.01", "0.001", "1.50", "1.500", "123.4", "1234"])]
CASES = [
    (PositiveInt, NUMBERS),
    (pydantic.NonNegativeInt, NUMBERS),
    (pydantic.conint(gt=1, le=10), NUMBERS),
    (Annotated[int, Field(lt=3, ge=-1, description="small")], NUMBERS),
    (Annotated[int, at.Interval(gt=0, lt=11), at.MultipleOf(2)], NUMBERS),
    (Annotated[PositiveInt, at.Le(2)] | None, [*NUMBERS, None]),
    (Annotated[int | None, Gt(0)], [*NUMBERS, None]),
    (PositiveInt | Annotated[str, at.MinLen(2)], NUMBERS + TEXTS),
    (pydantic.PositiveFloat, FLOATS),
    (pydantic.FiniteFloat, FLOATS),
    (Annotated[float, at.MultipleOf(0.1)], FLOATS[:-2]),
    (at.IsNotNan[float], FLOATS),
    (Annotated[str, at.Len(1, 2)], TEXTS),
    (at.LowerCase[str], TEXTS),
    (pydantic.constr(pattern=r"^\d+$"), TEXTS),
    (Annotated[bytes, MaxLen(1)], [b"", b"a", b"ab"]),
    (Annotated[Decimal, Gt(0), at.MultipleOf(Decimal("0.01"))], DECIMALS),
    (pydantic.condecimal(max_digits=3), DECIMALS),
    (pydantic.condecimal(decimal_places=2), DECIMALS),
    (Annotated[date, Ge(date(2026, 1, 1))], [date(2025, 12, 31), date(2026, 1, 1)]),
    (pydantic.UUID4, [UUID(int=1, version=4), UUID(int=1, version=1)]),
    (pydantic.conlist(PositiveInt, min_length=1, max_length=2), [[], [1], [1, 0], [1, 2, 3]]),
    (dict[Annotated[str, MaxLen(1)], PositiveInt], [{"a": 1}, {"ab": 1}, {"a": 0}]),
    (tuple[int, PositiveInt], [(0, 1), (1, 0)]),
]


def passes(function, value):
    try:
        function(value)
    except pydantic.ValidationError, Rejected:
        return False
    except ActorFailed as error:
        assert "must" in str(error)
        return False
    return True


@pytest.mark.parametrize(("hint", "values"), CASES)
def test_arguments_calls_and_writes_agree_with_pydantic(hint, values):
    class Box(Actor[str]):
        content: list[hint] = field(default_factory=list)

        @command
        def take(self, value: Annotated[hint, Unbounded]) -> None: ...

        @command
        def call(self, number: int) -> None:
            type(self).at("other").take(value=values[number])

        @command
        def write(self, number: int) -> None:
            self.content[:] = [values[number]]

    box = Folded(App(actors=[Box]), strict=False).at(Box, "b")
    expected = [passes(pydantic.TypeAdapter(hint).validate_python, value) for value in values]
    assert len(set(expected)) == 2
    assert [passes(box.take, value) for value in values] == expected
    for method in box.call, box.write:
        assert [passes(method, number) for number in range(len(values))] == expected


@dataclass
class Line:
    quantity: PositiveInt
    parts: "list[Line]" = field(default_factory=list)


@event
class Paid:
    cents: PositiveInt


class Account(Actor[str], emits=[Paid]):
    unset: PositiveInt = 0
    cents: Annotated[int, Ge(0)] = index(0, ordered=True)
    names: Annotated[list[str], MaxLen(1)] = field(default_factory=list)
    stock: Annotated[Table[str, PositiveInt], MaxLen(1)] = field(default_factory=Table)
    lines: list[Line] = field(default_factory=list)

    @command
    def do(self, statement: str) -> None:
        exec(statement, globals(), {"self": self})  # noqa: S102

    @command
    def order(self, lines: list[Line], count: Annotated[int, msgspec.Meta(gt=0)] = 1) -> None: ...

    @query
    def balance(self) -> int:
        return self.cents


@pytest.mark.parametrize(
    ("statement", "problem"),
    [
        ("self.cents -= 1", r"'a'\.cents: it must be at least 0"),
        (
            "self.names.append('a'); self.names.append('b')",
            "names: it must have a length of at most 1",
        ),
        ("self.stock.update(a=1, b=1)", "stock: it must have a length of at most 1"),
        ("self.stock['a'] = 0", r"stock\['a'\]: it must be greater than 0"),
        ("self.lines[0].quantity = 0", r"lines\[0\]\.quantity: it must be greater"),
        ("self.context.emit(Paid(0))", r"Paid\.cents must be greater than 0"),
    ],
)
def test_a_violation_fails_its_command_and_names_the_new_value(statement, problem):
    account = Folded(App(actors=[Account])).at(Account, "a")
    account.do("self.lines.append(Line(1)); self.cents -= 5; self.cents += 5")
    with pytest.raises(ActorFailed, match=problem):
        account.do(statement)


def test_an_argument_is_rejected_with_its_path():
    account = Folded(App(actors=[Account])).at(Account, "a")
    with pytest.raises(Rejected, match=r"lines\[0\]\.parts\[0\]\.quantity must be greater than 0"):
        account.order([Line(1, [Line(0)])])
    with pytest.raises(Rejected, match="count must be greater than 0"):
        account.do("self.order([], 0)")


def test_older_logs_replay_without_constraints_and_their_data_is_reported():
    app = App(actors=[Account])
    fold = Folded(app, rules=6, strict=False)
    fold.at(Account, "a").do("self.unset = 1; self.cents = -5; self.order([Line(0)], 0)")
    with pytest.warns(AppWarning, match=r"W303 Account 'a'\.cents must be at least 0"):
        fold.apply(EntryKind.UPGRADE, BuildRecord("", NEWEST).encode())
    fold.at(Account, "a").do("self.names.append('fine')")
    assert fold.at(Account, "a").balance() == -5
    with pytest.raises(ActorFailed, match="at least 0"):
        fold.at(Account, "a").do("self.cents -= 1")


def test_metadata_that_is_not_enforced_is_refused():
    class Tidy(Actor[str]):
        @command
        def rename(self, name: pydantic.constr(strip_whitespace=True, strict=True)) -> None: ...

    with pytest.raises(DefinitionError, match=r"Tidy\.rename\.name: .*strip_whitespace") as refused:
        App(actors=[Tidy])
    assert __file__ in str(refused.value)


@pydantic.dataclasses.dataclass
class Parcel:
    grams: PositiveInt


@pytest.mark.parametrize(
    ("hint", "default", "problem"),
    [
        (Annotated[int, msgspec.Meta(ge=1)], 0, r"is out of bounds \(Expected `int` >= 1\)"),
        (Annotated[list[int], msgspec.Meta(min_length=1)], [], "is out of bounds .*0 items"),
        (Annotated[int, msgspec.Meta(ge=1)], "1", "is of type str; give it a default of its"),
    ],
)
def test_a_default_out_of_bounds_is_told_from_one_of_another_type(hint, default, problem):
    with pytest.raises(DefinitionError, match=rf"Box\.size: the default {problem}"):

        class Box(Actor[str]):
            size: hint = default

            @command
            def touch(self) -> None: ...

        Folded(App(actors=[Box]))


def test_a_pydantic_dataclass_is_an_argument():
    class Depot(Actor[str]):
        @command
        def send(self, parcel: Parcel, copies: int) -> int:
            return parcel.grams

    depot = Folded(App(actors=[Depot])).at(Depot, "d")
    parcel = Parcel(5)
    assert depot.send(parcel, 1) == 5
    parcel.grams = 0
    with pytest.raises(Rejected, match=r"parcel\.grams must be greater than 0"):
        depot.send(parcel, 1)


@dataclass
class Leg:
    odds: Annotated[Decimal, Gt(1)]


class Slip(Actor[str]):
    @command
    def fill(
        self,
        legs: Annotated[list[Leg], MaxLen(2)],
        stakes: dict[str, PositiveInt],
        note: Annotated[str, MaxLen(3)] | None,
    ) -> None:
        pass

    @command
    def bound(self, count: Annotated[int, Gt(0), msgspec.Meta(le=5)]) -> None:
        pass


def test_c_reads_and_writes_a_message_with_constraints_as_msgspec_does():
    rng, fold = Random(1), Folded(App(actors=[Slip]))
    for _ in range(200):
        legs = [Leg(rng.choice(DECIMALS)) for _ in range(rng.randrange(4))]
        stake, note = rng.choice(NUMBERS[:-1]), rng.choice([None, *TEXTS])
        message = Slip.fill(legs, {"a": stake}, note)
        codec, body = codec_for(type(message)), msgspec.msgpack.encode(message)
        is_valid = len(legs) < 3 and all(leg.odds > 1 for leg in legs) and stake > 0

        assert (codec.encode(message), codec.decode(body)) == (body, message)
        assert passes(partial(fold.ask, "a"), message) == (is_valid and len(note or "") < 4)
    assert codec_for(type(Slip.bound(1))) is None, "only msgspec applies its own bounds"


def test_a_constraint_does_not_change_the_schema():
    def schema(hint):
        class Shelf(Actor[str]):
            content: hint | None = None

        return App(actors=[Shelf]).schema()

    assert schema(Annotated[int | float, Gt(0)]) == schema(int | float)


def test_a_limit_of_msgspec_holds_beside_a_fixed_tuple():
    Spot = tuple[int, int] | Annotated[int, msgspec.Meta(ge=0)]

    class Piece(Actor[str]):
        spots: list[Spot] = field(default_factory=list)

        @command
        def move(self, spot: Spot) -> int:
            self.spots.append(spot)
            return len(self.spots)

    fold = Folded(App(actors=[Piece]))
    piece = fold.at(Piece, "a")

    assert [piece.move((1, 2)), piece.move(3)] == [1, 2]
    with pytest.raises(Rejected, match="spot must be at least 0"):
        piece.move(-3)
    fold.check_replay()
