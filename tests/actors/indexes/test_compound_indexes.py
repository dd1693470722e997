"""Random commands and lookups give what SQLite gives, through rollbacks, restores and upgrades."""

import sqlite3
from contextlib import closing, suppress
from decimal import Decimal
from random import Random
from typing import Annotated

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Folded,
    Index,
    Rejected,
    Unbounded,
    command,
    index,
    query,
)
from leftfold.actors.errors import DefinitionError
from leftfold.actors.indexes import index_paths, lookups
from leftfold.actors.machine.machine import Machine

VALUES = {
    "market": ["", "a", "a\0", "b", "long" * 40, None],
    "placed": [-257, -1, 0, 1, 2, 255, 256, 2**40],
    "user": [None, None, *range(40)],
    "odds": [Decimal(-1), Decimal("0.5"), Decimal("1.50"), Decimal(2)],
    "plain": [1, 2, 3],
}
SQL = {"": "is", "gt": ">", "gte": ">=", "lt": "<", "lte": "<="}
INDEXES = [
    Index("market", "placed"),
    Index("market", "user", unique=True),
    Index("odds", "market", "placed"),
]


class Bet(Actor[int], indexes=INDEXES):
    market: str | None = ""
    placed: int = index(0, ordered=True)
    user: int | None = index(None)
    odds: Decimal = Decimal(2)
    plain: int = 1

    @command
    def shuffle(self, seed: int, depth: int = 0) -> None:
        rng = Random(seed)
        for _ in range(rng.choice([2, 6, 30])):
            choice, other = rng.random(), Bet.at(rng.randrange(-100, 200))
            if choice < 0.85:
                for field in rng.choices([*VALUES], k=rng.randint(1, 3)):
                    setattr(other, field, rng.choice(VALUES[field]))
            elif choice < 0.9 and other is not self:
                other.context.delete()
            elif choice < 0.95 and depth < 2 and other.key > self.key:
                with suppress(Rejected):
                    other.shuffle(rng.getrandbits(32), depth + 1)
            elif choice < 0.98:
                check_lookup(rng)
            elif rng.random() < 0.5:
                raise Rejected("on purpose")


app = App(actors=[Bet])


def stored(value):
    return float(value) if isinstance(value, Decimal) else value


def draw_conditions(rng):
    conditions, clauses, parameters = {}, ["1"], []
    for field in rng.choices([*VALUES, "market", "market"], k=rng.randrange(4)):
        suffix = rng.choice(["", "", "", "in", "in", *SQL])
        values = rng.sample(VALUES[field], rng.randrange(4) if suffix == "in" else 1)
        if field == "placed" and rng.random() < 0.3:
            values = [value + rng.choice([0.0, 0.5]) for value in values]
        name = f"{field}__{suffix}" if suffix else field
        if name in conditions or (suffix not in ("", "in") and values == [None]):
            continue
        conditions[name] = values if suffix == "in" else values[0]
        tests = [f"{field} {SQL.get(suffix, 'is')} ?"] * len(values)
        clauses.append(f"({' or '.join(tests) or 0})")
        parameters += map(stored, values)
    return conditions, " and ".join(clauses), parameters


def draw_order(rng):
    fields = rng.sample([*VALUES], rng.randrange(4))
    if rng.random() < 0.5:
        fields = [*rng.choice(INDEXES).fields[rng.randrange(2) :], *fields[:1]][: rng.randint(1, 4)]
    fields, usual = [*dict.fromkeys(fields)], rng.choice(["", "-"])
    signs = [usual if rng.random() < 0.8 else rng.choice(["", "-"]) for _ in range(len(fields) + 1)]
    terms = [sign + field for sign, field in zip(signs, [*fields, "key"], strict=True)]
    if rng.random() < 0.7:
        terms.pop()
        signs[-1] = signs[-2] if fields else ""
    columns = zip(signs, [*fields, "key"], strict=True)
    return fields, terms, ", ".join(f"{field} {'desc' * bool(sign)}" for sign, field in columns)


def draw_one_read(rng):
    """Conditions on an index's first fields, and the order of its last."""
    *first, last = rng.choice(INDEXES).fields
    conditions = {field: rng.choice(VALUES[field]) for field in first}
    where = " and ".join(["1", *(f"{field} is ?" for field in first)])
    sign, direction = rng.choice([("", "asc"), ("-", "desc")])
    order = [last], [sign + last], f"{last} {direction}, key {direction}"
    return (conditions, where, [*map(stored, conditions.values())]), order


def check_lookup(rng):
    drawn = draw_one_read(rng) if rng.random() < 0.2 else (draw_conditions(rng), draw_order(rng))
    (conditions, where, parameters), (fields, terms, order) = drawn
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute(f"create table bets (key, {', '.join(VALUES)})")
        rows = [[bet.key, *(stored(getattr(bet, name)) for name in VALUES)] for bet in Bet.all()]
        database.executemany("insert into bets values (?, ?, ?, ?, ?, ?)", rows)
        statement = f"select key from bets where {where} order by {order}"
        expected = [key for (key,) in database.execute(statement, parameters)]
    found, after, limit = [], None, rng.choice([None, 7, 40])
    if len(terms) < 2 and len(expected) % 3:  # An order by one field has several spellings.
        terms = terms[0] if terms else None
    while page := Bet.find(order_by=terms, limit=limit, after=after, **conditions):
        found += [bet.key for bet in page]
        after = (*(getattr(page[-1], name) for name in fields), found[-1]) if fields else found[-1]
    assert found == expected, (conditions, terms)
    assert Bet.count(**conditions) == len(expected), conditions


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
def test_lookups_agree_with_sqlite(seed, monkeypatch):
    monkeypatch.setattr(lookups, "FEW", 5)
    monkeypatch.setattr(index_paths, "RANGES_MAX", 4)
    rng, fold, rejections = Random(seed), Folded(app, strict=False), set()
    for number in range(500 if seed else 60):
        try:
            fold.at(Bet, rng.randrange(-100, 200)).shuffle(rng.getrandbits(32))
        except Rejected as error:
            rejections.add(error.reason)
        fold.machine.read(lambda: check_lookup(rng))
        if number % 50 == 49:
            pairs = fold.machine.read(lambda: [(bet.market, bet.user) for bet in Bet.all()])
            pairs = [pair for pair in pairs if None not in pair]
            assert len(pairs) == len(set(pairs)) > 10
            fold.machine = Machine.restore(app, None, fold.machine.seed, fold.machine.snapshot())
    assert rejections == {"on purpose", "another Bet has this market and user"}


def wagers(indexes):
    class Wager(Actor[int], indexes=indexes):
        market: str = index("")
        placed: int = index(0, ordered=True)
        score: float = 0.0

        @command
        def place(self, market: str, placed: int, score: Annotated[float, Unbounded] = 0.0) -> None:
            self.market, self.placed, self.score = market, placed, score

        @query
        def latest(self, market: str) -> list[int]:
            return [one.key for one in Wager.find(market=market, order_by="-placed", limit=2)]

        @query
        def total(self, market: str) -> int:
            return Wager.count(market=market)

    return Wager


def crowded(cls, scan_max, **options):
    """Market "old" has the 300 oldest of 700 wagers."""
    fold = Folded(App(actors=[cls]), strict=False, **options)
    fold.machine._executor.context._scan_max = scan_max
    for key in range(700):
        fold.at(cls, key).place("old" if key < 300 else "new", key)
    return fold.at(cls, 0)


def test_the_matches_are_sorted_if_the_walk_finds_too_few():
    assert crowded(wagers([]), 350).latest("old") == [299, 298]
    with pytest.raises(ActorFailed, match="LimitExceeded"):
        crowded(wagers([]), 350, rules=6).latest("old")
    with pytest.raises(ActorFailed, match="compound Index"):
        crowded(wagers([]), 10, rules=7).latest("old")
    with pytest.raises(ActorFailed, match=r'declare Index\("market", "placed"\)'):
        crowded(wagers([]), 10).latest("old")


def test_a_compound_index_and_a_count_examine_nothing_else():
    wager = crowded(wagers([Index("market", "placed")]), 2)
    assert (wager.latest("old"), wager.latest("new")) == ([299, 298], [699, 698])
    assert wager.total("new") == 400


@pytest.mark.parametrize("conditions", [{}, {"score": 0.0}])
@pytest.mark.parametrize("step", [1, -1])
def test_a_longer_index_does_not_displace_one_that_has_the_whole_order(conditions, step):
    cls = wagers([Index("market"), Index("market", "placed", "score"), Index("market", "score")])
    fold = Folded(App(actors=[cls]), strict=False)
    for key in range(20):
        fold.at(cls, key).place("same", 0)
    context = fold.machine._executor.context

    def first(*order_by):
        found = context._own_lookup(cls)
        found.scan_max = 5
        return [one.key for one in found.find(conditions, order_by, 2, None)]

    sign = "-" * (step < 0)
    assert fold.machine.read(lambda: first(f"{sign}market")) == [*range(20)][::step][:2]


def test_a_value_without_an_order_fails_its_command():
    cls = wagers([Index("market", "score")])
    fold = Folded(App(actors=[cls]), strict=False)
    with pytest.raises(ActorFailed, match="NaN has no order"):
        fold.at(cls, 1).place("a", 1, float("nan"))
    fold.at(cls, 1).place("a", 1, 0.5)
    assert fold.at(cls, 1).total("a") == 1


def test_an_actor_may_have_a_field_named_count():
    class Counter(Actor[str]):
        count: int = 0

        @command
        def add(self) -> int:
            self.count += 1
            return self.count

    assert Folded(App(actors=[Counter])).at(Counter, "a").add() == 1


@pytest.mark.parametrize(
    ("indexes", "cause"),
    [
        ([Index("market", "-placed")], "no field '-placed'.* both directions"),
        ([Index("market", "market")], "different fields"),
        ([Index()], "1 to 8"),
        ([("market", "placed")], r"write indexes=\[Index"),
    ],
)
def test_a_wrong_index_is_refused(indexes, cause):
    with pytest.raises(DefinitionError, match=cause):
        App(actors=[wagers(indexes)])
