"""Plans, conditions in C and plain sorting give what the general code gives: the same actors in the
same order, and the same errors, also for wrong values and for actors that a handler is changing."""

from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from random import Random
from unittest import mock
from uuid import UUID

import pytest
from campaign_length import rounds
from harnesses.general_paths import general_paths

from leftfold import Actor, App, Folded, Index, command, index
from leftfold.actors.errors import LimitExceeded
from leftfold.actors.indexes.index_paths import RANGES_MAX
from leftfold.actors.indexes.indexes import kept
from leftfold.actors.indexes.lookups import Lookup
from leftfold.actors.protocol.rules import NEWEST, Rules

pytestmark = pytest.mark.filterwarnings("ignore:W208")

START = datetime(2030, 1, 1, tzinfo=UTC)
ROWS, NAN = 400, float("nan")
Color = Enum("Color", {"RED": "red", "BLUE": "blue", "GREY": "grey"})
Other = Enum("Other", {"RED": "red", "NOTHING": None})
Size = IntEnum("Size", "SMALL LARGE")
STORED = {
    "owner": [None, *range(20)],
    "shelf": [*"ab", "a\0"],
    "color": [*Color],
    "due": [None, *(START + timedelta(days) for days in range(6))],
    "price": [Decimal(text) for text in ("-1", "0", "1.50", "1.5", "20")],
    "weight": [-1.5, 0.0, 2.0],
    "day": [date(2030, 1, day) for day in (1, 2, 3)],
    "size": [*Size],
    "note": [None, "", "x"],
    "ratio": [0.5, 2.0, NAN],
    "seen": [START, START + timedelta(1)],
    "is_new": [True, False],
    "tags": [[], ["a"]],
}
WRONG = [None, True, 1, 1.0, 0.5, NAN, "1", "red", Decimal(2), Decimal("NaN"), *Other, Size.SMALL]
WRONG += [START.replace(tzinfo=None), START.date(), ["a"], 1 << 70]
INDEXES = [Index("shelf", "due"), Index("color", "shelf", "price"), Index("key")]


class Item(Actor[int], indexes=INDEXES):
    owner: int | None = index(None)
    shelf: str = ""
    color: Color = index(Color.RED)
    due: datetime | None = index(None, ordered=True)
    price: Decimal = Decimal(0)
    weight: float = index(0.0, ordered=True)
    day: date = index(date(2030, 1, 1), ordered=True)
    size: Size = Size.SMALL
    note: str | None = None
    ratio: float = 0.0
    seen: datetime = START
    is_new: bool = False
    tags: list[str] = []  # noqa: RUF012

    @command
    def draw(self, seed: int) -> None:
        rng = Random(seed)
        for name, values in STORED.items():
            value = rng.choice(values)
            setattr(self, name, [*value] if name == "tags" else value)


def draw_value(rng, name):
    return rng.choice(WRONG if rng.random() < 0.08 else STORED[name])


def draw_lookup(rng):
    arguments = {}
    for name in rng.choices([*STORED][: rng.choice((5, 7, 13))], k=rng.randint(0, 3)):
        suffix = rng.choice(["", "", "", "__in", "__gt", "__gte", "__lt", "__lte"])
        several = [draw_value(rng, name) for _ in range(rng.randint(0, 3))]
        arguments[name + suffix] = several if suffix == "__in" else draw_value(rng, name)
    if rng.random() < 0.25:
        return "count", arguments
    fields = rng.sample([*STORED][: rng.choice((5, 13))], rng.choice((0, 1, 1, 2)))
    order = [rng.choice(("", "-")) + name for name in (*fields, *["key"][: rng.randint(0, 1)])]
    arguments |= {"order_by": order or None, "limit": rng.choice((None, 0, 1, 5, 300))}
    if rng.random() < 0.3:
        values = [draw_value(rng, name) for name in fields]
        arguments["after"] = (*values, rng.randrange(ROWS)) if fields else rng.randrange(ROWS)
    return "find", arguments


def results(seed, scan_max):
    def look(method, arguments, changes):
        for key, name, value in changes:
            setattr(Item.at(key), name, value)
        try:
            with mock.patch.object(fold.machine.context, "_scan_max", scan_max):
                found = getattr(Item, method)(**arguments)
        except Exception as error:  # noqa: BLE001 - It is the result.
            return repr(error)
        return found if method == "count" else [item.key for item in found]

    rng, fold = Random(seed), Folded(App(actors=[Item]), strict=False)
    for key in range(ROWS):
        fold.ask(key, Item.draw(rng.randrange(1 << 30)))
    for _ in range(500):
        names = rng.choices([*STORED], k=rng.choice((0, 0, 2)))
        changes = [(rng.randrange(ROWS), name, rng.choice(STORED[name] + WRONG)) for name in names]
        asked = draw_lookup(rng)
        yield asked, fold.machine.read(lambda: look(*asked, changes))  # noqa: B023


@pytest.mark.campaign
@pytest.mark.parametrize("scan_max", [100_000, 150])
@pytest.mark.parametrize("seed", range(rounds(20)))
def test_random_lookups_equal_those_of_the_general_code(seed, scan_max):
    with mock.patch.object(
        Lookup, "_planned", autospec=True, side_effect=Lookup._planned
    ) as single:
        fast = [*results(seed, scan_max)]
    with general_paths():
        general = [*results(seed, scan_max)]

    assert [pair for pair in zip(fast, general, strict=True) if pair[0][1] != pair[1][1]] == []
    assert single.call_count < len(fast) / 3, "most lookups have a plan"
    assert sum(isinstance(found, list) and len(found) > 1 for _, found in fast) > 50
    assert any("would scan more" in str(found) for _, found in fast) == (scan_max < ROWS)


class Seat(Actor[int], indexes=[Index("hall", "row", "is_sold")]):
    hall: int = 0
    row: int = 0
    is_sold: bool = False

    @command
    def add(self) -> None:
        pass


def test_a_long_list_of_values_reaches_the_limit_as_it_does_without_a_plan():
    """Beyond RANGES_MAX, the later fields do not narrow a path. Older logs have those failures."""
    fold = Folded(App(actors=[Seat]))
    for key in range(3):
        fold.ask(key, Seat.add())

    def sold_in(halls_count):
        with mock.patch.object(fold.machine.context, "_scan_max", 2):
            return Seat.count(hall__in=[*range(halls_count)], row=0, is_sold=True)

    assert fold.machine.read(lambda: sold_in(RANGES_MAX)) == 0
    with pytest.raises(LimitExceeded):
        fold.machine.read(lambda: sold_in(RANGES_MAX + 1))


class Stamp(
    Actor[str], indexes=[Index("moment", "day", "hour", "span", "id", "price", "weight", "raw")]
):
    moment: datetime = START
    day: date = date.min
    hour: time = time()
    span: timedelta = timedelta()
    id: UUID = UUID(int=0)
    price: Decimal = Decimal(0)
    weight: float = 0.0
    raw: bytes = b""


@pytest.mark.parametrize(
    "values",
    [
        (START, date.min, time(), timedelta(0), UUID(int=0), Decimal(0), 0.0, b""),
        (
            datetime.min.replace(tzinfo=UTC),
            date.max,
            time.max,
            timedelta(-1),
            UUID(int=2**128 - 1),
            Decimal("-1.50"),
            -1e300,
            b"\x00\xff",
        ),
    ],
)
def test_an_index_encodes_every_type_as_python_does(values):
    fold = Folded(App(actors=[Stamp]))
    lookup = fold.machine.context._lookup(Stamp)
    for name, declared in kept(lookup.actor, Rules(NEWEST)).items():
        filters = dict(zip(declared.names, values, strict=False))
        start, _ = lookup.indexes[name].span(declared.names, filters)
        assert start == declared.encode(values)
