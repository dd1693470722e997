"""What C reads and writes of decimals, enums, dates, UUIDs, records and containers is as in msgspec."""

import decimal
import gc
import random
import sys
from collections import Counter, OrderedDict
from dataclasses import dataclass, field, fields, is_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag, IntEnum, StrEnum
from itertools import product
from typing import Annotated, Any, ClassVar, Literal, NamedTuple
from uuid import UUID

import attrs
import msgspec
import pytest

from leftfold import Was, message
from leftfold.actors.codec.integers import decoder, encode
from leftfold.actors.codec.message_codec import codec_for


class Color(Enum):
    RED = "red"
    CRIMSON = "red"  # noqa: PIE796 (an alias)
    LONG = "é" * 40


class Level(IntEnum):
    LOW = -200
    ONE = 1


class Suit(StrEnum):
    HEARTS = "1"


Digit = Enum("Digit", {f"D{number}": str(number) for number in range(10)})


class Labeled(str, Enum):  # noqa: UP042 (its text is not its value)
    def __new__(cls, text):
        member = str.__new__(cls, text.upper())
        member._value_ = text
        return member

    A = "a"


class Rights(Flag):
    READ = 1
    WRITE = 2


class Money(Decimal):
    pass


@dataclass
class Line:
    price: Decimal
    color: Color | None = None
    count: int = 1
    unit: ClassVar[str] = "piece"


@dataclass
class Special(Line):
    note: str = ""


@dataclass(frozen=True, slots=True)
class Stamp:
    when: datetime
    by: str


@attrs.frozen
class Parcel:
    weight: float
    line: Line
    arrived: Stamp | None


@attrs.define
class Renamed:
    """Its names sort in another order than its former ones."""

    amount: Annotated[Decimal, Was("price", "total")]
    since: Annotated[datetime, Was("at")]
    lines: list[Line]


class Pair(NamedTuple):
    left: int
    right: int


def holder(hint):
    return message(id=1)(type("Holder", (), {"__annotations__": {"value": hint, "after": int}}))


NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)
LINE = Line(Decimal("1.50"), Color.RED)
NUMERALS = ["0", "-0", "-0.00", "19.95", "1E+9", "1E-9", "9" * 40]
MOMENTS = [NOON, NOON.replace(microsecond=1), NOON.replace(year=1), NOON.replace(year=9999)]
USUAL = {
    Decimal: [Decimal(text) for text in NUMERALS],
    Decimal | None: [None, Decimal(1)],
    Color: list(Color),
    Level: list(Level),
    Suit: list(Suit),
    Digit: list(Digit),
    datetime: MOMENTS,
    datetime | None: [None, NOON],
    date: [date.min, date.max],
    timedelta: [timedelta(0), timedelta(days=-3, microseconds=1)],
    UUID: [UUID(int=0), UUID(int=2**128 - 1)],
    Line: [LINE, Line(Decimal(0))],
    Special: [Special(Decimal(2), None, 3, "é")],
    Stamp: [Stamp(NOON, "ann")],
    Parcel: [Parcel(0.5, LINE, Stamp(NOON, "")), Parcel(-0.0, LINE, None)],
    Literal["red", "1"]: ["red", "1"],
    Literal[1, -200] | None: [1, -200, None],
    list[int]: [[], [*range(20)]],
    list[Decimal | None]: [[None, Decimal(1)]],
    list[list[Color]]: [[[], list(Color)]],
    list[Line]: [[LINE, LINE]],
    Annotated[str, Was("text")]: ["value", "text"],
    list[Renamed]: [[Renamed(Decimal(1), moment, [LINE])] for moment in MOMENTS],
    dict[str, int]: [{}, {"b": 1, "a": -1}, {str(number): number for number in range(20)}],
    dict[int, list[Line]] | None: [None, {-1: [LINE], 0: []}],
    dict[Color, dict[bytes, float | None]]: [{Color.LONG: {b"": 0.5, b"1": None}, Color.RED: {}}],
    dict[Literal["red", "1"], Decimal]: [{"1": Decimal(1), "red": Decimal(0)}],
    dict[UUID, date]: [{UUID(int=0): date.min}],
    dict[date, tuple[int, str]]: [{date.max: (1, "a")}],
    Annotated[dict[str, Renamed], Was("text")]: [{"price": Renamed(Decimal(1), NOON, [LINE])}],
    Annotated[dict[Color, int], Was("text")]: [{Color.RED: 1}],
    tuple[int, int]: [(1, 2)],
    tuple[Renamed, list[int], None] | None: [None, (Renamed(Decimal(1), NOON, []), [1], None)],
    tuple[Level, ...]: [(), (Level.LOW,) * 20],
    list[list[int]] | None: [None, [], [[1], []]],
    list[list[Color] | None]: [[None, [Color.RED]]],
}
HOLDERS = {hint: holder(hint) for hint in USUAL}
INCOMPLETE, EXTENDED = Line(Decimal(1)), Line(Decimal(1))
del INCOMPLETE.price
vars(EXTENDED)["other"] = 1
ANY: list[Any] = [
    *(value for values in USUAL.values() for value in values),
    *map(Decimal, ["NaN", "-sNaN7", "Infinity", "9" * 600]),
    *(Money(1), Rights.READ | Rights.WRITE, INCOMPLETE, EXTENDED, {"price": "1"}, [], object()),
    *(NOON.replace(tzinfo=None), NOON.astimezone(timezone(timedelta(hours=1)))),
    *(datetime.max.replace(tzinfo=UTC), datetime.min.replace(tzinfo=UTC)),
    *(Line(Decimal(1), None, 1 << 70), Line(LINE), Line(msgspec.UNSET), Stamp(NOON, "\ud800")),
    *((1, 2), [True], [1 << 70], [Special(Decimal(1))], [INCOMPLETE], [LINE] * 50),
    [Renamed(1, datetime.max.replace(tzinfo=UTC), None)],
    *({Color.RED: 1, "red": 2}, {1: 1}, {True: []}, {None: 1}, {"a": None}, {"a": 1 << 70}),
    *(
        {"\ud800": 1},
        {(1, 2): 1},
        {Suit.HEARTS: 1},
        {"1": 1},
        {date.min: [1, "a"]},
        {NOON: (1, "")},
    ),
    *(Counter("aab"), OrderedDict(a=1), (1,), (1, 2, 3), (1, "2"), (True, 1), {1, 2}, Pair(1, 2)),
    *(
        True,
        1,
        1.0,
        b"red",
        "red",
        "1",
        "",
        "-",
        "1e3",
        "1E+999999999999999999",
        " 1",
        "1_0",
        "1E+" + "9" * 30,
        "\ud800",
    ),
]


def exactly(value):
    """Tells apart whatever a handler can."""
    if is_dataclass(value) or attrs.has(type(value)):
        declared = fields(value) if is_dataclass(value) else attrs.fields(type(value))
        parts = [exactly(getattr(value, each.name)) for each in declared]
        return type(value), parts, list(getattr(value, "__dict__", ()))
    if type(value) in (list, tuple):
        return type(value), [*map(exactly, value)]
    if type(value) is dict:
        return dict, [*map(exactly, value.items())]
    return type(value), repr(value)


def is_read_like_msgspec(cls, decode, body):
    """False if it is left to msgspec."""
    decoded = codec_for(cls).decode(body)
    assert decoded is None or exactly(decoded) == exactly(decode(body)), body
    return decoded is not None


@pytest.mark.parametrize("hint", USUAL, ids=str)
def test_usual_values_need_no_python(hint):
    cls = HOLDERS[hint]
    for value in USUAL[hint]:
        body = encode(cls(value, 7))
        assert codec_for(cls).encode(cls(value, 7)) == body
        assert is_read_like_msgspec(cls, decoder(cls), body)


def test_a_member_whose_text_is_not_its_value_is_written_as_by_msgspec():
    cls = holder(Labeled)
    codec = codec_for(cls)  # It depends on the version of msgspec.
    assert codec is None or codec.encode(cls(Labeled.A, 7)) == encode(cls(Labeled.A, 7))


@pytest.mark.parametrize("hint", USUAL, ids=str)
@pytest.mark.parametrize("traps", [[], [decimal.InvalidOperation]])
def test_any_value_in_any_field_ends_as_with_msgspec_or_is_left_to_it(hint, traps):
    cls = HOLDERS[hint]
    decode = decoder(cls)
    with decimal.localcontext(prec=3, capitals=bool(traps), traps=traps):
        for value in ANY:
            written = codec_for(cls).encode(cls(value, 7))
            try:
                body = encode(cls(value, 7))
            except TypeError, ValueError:
                assert written is None, value
                continue
            assert written in (None, body), value
            assert written is None or decode(written), value
            is_read_like_msgspec(cls, decode, body)


@pytest.mark.parametrize("hint", USUAL, ids=str)
def test_damaged_bodies_are_read_as_by_msgspec_or_left_to_it(hint):
    cls, rng = HOLDERS[hint], random.Random(1)
    decode = decoder(cls)
    for value in USUAL[hint]:
        body = encode(cls(value, 7))
        assert all(codec_for(cls).decode(body[:end]) is None for end in range(len(body)))
        for _ in range(1_000):
            damaged = bytearray(body)
            damaged[rng.randrange(len(body))] = rng.randrange(256)
            is_read_like_msgspec(cls, decode, bytes(damaged))


def test_a_decimal_is_written_as_by_str_whatever_text_it_was_read_from():
    cls = HOLDERS[Decimal]
    codec = codec_for(cls)
    wholes = ["", "0", "00", "01", "1", "10", "9" * 22]
    fractions = ["", ".", *(f".{'0' * zeros}{last}" for zeros in range(9) for last in "01")]
    for parts in product(["", "-", "+"], wholes, fractions, ["", "E+3", "E-9"]):
        if decoded := codec.decode(encode(cls("".join(parts), 0))):
            for capitals in (1, 0):
                with decimal.localcontext(capitals=capitals):
                    assert codec.encode(decoded) == encode(cls(str(decoded.value), 0)), parts
        else:
            assert not parts[1] and len(parts[2]) < 2


@pytest.mark.parametrize(
    ("hint", "around"),
    [
        (Parcel, lambda parcel: parcel),
        (dict[Color, tuple[Parcel, ...]], lambda parcel: {Color.LONG: (parcel, parcel)}),
        (tuple[int, list[Parcel] | None], lambda parcel: (1, [parcel])),
    ],
)
def test_no_reference_is_kept_or_lost(hint, around):
    cls = holder(hint)
    price = Decimal("5E+1")  # The codec keeps a few decimals, but none with an exponent.
    codec, line = codec_for(cls), Line(price, Color.LONG)
    good, bad = (cls(around(Parcel(1.0, line, Stamp(NOON, by))), 7) for by in ("ann", "\ud800"))
    body, watched = encode(good), (line, vars(line), line.price, Color.LONG, NOON, UTC, Line, Stamp)

    def use():
        assert codec.encode(good) and not codec.encode(bad)
        assert sum(codec.decode(body[:end]) is not None for end in range(len(body) + 1)) == 1

    use()
    gc.collect()
    before = [*map(sys.getrefcount, watched)]
    use()
    assert [*map(sys.getrefcount, watched)] == before


@dataclass
class Hooked:
    count: int

    def __post_init__(self):
        self.count = abs(self.count)


@attrs.define
class Validated:
    count: int = attrs.field(validator=attrs.validators.ge(0))


@dataclass
class Chain:
    rest: Chain | None


@dataclass
class Hidden:
    _count: int = field(default=0)


class Hashed(Enum):
    ONE = 1

    def __hash__(self):
        return 1


@pytest.mark.parametrize(
    "hint",
    [
        *(dict[str, Hooked], dict[Decimal, int], dict[float, int], dict[Hashed, int], set[int]),
        *(Counter[str], Pair, tuple[int, Hooked], tuple[Hooked, ...]),
        *(Hooked, Validated, Chain, Hidden, Rights, list[Hooked], Line | Stamp, Decimal | int),
        *(Annotated[int, msgspec.Meta(ge=0)] | None, Literal[1, "1"], list[Line | Stamp]),
    ],
    ids=str,
)
def test_types_that_need_more_than_their_fields_are_left_to_msgspec(hint):
    assert codec_for(holder(hint)) is None
