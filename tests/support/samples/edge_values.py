"""Every supported type with its extreme values, alone and nested in each of the others."""

import dataclasses
import math
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from types import NoneType
from typing import Any, Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs

from leftfold.actors.codec.field_types import BY_NAME

HUGE = 10**4300


class Side(Enum):
    BUY = "buy"
    SELL = "sell"


class Level(Enum):
    LOW = -1
    HIGH = 1


class Right(Flag):
    READ = 1
    WRITE = 2


@attrs.frozen
class Point:
    y: int
    x: bytes


@dataclasses.dataclass(frozen=True)
class Cash:
    cents: int


@attrs.frozen
class Voucher:
    serial: bytes
    issued: date


class Pair(NamedTuple):
    name: bytes
    count: int = 0


class Entry(TypedDict):
    data: bytes
    day: NotRequired[date]


class Sample(NamedTuple):
    """A type, the name of its row in the table of types, and values of it."""

    name: str
    hint: Any
    values: list[Any]
    can_be_key: bool = True
    can_be_member: bool = True


def sample(name: str, hint: Any, values: list[Any], *, can_be_key: bool = True) -> Sample:
    return Sample(name, hint, values, can_be_key, BY_NAME[name].can_be_member)


MOMENTS = [datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)]
LOCAL_TIMES = [
    datetime(1, 1, 2, tzinfo=timezone(timedelta(hours=14))),
    datetime(9999, 12, 30, 0, 0, 0, 999_999, timezone(-timedelta(hours=23, minutes=59))),
]
SAMPLES = [
    sample("None", NoneType, [None]),
    sample("bool", bool, [True, False]),
    sample("int", int, [0, -1, 2**53 + 1, -(2**63) - 1, 2**64, -(2**127), -HUGE // 10]),
    sample("int", int, [HUGE - 1]),
    sample("int", int, [HUGE]),
    sample("float", float, [0.0, -1e22, 5e-324, math.inf, -math.inf, math.nan]),
    sample("str", str, ["", "1", "nan", "0x1", "__proto__", "\0\n\u2028😀"]),
    sample("bytes", bytes, [b"", b"\xff\xfe\0"]),
    sample("date", date, [date.min, date.max]),
    sample("datetime", datetime, MOMENTS),
    sample("datetime", datetime, LOCAL_TIMES),
    sample("datetime", datetime, [datetime.min, datetime.max]),
    sample("ZoneInfo", ZoneInfo, [ZoneInfo("UTC"), ZoneInfo("America/Argentina/La_Rioja")]),
    sample("time", time, [time.min, time.max]),
    sample("timedelta", timedelta, [timedelta.min, timedelta.max, -timedelta.resolution]),
    sample("UUID", UUID, [UUID(int=0), UUID(int=2**128 - 1)]),
    sample("Decimal", Decimal, [*map(Decimal, ("1.50", "1E+400", "-1E-400", "NaN", "-Infinity"))]),
    sample("enum", Side, [*Side]),
    sample("enum", Level, [*Level]),
    sample("enum", Right, [Right(0), Right.WRITE, Right.READ | Right.WRITE]),
    sample("literal", Literal["a", 2], ["a", 2]),
    sample("list", list[int], [[], [1, 2]], can_be_key=False),
    sample("sequence", tuple[bytes, ...], [(), (b"\xff", b"")]),
    sample("tuple", tuple[int, date], [(1, date.min), (2**70, date.max)]),
    sample("set", set[str], [set(), {"b", "a"}], can_be_key=False),
    sample("frozenset", frozenset[int], [frozenset({64, 8, -3})], can_be_key=False),
    sample("dict", dict[tuple[int, int], str], [{}, {(1, 2): "X"}], can_be_key=False),
    sample("deque", deque[bytes], [deque(), deque([b"\xff", b""])], can_be_key=False),
    sample(
        "defaultdict",
        defaultdict[tuple[int], float],
        [defaultdict(float, {(1,): 0.5})],
        can_be_key=False,
    ),
    sample("Counter", Counter[int], [Counter(), Counter({2**70: 1, 1: 2**70})], can_be_key=False),
    sample("NamedTuple", Pair, [Pair(b"\xff"), Pair(b"", 2**70)]),
    sample(
        "TypedDict", Entry, [{"data": b"\xff"}, {"data": b"", "day": date.max}], can_be_key=False
    ),
    sample("class", Point, [Point(1, b"\xff"), Point(-1, b"")]),
    sample("class", Cash, [Cash(1)], can_be_key=False),
    sample("union", int | str | None, [1, "1", None]),
    sample("union", int | str, ["1", 1]),
    sample("union", Cash | Voucher, [Cash(2**70), Voucher(b"\xff", date.min)], can_be_key=False),
]


def nestings(inner: Sample) -> Iterator[tuple[Any, Any]]:
    """A type and a value for the sample alone, and for each place where it can be nested."""
    hint, values = inner.hint, inner.values
    holder = dataclasses.make_dataclass("Holder", [("held", hint)])
    yield from ((hint, value) for value in values)
    yield list[hint], values
    yield tuple[hint, ...], tuple(values)
    yield tuple[str, hint], ("a", values[-1])
    yield dict[str, hint] | None, {str(at): value for at, value in enumerate(values)}
    yield dict[tuple[int], hint], {(at,): value for at, value in enumerate(values)}
    yield list[holder], [*map(holder, values)]
    yield list[holder | Cash], [Cash(1), *map(holder, values)]
    if inner.can_be_key:
        yield dict[hint, int], dict.fromkeys(values, 1)
        yield dict[tuple[hint, int], int], {(value, 0): 1 for value in values}
    if inner.can_be_member:
        yield set[hint], set(values)
        yield frozenset[tuple[hint, int]], frozenset((value, 0) for value in values)
