"""A right message skips the checks in Python, and one that needs a check never does."""

from collections import Counter, OrderedDict, deque
from dataclasses import dataclass
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from typing import Annotated, NamedTuple, TypedDict

import attrs
import msgspec
import pytest

from leftfold import message
from leftfold.actors.codec.integers import decoder, encode, request_form
from leftfold.actors.declared.definitions import (
    LOCAL_TIME,
    OTHER_ATTRIBUTE,
    OTHER_RECORD,
    OTHER_VALUE,
)
from leftfold.actors.declared.sent_values import encode_request
from leftfold.actors.declared.shapes import message_shape
from leftfold.actors.fields.annotations import prepare_annotations

NOON = datetime(2030, 1, 31, 12, tzinfo=UTC)
LOCAL = NOON.astimezone(timezone(timedelta(hours=-5)))
Side = Enum("Side", "BUY SELL")
Tier = Enum("Tier", "GOLD SILVER")
Color = StrEnum("Color", "RED")
Level = IntEnum("Level", "LOW")


@dataclass(frozen=True)
class Line:
    side: Side
    price: float = 1.0


@dataclass(frozen=True)
class SecretLine(Line):
    secret: str = "s"


@dataclass(frozen=True)
class Lookalike:
    side: Side
    price: float = 1.0


@dataclass
class Counted:
    quantity: int
    runs = 0

    def __post_init__(self):
        Counted.runs += 1


@attrs.define(slots=False)
class Open:
    quantity: int


@dataclass
class Visit:
    at: datetime | None
    next: Visit | None = None


class Row(TypedDict):
    side: Side
    at: datetime


class Pair(NamedTuple):
    line: Line
    quantity: int


def holding(hint, value):
    body = {"__annotations__": {"value": hint, "line": Line}, "__module__": __name__}
    cls = message(type("Held", (), body))
    prepare_annotations(cls)
    return cls(value, Line(Side.BUY))


def deviations(held):
    return message_shape(type(held)).deviations(held)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (list[Line], [Line(Side.BUY, 3)]),
        (list[Line], (Line(Side.BUY),)),
        (tuple[Line, int], [Line(Side.BUY), 1]),
        (frozenset[Side] | None, {Side.SELL}),
        (deque[Line], deque([Line(Side.BUY)])),
        (dict[Side, int], Counter([Side.BUY])),
        (dict[str, Line], OrderedDict(a=Line(Side.BUY))),
        (list[Counted], [Counted(1)]),
        (list[Row], [{"side": Side.BUY, "at": NOON}]),
        (Pair, Pair(Line(Side.BUY), 1)),
        (Line | Visit, Visit(NOON, Visit(None))),
        (Annotated[list[Side], msgspec.Meta(max_length=2)], [Side.BUY]),
        (Annotated[datetime, msgspec.Meta(tz=True)], NOON),
        (time, time(9)),
        (Decimal, 3),
        (str, Color.RED),
        (int, Level.LOW),
    ],
)
def test_a_right_message_has_none(hint, value):
    held = holding(hint, value)
    assert deviations(held) == 0
    assert encode_request(held) == encode(held, request_form)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (list[Line], [Line(Side.BUY), Line(Tier.GOLD)]),
        (list[Line], (Lookalike(Side.BUY),)),
        (list[Line], [SecretLine(Side.BUY)]),
        (tuple[int, Side], [1, Tier.GOLD]),
        (set[Side], {Tier.GOLD}),
        (deque[Side], deque([Tier.GOLD])),
        (dict[Side, int], Counter([Tier.GOLD])),
        (dict[str, Side], OrderedDict(a=Tier.GOLD)),
        (Row, {"at": NOON, "side": Tier.GOLD}),
        (Pair, (Lookalike(Side.BUY), 1)),
        (Side, Level.LOW),
        (int, Tier.GOLD),
        (list[Counted], [{"quantity": 1}]),
    ],
)
def test_a_mistaken_value_is_refused_in_any_place(hint, value):
    held = holding(hint, value)
    assert deviations(held) & OTHER_VALUE
    with pytest.raises(TypeError, match="would"):
        encode_request(held)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (list[Visit], [Visit(NOON), Visit(NOON, Visit(LOCAL))]),
        (dict[datetime, int], {LOCAL: 1}),
        (Row, {"side": Side.BUY, "at": LOCAL}),
        (frozenset[datetime], frozenset([LOCAL])),
    ],
)
def test_a_local_time_is_found_and_arrives(hint, value):
    held = holding(hint, value)
    assert deviations(held) == message_shape(type(held)).deviations_of_checked(held) == LOCAL_TIME
    assert repr(decoder(type(held))(encode_request(held))) == repr(held)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (dict[str, list[Line]], {"a": (SecretLine(Side.BUY),)}),
        (Line, {"side": Side.BUY, "secret": "s"}),
        (Line, msgspec.Raw(encode(SecretLine(Side.BUY)))),
        (Row, {"side": Side.BUY, "at": NOON, "secret": "s"}),
        (tuple[Line, int], (Line(Side.BUY), 1, SecretLine(Side.BUY))),
    ],
)
def test_what_may_have_more_fields_is_left_to_the_filter(hint, value):
    held = holding(hint, value)
    assert message_shape(type(held)).deviations_of_checked(held) & OTHER_RECORD


def test_another_attribute_is_found_and_hides_no_mistake():
    record = Open(1)
    record.secret = "s"
    assert deviations(holding(Open, record)) == OTHER_ATTRIBUTE
    assert deviations(holding(tuple[Open, Side], (record, Tier.GOLD))) & OTHER_VALUE


def test_another_attribute_keeps_its_zone():
    """Its receiver's hook sets it again, and the two have to be equal."""
    record = Open(1)
    record.seen = LOCAL
    held = holding(tuple[Open, datetime], (record, NOON))
    assert encode_request(held) == encode(held, request_form)


def test_a_cycle_ends_the_search():
    visit = Visit(None)
    visit.next = visit
    assert deviations(holding(Visit, visit)) & OTHER_RECORD


def test_a_client_runs_no_hook_again():
    held = holding(list[Counted], [Counted(1)])
    runs = Counted.runs
    encode_request(held)
    assert Counted.runs == runs
