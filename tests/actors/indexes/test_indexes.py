"""A lookup returns the same actors as a full scan, after any sequence of commands, rollbacks and
snapshots."""

import itertools
import operator
from contextlib import nullcontext
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Annotated
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leftfold import Actor, ActorFailed, App, Folded, Rejected, Unbounded, command, index, query
from leftfold.actors.errors import ContextMisuse
from leftfold.actors.indexes import lookups
from leftfold.actors.indexes.sortable import ENCODERS
from leftfold.actors.machine.machine import Machine

KEYS = range(-150, 150)


class Color(Enum):
    RED, BLUE = "red", "blue"


VALUES = {
    "cents": [0, 1, -1, 255, 256, -256, -257, 2**63, -(2**63), 2**70, -(2**70), *range(5, 40)],
    "name": [None, "", "a", "a\0", "a\0b", "é", "long" * 9, "long" * 9 + "er", "x" * 300],
    "price": [0, -0.0, 0.5, -3.25, float("inf")],
    "color": [*Color],
    "seat": [None] * 50 + [*range(400)],
    "plain": [1, 2, 3],
}
NON_INTEGERS = [7.0, 7.5, -0.5, Decimal("20.5"), Decimal(9), *map(float, ["inf", "-inf", "nan"])]
RANGES = {"gt": operator.gt, "gte": operator.ge, "lt": operator.lt, "lte": operator.le}


def plain(value):
    return value.value if isinstance(value, Enum) else value


def check_lookup(rng):
    """Compare one random lookup, page by page, with its definition."""
    conditions, expected = {}, Item.all()
    for field in rng.sample([*VALUES], rng.randrange(3)):
        value, suffix = rng.choice(VALUES[field]), rng.choice(["", "", *RANGES])
        suffix = "" if value is None else suffix
        if field == "cents" and rng.random() < 0.4:
            value = rng.choice(NON_INTEGERS)
        conditions[f"{field}__{suffix}" if suffix else field] = value
        expected = [
            item
            for item in expected
            if (actual := plain(getattr(item, field))) is not None or not suffix
            if RANGES.get(suffix, operator.eq)(actual, plain(value))
        ]
    field, sign = rng.choice([None, "key", *VALUES]), rng.choice(["", "-"])
    expected.sort(key=lambda item: item.key, reverse=bool(field and sign))
    if field:
        values = {item.key: plain(getattr(item, field)) for item in expected}
        expected.sort(
            key=lambda item: (values[item.key] is not None, values[item.key]), reverse=bool(sign)
        )
    results, after, limit = [], None, rng.choice([None, 7, 100])
    while page := Item.find(
        order_by=field and sign + field, limit=limit, after=after, **conditions
    ):
        results += page
        after = (getattr(page[-1], field), page[-1].key) if field else page[-1].key
        if field == "key" and rng.random() < 0.5:
            after = page[-1].key
    assert results == expected, (conditions, sign, field)


class Item(Actor[int]):
    cents: int = index(0, ordered=True)
    name: str | None = index(None, ordered=True)
    price: float = index(0.0, ordered=True)
    color: Color = index(Color.RED)
    seat: int | None = index(None, unique=True)
    plain: int = 1

    @command
    def shuffle(self, seed: int, depth: int = 0) -> None:
        rng = Random(seed)
        for _ in range(rng.randrange(12)):
            choice, other = rng.random(), Item.at(rng.choice([self.key, rng.choice(KEYS)]))
            if choice < 0.7:
                field = rng.choice([*VALUES])
                setattr(other, field, rng.choice(VALUES[field]))
            elif choice < 0.8:
                other.context.delete()
            elif choice < 0.9 and depth < 2:
                try:
                    other.shuffle(rng.getrandbits(32), depth + 1)
                except Rejected:
                    check_lookup(rng)
            elif choice < 0.93:
                check_lookup(rng)
            elif choice < 0.97:
                raise Rejected("on purpose")

    @command
    def set_price(self, price: Annotated[float, Unbounded]) -> None:
        self.price = price

    @query
    def count(self, field: str, value: int) -> int:
        return len(Item.find(**{field: value}, limit=2))


app = App(actors=[Item])


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
def test_every_index_equals_a_scan(seed, monkeypatch):
    monkeypatch.setattr(lookups, "FEW", 20)
    rng, fold = Random(seed), Folded(app, strict=False)
    for number in range(4000 if seed else 400):
        try:
            fold.at(Item, rng.choice(KEYS)).shuffle(rng.getrandbits(32))
        except Rejected:
            fold.machine.read(lambda: check_lookup(rng))
        if number % 150 == 149:
            seats = fold.machine.read(
                lambda: [item.seat for item in Item.all() if item.seat is not None]
            )
            assert len(seats) == len(set(seats)) > 10
            fold.machine = Machine.restore(app, None, fold.machine.seed, fold.machine.snapshot())


class Score(Actor[str]):
    points: int = index(0, ordered=True)

    @command
    def set(self, points: int | None, others: list[str], fails: bool) -> None:
        for score in self, *map(Score.at, others):
            if points is None:
                score.context.delete()
            else:
                score.points = points
        if fails:
            self.points = "none"  # Detected only at commit.


@pytest.mark.parametrize("prefix", ["", "a key that does not fit into an entry "])
def test_an_index_that_is_rarely_read_stays_exact_while_it_grows_and_shrinks(prefix):
    """Its moves wait in a queue, and its leaves are split and merged without being sorted."""
    rng, fold, expected = Random(1), Folded(App(actors=[Score]), strict=False), {}
    keys = [f"{prefix}{number}" for number in range(1500)]

    def apply(points, selected, fails=False):
        with pytest.raises(ActorFailed) if fails else nullcontext():
            fold.at(Score, selected[0]).set(points, selected[1:], fails)
        for key in () if fails else selected:
            expected[key] = points

    def check():
        ranked = sorted((points, key) for key, points in expected.items() if points is not None)
        for order in "points", "-points":
            scores = fold.machine.read(lambda order=order: Score.find(order_by=order))
            assert [(score.points, score.key) for score in scores] == ranked
            ranked.reverse()

    for span in 3, 10**6, 100:
        for _ in range(700):
            apply(
                rng.randrange(span),
                rng.sample(keys, rng.choice([1, 2, 16, 17])),
                rng.random() < 0.05,
            )
        check()
        rng.shuffle(keys)
        for first in range(0, len(keys), 100):
            apply(rng.randrange(span), keys[-1:])
            apply(None, keys[first : first + 100])
            check()


@pytest.mark.parametrize("span", [1, 10**6])
def test_an_index_stays_exact_while_groups_of_leaves_come_and_go(span):
    rng = Random(2)
    fold = Folded(App(actors=[Score]), strict=False)
    keys = [f"the same start {number}" for number in rng.sample(range(8000), 8000)]
    ranked = []
    for first in range(0, len(keys), 40):
        points = rng.randrange(span)
        fold.at(Score, keys[first]).set(points, keys[first + 1 : first + 40], False)
        ranked += [(points, key) for key in keys[first : first + 40]]
    ranked = [key for _, key in sorted(ranked)]

    for removed in slice(3000, 5500), slice(0, 2000), slice(-2000, None), slice(None):
        assert fold.machine.read(lambda: [s.key for s in Score.find(order_by="points")]) == ranked
        backward = fold.machine.read(lambda: [s.key for s in Score.find(order_by="-points")])
        assert backward == ranked[::-1]
        first, *others = ranked[removed]
        fold.at(Score, first).set(None, others, False)
        del ranked[removed]
    assert not fold.machine.read(lambda: Score.find(order_by="points"))


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("kind", "values"),
    [
        (int, st.integers()),
        (float, st.floats(allow_nan=False)),
        (str, st.text()),
        (bytes, st.binary()),
        (Decimal, st.decimals(allow_nan=False)),
        (date, st.dates()),
        (datetime, st.datetimes(timezones=st.just(UTC))),
        (timedelta, st.timedeltas()),
        (UUID, st.uuids()),
    ],
)
@given(st.data())
def test_encoded_values_sort_like_the_values(kind, values, data):
    for lower, higher in itertools.pairwise(sorted(data.draw(st.lists(values, min_size=2)))):
        first, second = ENCODERS[kind](lower), ENCODERS[kind](higher)
        assert first == second if lower == higher else first + b"\xff" * 9 < second


def test_nan_fails_the_command_that_puts_it_into_an_index():
    with pytest.raises(
        ActorFailed, match=r"A111 .* Item\.price has an index, and NaN has no order"
    ):
        Folded(app).at(Item, 1).set_price(float("nan"))


class Quote(Actor[int]):
    indexed: Decimal = index(Decimal(0), ordered=True)
    exact: Decimal = Decimal(0)
    rough: float = 0.0
    tags: frozenset[str] = frozenset()
    code: int | str = 0

    @command
    def set(self, value: str, code: int | str) -> None:
        self.exact, self.rough, self.code = Decimal(value), float(value), code


def find_quotes(**arguments):
    fold = Folded(App(actors=[Quote]))
    for key, (value, code) in enumerate([("2", 1), ("NaN", "a"), ("1", 2)]):
        fold.at(Quote, key).set(value, code)
    return fold.machine.read(lambda: [quote.key for quote in Quote.find(**arguments)])


@pytest.mark.parametrize("nan", [float("nan"), Decimal("NaN"), Decimal("sNaN")])
@pytest.mark.parametrize("field", ["indexed", "exact", "rough"])
def test_nan_matches_nothing(field, nan):
    for suffix in "", "__gt", "__lte":
        assert find_quotes(**{field + suffix: nan}) == []


@pytest.mark.parametrize("field", ["exact", "rough"])
def test_a_range_excludes_an_actor_with_nan(field):
    assert find_quotes(**{f"{field}__gte": 0}, order_by=field) == [2, 0]


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ({"order_by": "exact"}, r"by exact, since Decimal\('NaN'\) has no order"),
        ({"order_by": "rough"}, "by rough, since nan has no order"),
        (
            {"order_by": "indexed", "after": (Decimal("NaN"), 1)},
            "cannot sort or compare by indexed",
        ),
        ({"order_by": "tags"}, "cannot sort or compare by tags"),
        ({"tags__gt": frozenset()}, "cannot sort or compare by tags"),
        ({"order_by": "code"}, "cannot order by code: '<' not supported"),
        ({"rough__gt": "1"}, "rough cannot be compared with '1'"),
        ({"indexed__gt": [1]}, r"indexed cannot be compared with \[1\]"),
        ({"order_by": "indexed", "after": ("x", 1)}, "indexed cannot be compared with 'x'"),
    ],
)
def test_unorderable_values_are_refused_with_the_field_name(arguments, cause):
    with pytest.raises(ContextMisuse, match=cause):
        find_quotes(**arguments)


def test_a_lookup_that_would_scan_too_many_is_refused_with_advice():
    fold = Folded(app, strict=False)
    fold.machine._executor.context._scan_max = 10
    for key in range(11):
        fold.at(Item, key).set_price(key)
    assert fold.at(Item, 0).count("cents", 0) == 2
    with pytest.raises(ActorFailed, match=r'declare Index\("plain"\)'):
        fold.at(Item, 0).count("plain", 1)
    with pytest.raises(ActorFailed, match="has no field cent;"):
        fold.at(Item, 0).count("cent", 1)
