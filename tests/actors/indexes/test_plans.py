"""Plans, their readers, conditions in C and plain sorting give what the general code gives: the same
actors in the same order, and the same errors, also for wrong values and for actors that a handler is
changing or creating."""

from datetime import UTC, date, datetime, time, timedelta, timezone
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
from leftfold.actors.indexes import lookups
from leftfold.actors.indexes.index_paths import RANGES_MAX
from leftfold.actors.indexes.indexes import kept
from leftfold.actors.protocol.rules import NEWEST, Rules

START = datetime(2030, 1, 1, tzinfo=UTC)
ROWS, NAN = 400, float("nan")
Color = Enum("Color", {"RED": "red", "BLUE": "blue", "GREY": "grey"})
Other = Enum("Other", {"RED": "red", "NOTHING": None})
Size = IntEnum("Size", "SMALL LARGE")
STORED = {
    "owner": [None, *range(20)],
    "shelf": [*"ab", "a\0", "long" * 40],
    "color": [*Color],
    "due": [None, *(START + timedelta(days) for days in range(6))],
    "price": [Decimal(text) for text in ("-1", "0", "1.50", "1.5", "20")],
    "weight": [-1.5, 0.0, 2.0],
    "day": [date(2030, 1, day) for day in (1, 2, 3)],
    "size": [*Size],
    "note": [None, "", "x"],
    "ratio": [0.5, 2.0, NAN],
    "seen": [START, START + timedelta(1)],
    "cost": [Decimal(2), Decimal("0.5"), Decimal("NaN")],
    "id": [UUID(int=1), UUID(int=2)],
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
    cost: Decimal = Decimal(0)
    id: UUID = UUID(int=1)
    is_new: bool = False
    tags: list[str] = []  # noqa: RUF012

    @command
    def draw(self, seed: int) -> None:
        rng = Random(seed)
        for name, values in STORED.items():
            value = rng.choice(values)
            setattr(self, name, [*value] if name == "tags" else value)


class Pair(Actor[tuple[str, int]], indexes=[Index("shelf", "due"), Index("key")]):
    """While `begin` runs, the actor is missing from the indexes whose fields it has not set."""

    owner: int | None = index()
    shelf: str
    color: Color = index()
    due: datetime | None = index(ordered=True)
    price: Decimal

    @command(creates=True)
    def begin(self, seed: int) -> None:
        rng = Random(seed)
        for name in rng.sample(fields_of(Pair), 5):
            if rng.random() < 0.2:
                SEEN.append(outcome_of(Pair, *draw_lookup(rng, Pair)))
            setattr(self, name, rng.choice(STORED[name]))


SEEN = []


def fields_of(cls):
    return [*STORED][: 5 if cls is Pair else None]


def key_of(cls, number):
    return ("abc"[number % 3], number) if cls is Pair else number


def draw_value(rng, name):
    return rng.choice(WRONG if rng.random() < 0.05 else STORED[name])


def draw_key(rng, cls):
    return rng.choice(WRONG) if rng.random() < 0.05 else key_of(cls, rng.randrange(ROWS))


def draw_lookup(rng, cls):
    arguments, names = {}, fields_of(cls)
    for name in rng.choices(names[: rng.choice((5, 7, None))], k=rng.randint(0, 3)):
        suffix = rng.choice(["", "", "", "__in", "__gt", "__gte", "__lt", "__lte"])
        several = [draw_value(rng, name) for _ in range(rng.randint(0, 3))]
        arguments[name + suffix] = several if suffix == "__in" else draw_value(rng, name)
    while rng.random() < 0.15:
        arguments[f"key__{rng.choice(('gt', 'gte', 'lt', 'lte'))}"] = draw_key(rng, cls)
    if cls is Pair and rng.random() < 0.15:
        arguments["key__startswith"] = rng.choice([("a",), ("b",), ("b", 4), (), (1,), "a"])
    if rng.random() < 0.25:
        return "count", arguments
    fields = rng.sample(names[: rng.choice((5, None))], rng.choice((0, 0, 1, 1, 2)))
    order = [rng.choice(("", "-")) + name for name in (*fields, *["key"][: rng.randint(0, 1)])]
    arguments |= {"order_by": order or None, "limit": rng.choice((None, None, 0, 1, 5, 20, 300))}
    if rng.random() < 0.3:
        values = [draw_value(rng, name) for name in fields]
        arguments["after"] = (*values, draw_key(rng, cls)) if fields else draw_key(rng, cls)
    return "find", arguments


def outcome_of(cls, method, arguments):
    try:
        found = getattr(cls, method)(**arguments)
    except Exception as error:  # noqa: BLE001 - It is the result.
        return arguments, repr(error)
    return arguments, found if method == "count" else [actor.key for actor in found]


def results(seed, scan_max, rules):
    def look(cls, asked, changes):
        for number, name, value in changes:
            setattr(cls.at(key_of(cls, number)), name, value)
        with mock.patch.object(fold.machine.context, "_scan_max", scan_max):
            return outcome_of(cls, *asked)

    SEEN.clear()
    rng, fold = Random(seed), Folded(App(actors=[Item, Pair]), strict=False, rules=rules)
    for number in range(ROWS):
        fold.ask(number, Item.draw(rng.randrange(1 << 30)))
        fold.ask(key_of(Pair, number), Pair.begin(rng.randrange(1 << 30)))
    yield from SEEN
    for cls in rng.choices((Item, Item, Pair), k=600):
        names = rng.choices(fields_of(cls), k=rng.choice((0, 0, 2)))
        changes = [(rng.randrange(ROWS), name, rng.choice(STORED[name] + WRONG)) for name in names]
        asked = draw_lookup(rng, cls)
        yield fold.machine.read(lambda: look(cls, asked, changes))  # noqa: B023


@pytest.mark.long
@pytest.mark.parametrize(
    ("scan_max", "few", "rules"),
    [(100_000, 256, NEWEST), (100_000, 10, NEWEST), (150, 20, NEWEST), (150, 256, 7)],
)
@pytest.mark.parametrize("seed", range(rounds(10)))
def test_random_lookups_equal_those_of_the_general_code(seed, scan_max, few, rules, monkeypatch):
    monkeypatch.setattr(lookups, "FEW", few)
    seed = f"{seed} {scan_max} {few}"
    planned = lookups.Lookup._planned
    with mock.patch.object(lookups.Lookup, "_planned", autospec=True, side_effect=planned) as slow:
        fast = [*results(seed, scan_max, rules)]
    with general_paths():
        general = [*results(seed, scan_max, rules)]

    assert [pair for pair in zip(fast, general, strict=True) if pair[0][1] != pair[1][1]] == []
    assert 0 < slow.call_count < len(fast) / 2, "the readers decline some lookups, but not most"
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
    name, declared = max(kept(lookup.actor, Rules(NEWEST)).items(), key=lambda pair: len(pair[0]))
    encodings = [lookup.indexes[name].encoding(*pair) for pair in enumerate(values)]
    assert b"".join(encodings) == declared.encode(values)


def draw_decimal(rng):
    digits = "".join(rng.choices("0001259", k=rng.choice((1, 2, 5, 40))))
    exponent = rng.choice((0, rng.randint(-12, 3), rng.randint(-(10**17), 10**17)))
    return Decimal(f"{rng.choice('+-')}{digits}e{exponent}")


def draw_span(rng):
    return timedelta(microseconds=rng.randint(-1 << 55, 1 << 55) >> rng.randrange(56))


def draw_moment(rng):
    return (START + draw_span(rng)).astimezone(timezone(timedelta(minutes=rng.randint(-900, 900))))


@pytest.mark.parametrize(
    ("name", "draw", "left_to_python"),
    [
        ("price", draw_decimal, [*map(Decimal, ("NaN", "-sNaN", "-Infinity", "1" * 200))]),
        ("span", draw_span, [timedelta.min, timedelta.max]),
        ("moment", draw_moment, [START.replace(tzinfo=None)]),
    ],
)
def test_random_values_are_encoded_as_python_does(name, draw, left_to_python):
    lookup = Folded(App(actors=[Stamp])).machine.context._lookup(Stamp)
    ((index_name, declared),) = lookup.actor.indexes.items()
    entries, at, rng = lookup.indexes[index_name], declared.names.index(name), Random(1)

    for value in (draw(rng) for _ in range(5_000)):
        assert entries.encoding(at, value) == declared.fields[at].encode(value), value
    assert not any(entries.encoding(at, value) for value in left_to_python)
