"""C gives models, `Any` and local datetimes the bytes and the values that Python gives them."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import StrEnum
from random import Random
from typing import Annotated, Any
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest
from pydantic import BaseModel, ConfigDict

from leftfold import Was, event
from leftfold.actors.codec import datetimes, extended_codec, integers
from leftfold.actors.codec.extensions import Given, Typed
from leftfold.actors.codec.records import field_names
from leftfold.actors.protocol.entry_rules import making_utc

FORMS = [datetimes.exactly, datetimes.with_offset, datetimes.as_marked_timestamp, None]
EVENING = datetime(2026, 10, 25, 2, 30, 0, 5)
MOMENTS = [
    EVENING,
    *(EVENING.replace(tzinfo=zone) for zone in (UTC, timezone(timedelta(hours=-5), "EST"))),
    *(EVENING.replace(tzinfo=ZoneInfo("Europe/Oslo"), fold=fold) for fold in (0, 1)),
    EVENING.replace(tzinfo=ZoneInfo("UTC")),
    EVENING.replace(year=1850, tzinfo=ZoneInfo("Europe/Oslo")),
]
LEAVES = [
    *(None, True, 0, -33, 2**63 - 1, 0.1, "", "é" * 40, b"\xff"),
    *(
        Decimal("1.10"),
        Decimal("1234.5"),
        date(2026, 1, 1),
        timedelta(1.5),
        UUID(int=7),
        MOMENTS[1],
    ),
]


class Side(StrEnum):
    BUY = "buy"


class Item(BaseModel):
    model_config = ConfigDict(frozen=True)
    note: str = ""
    sku: str
    price: Annotated[Decimal, Was("cents")] = Decimal(0)
    side: Side | None = None
    data: Any = None


class Pair(BaseModel):
    left: int
    right: float


class SecretItem(Item):
    cost: int = 0


@dataclass
class Visit:
    at: datetime
    items: list[Item]


@event
class Ordered:
    visit: Visit
    pairs: dict[str, Pair]
    data: Any
    bare: dict
    due: Annotated[datetime, msgspec.Meta(tz=True)] | None = None


@event
class Joined(BaseModel):
    item: Item | None = None
    at: datetime


def untyped(random, depth=2):
    if not depth or random.random() < 0.4:
        return random.choice(LEAVES)
    items = [untyped(random, depth - 1) for _ in range(random.choice([0, 2, 17]))]
    keys = [random.choice([number, f"key{number}", f"é{number}"]) for number in range(len(items))]
    return random.choice([items, dict(zip(keys, items, strict=True))])


def item(random):
    optional = {"note": "a", "price": Decimal("2.50"), "side": "buy", "data": untyped(random, 1)}
    return Item(sku="b", **dict(random.sample([*optional.items()], random.randint(0, 4))))


def ordered(**fields):
    usual = {"visit": Visit(MOMENTS[1], []), "pairs": {}, "data": None, "bare": {}}
    return Ordered(**usual | fields)


def messages(seed):
    random = Random(seed)
    for at in MOMENTS:
        yield ordered(
            visit=Visit(at, [item(random) for _ in range(random.choice([1, 3, 300]))]),
            pairs={"a": Pair(left=1, right=0.5)},
            data=untyped(random),
            bare={"a": untyped(random)},
            due=random.choice([None, *MOMENTS[1:]]),
        )
        yield Joined(item=item(random), at=at)


def described(value):
    """It also shows what equality ignores."""
    if isinstance(value, BaseModel):
        hidden = [*value.model_fields_set], value.__pydantic_extra__, value.__pydantic_private__
        return type(value), hidden, described(vars(value))
    if isinstance(value, Ordered | Visit):
        return type(value), [described(getattr(value, name)) for name in field_names(type(value))]
    if isinstance(value, dict):
        return described([*value.items()])
    return [*map(described, value)] if isinstance(value, list | tuple) else repr(value)


@pytest.fixture
def python_decoders(monkeypatch):
    """It also leaves `integers.encode` to Python."""
    monkeypatch.setattr(integers, "encoded_in_c", lambda *_: None)
    monkeypatch.setattr(integers, "decoding_in_c", lambda _, decode: decode)
    return {cls: integers.decoder(cls) for cls in (Ordered, Joined)}


def decoded_in_c(cls, body):
    return extended_codec.decoding_in_c(cls, lambda _: None)(body)


@pytest.mark.parametrize("form", FORMS[:3])
def test_c_writes_and_reads_what_python_does(python_decoders, form):
    for message in messages(FORMS.index(form)):
        cls, body = type(message), integers.encode(message, lambda _: form)
        assert extended_codec.encoded_in_c(message, lambda _: form) == body
        assert described(decoded_in_c(cls, body)) == described(python_decoders[cls](body))


@pytest.mark.parametrize("form", FORMS[:3])
def test_c_converts_a_message_as_decoding_it_would(python_decoders, form):
    in_winter = datetime(2026, 1, 5, tzinfo=ZoneInfo("Europe/London"))
    for at in *MOMENTS, in_winter, EVENING.replace(tzinfo=timezone(timedelta(seconds=-20))):
        message = Joined(at=at)
        decoded = python_decoders[Joined](integers.encode(message, lambda _: form))
        body = integers.encode(decoded, lambda _: form)
        assert extended_codec.encoded_in_c(message, lambda _: form, converts=True) == body


def test_an_app_in_utc_leaves_local_datetimes_to_python():
    for at in MOMENTS:
        message = Joined(at=at)
        body = integers.encode(message)
        with making_utc(True):
            written, read = (
                extended_codec.encoded_in_c(message, lambda _: None),
                decoded_in_c(Joined, body),
            )
        assert (written is not None) == (at.tzinfo is UTC)
        assert read is None or read.at.tzinfo is UTC


def test_c_reads_no_damaged_body_in_another_way(python_decoders):
    random = Random(0)
    small = (each for each in messages(0) if len(integers.encode(each)) < 900)
    for message in small:
        cls = type(message)
        for _ in range(200):
            body = bytearray(integers.encode(message, lambda _: random.choice(FORMS)))
            body[random.randrange(len(body))] = random.randrange(256)
            if (decoded := decoded_in_c(cls, bytes(body))) is not None:
                assert described(decoded) == described(python_decoders[cls](bytes(body)))


def nested(depth):
    return [nested(depth - 1)] if depth else []


@pytest.mark.parametrize(
    "fields",
    [
        *(
            {"data": [value]}
            for value in ((1,), {1}, Side.BUY, 2**70, time(1), MOMENTS[3], object())
        ),
        *({"data": value} for value in (nested(101), {True: 1}, Item(sku="a"), "\ud800")),
        {"visit": Visit(EVENING, [SecretItem(sku="a")])},
        {"visit": Visit(EVENING, [Item.model_construct()])},
        {"visit": Visit(EVENING, [Item.model_construct(sku=1)])},
        {"due": EVENING},
    ],
)
def test_c_declines_what_python_must_check(fields):
    assert extended_codec.encoded_in_c(ordered(**fields), integers.request_form) is None


@pytest.mark.parametrize(
    "data", [float("nan"), Decimal("NaN"), Decimal("1E+999"), Typed(["other", "1"]), Given([])]
)
def test_c_reads_no_value_that_a_request_may_not_hold(data):
    plain = integers.decode_any(integers.encode(ordered()))
    sent = Typed(["Decimal", str(data)]) if isinstance(data, Decimal) else data
    assert decoded_in_c(Ordered, integers.encode(plain | {"data": [1]})) is not None
    assert decoded_in_c(Ordered, integers.encode(plain | {"data": [sent]})) is None


def test_an_interrupt_in_a_zone_is_not_lost():
    class Interrupted(tzinfo):
        def utcoffset(self, _):
            raise KeyboardInterrupt

    message = ordered(due=EVENING.replace(tzinfo=Interrupted()))
    with pytest.raises(KeyboardInterrupt):
        extended_codec.encoded_in_c(message, integers.request_form)
