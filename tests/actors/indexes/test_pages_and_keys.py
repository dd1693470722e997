"""A page examines only its own actors, keys have conditions, and tuples are ordered part by part."""

import sqlite3
from contextlib import closing, suppress
from datetime import date
from enum import Enum, IntEnum
from itertools import product
from random import Random
from uuid import UUID

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Index, Rejected, command, index, query
from leftfold.actors.errors import ContextMisuse, DefinitionError, LimitExceeded
from leftfold.actors.indexes.keys import order_of
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, Rules
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import AppWarning, CommandFailed


class Side(Enum):
    SELL = "a"
    BUY = "b"


class Level(IntEnum):
    HIGH = 10
    LOW = 9


TEXTS = ["", " ", "a", "a\0", "a b", 'a"', "a\\", "a\n", "ab", "é", "\U0001f600", "long" * 40]
NUMBERS = [-(2**63), -257, -256, -1, 0, 1, 2, 9, 10, 255, 256, 10**18 - 1, 10**18, 2**63 - 1]
DATES = [date(999, 1, 1), date(2026, 2, 1), date(2026, 10, 1)]
IDS = [UUID(int=number) for number in (0, 9, 10, 2**127, 2**128 - 1)]
KEYS = {
    int: [*NUMBERS, *range(11, 90)],
    str: [first + second for first, second in product(TEXTS, TEXTS[:8])],
    bytes: [bytes(key) for size in range(4) for key in product((0, 1, 254, 255), repeat=size)],
    tuple[str, int]: [*product(TEXTS, NUMBERS)],
    tuple[Level, date, UUID, Side]: [*product(Level, DATES, IDS, Side)],
}
FIELDS = ("a", "b", "c")
SQL = {"gt": ">", "gte": ">=", "lt": "<", "lte": "<="}


def rows_of(key_type, indexes):
    class Row(Actor[key_type], indexes=indexes):
        a: int = 0
        b: int = 0
        c: int = 0

    class Writer(Actor[int]):
        @command
        def shuffle(self, seed: int) -> None:
            rng = Random(seed)
            for key in rng.sample(KEYS[key_type], 30):
                row = Row.at(key)
                row.a, row.b, row.c = rng.randrange(2), rng.randrange(-2, 3), rng.randrange(9)
                if rng.random() < 0.2:
                    row.context.delete()
            if rng.random() < 0.3:
                raise Rejected("on purpose")

    return Row, Writer, Folded(App(actors=[Row, Writer]), strict=False)


def parts_of(key):
    """As SQLite stores them."""
    parts = [getattr(part, "value", part) for part in (key if type(key) is tuple else [key])]
    return [str(part) if isinstance(part, date | UUID) else part for part in parts]


def draw_key_condition(rng, keys):
    """Its name and value for `find`, and the same as SQL with parameters."""
    key, suffix = rng.choice(keys), rng.choice(["", "in", "startswith", *SQL])
    width = len(parts_of(key))

    def compared(operator, count):
        names = ", ".join(f"k{at}" for at in range(count))
        return f"({names}) {operator} ({', '.join('?' * count)})"

    if suffix in ("", "in"):
        listed = rng.sample(keys, 9) if suffix else [key]
        where = " or ".join([compared("=", width)] * len(listed))
        parameters = [part for one in listed for part in parts_of(one)]
        return {"key__in": listed} if suffix else {"key": key}, f"({where})", parameters
    name = f"key__{suffix}"
    if type(key) is tuple:
        key = key[: rng.randint(1, width)]
        # As in Python, a tuple is less than each longer one that begins with it.
        partial = {"gt": ">=", "lte": "<"} if len(key) < width else {}
        operator = (SQL | partial).get(suffix, "=")
        return {name: key}, compared(operator, len(key)), parts_of(key)
    if suffix in SQL:
        return {name: key}, compared(SQL[suffix], 1), [key]
    if type(key) is int:
        return {"key__gt": key + 0.5 if abs(key) < 300 else key}, "k0 > ?", [key]
    start = key[: rng.randrange(3)]
    encoded = start.encode() if type(start) is str else start
    return {name: start}, "hex(k0) like ?", [encoded.hex() + "%"]


def check_lookups(cls, keys, rng, count):
    columns = [f"k{at}" for at in range(len(parts_of(keys[0])))]
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute(f"create table rows (a, b, c, {', '.join(columns)})")
        marks = ", ".join("?" * (3 + len(columns)))
        rows = [[row.a, row.b, row.c, *parts_of(row.key)] for row in cls.all()]
        database.executemany(f"insert into rows values ({marks})", rows)
        for _ in range(count):
            fixed = rng.randrange(4)
            conditions = {field: rng.randrange(2) for field in FIELDS[:fixed]}
            clauses, parameters = (
                ["1", *(f"{field} = ?" for field in conditions)],
                [*conditions.values()],
            )
            for _ in range(rng.choice([0, 0, 1, 1, 2])):
                condition, clause, values = draw_key_condition(rng, keys)
                if not condition.keys() & conditions.keys():
                    conditions, clauses = conditions | condition, [*clauses, clause]
                    parameters += values
            fields = FIELDS[rng.randint(0, fixed) : rng.randrange(4)]
            *signs, key_sign = (rng.choice(["", "-"]) for _ in range(len(fields) + 1))
            terms = [*map(str.__add__, signs, fields), f"{key_sign}key"]
            order = [*terms[:-1], *(key_sign + column for column in columns)]
            order = ", ".join(f"{term[1:]} desc" if term[0] == "-" else term for term in order)
            statement = f"select {', '.join(columns)} from rows where {' and '.join(clauses)}"
            expected = [*map(list, database.execute(f"{statement} order by {order}", parameters))]

            found, after, limit = [], None, rng.choice([None, 1, 7, 40])
            while page := cls.find(order_by=terms, limit=limit, after=after, **conditions):
                assert len(page) == min(limit or len(page), len(expected) - len(found))
                found += [parts_of(row.key) for row in page]
                last = page[-1]
                after = (
                    (*(getattr(last, name) for name in fields), last.key) if fields else last.key
                )
            assert found == expected, (conditions, terms, limit)
            assert cls.count(**conditions) == len(expected), conditions


@pytest.mark.parametrize("indexes", [[], [Index("key"), Index(*FIELDS)]], ids=["scan", "indexes"])
@pytest.mark.parametrize("key_type", KEYS, ids=str)
@pytest.mark.parametrize("rounds", [2, pytest.param(20, marks=pytest.mark.long)])
def test_keys_and_mixed_orders_agree_with_sqlite(key_type, indexes, rounds):
    cls, writer, fold = rows_of(key_type, indexes)
    rng = Random(rounds)
    for number in range(rounds):
        for _ in range(5):
            with suppress(Rejected):
                fold.at(writer, 0).shuffle(rng.getrandbits(32))
        if number % 2:
            fold.machine = Machine.restore(fold.app, None, 1, fold.machine.snapshot())
        count = 30 if indexes else 6
        fold.machine.read(lambda count=count: check_lookups(cls, KEYS[key_type], rng, count))


def test_c_and_python_rank_tuples_alike():
    keys = [*product(TEXTS, [*NUMBERS, 2**70, -(2**70)])]
    cls, _, fold = rows_of(tuple[str, int], [Index("key")])
    order = order_of(fold.app.actor_type(cls), Rules(NEWEST))

    def between_pythons_bounds():
        for key in keys:
            cls.at(key)
        return [[row.key for row in cls.find(key__gte=key, key__lte=key)] for key in keys]

    assert fold.machine.read(between_pythons_bounds) == [[key] for key in keys]
    assert sorted(keys, key=order.rank) == sorted(keys)


def crowd(indexes, scan_max=50, **options):
    """A function that looks up among 600 orders, of which it may examine `scan_max`."""

    class Order(Actor[int], indexes=indexes):
        symbol: str = ""
        price: int = 0
        size: int = 0

        @command
        def place(self) -> None:
            for key in range(600):
                order = Order.at(key)
                order.symbol, order.price, order.size = "ACME", key % 3, key % 2

    fold = Folded(App(actors=[Order]), strict=False, **options)
    fold.at(Order, 0).place()

    def find(order_by=None, limit=10, after=None, **conditions):
        def run():
            lookup = fold.machine._executor.context._own_lookup(Order)
            lookup.scan_max = scan_max
            return [order.key for order in lookup.find(conditions, order_by, limit, after)]

        return fold.machine.read(run)

    return find


PAGES = [
    ({"after": 99}, range(100, 110)),
    ({"order_by": "-key", "key__lt": 500}, range(499, 489, -1)),
    ({"symbol": "ACME", "after": 99}, range(100, 110)),
    ({"order_by": "symbol", "after": ("ACME", 99)}, range(100, 110)),
    ({"symbol": "ACME", "order_by": "price"}, range(0, 30, 3)),
    ({"symbol": "ACME", "order_by": ("-price", "key")}, range(2, 32, 3)),
    (
        {"symbol": "ACME", "order_by": ("-price", "key"), "after": (2, 584)},
        [587, 590, 593, 596, 599, 1, 4, 7, 10, 13],
    ),
    ({"order_by": ("symbol", "-price", "size", "-key")}, range(596, 536, -6)),
]


def test_a_page_examines_only_its_own_actors():
    find = crowd([Index("key"), Index("symbol", "price", "size")], scan_max=10)
    assert [find(**lookup) for lookup, _ in PAGES] == [[*keys] for _, keys in PAGES]


def test_older_rules_still_examine_all_ties():
    find = crowd([Index("symbol", "price", "size")], rules=7)
    for lookup, _ in PAGES[2:]:
        with pytest.raises(LimitExceeded, match=r"declare an index\(\) on the field"):
            find(**lookup)
    with pytest.raises(ContextMisuse, match="has no field key"):
        find(key__gt=1)


@pytest.mark.parametrize(
    ("lookup", "names"),
    [
        ({"after": 5}, ["key"]),
        ({"key__gt": 5}, ["key"]),
        ({"size": 1}, ["size"]),
        ({"symbol": "ACME", "order_by": ("-price", "key")}, ["symbol", "price"]),
        ({"size__in": [0, 1], "price__gte": 0, "order_by": "price"}, ["size", "price"]),
    ],
)
def test_the_error_names_an_index_that_works(lookup, names):
    with pytest.raises(LimitExceeded) as error:
        crowd([])(**lookup)

    assert f"declare Index({str(names)[1:-1]})".replace("'", '"') in str(error.value)
    assert crowd([Index(*names)])(**lookup) == crowd([], scan_max=10_000)(**lookup)


def test_a_limit_that_is_too_high_is_named_as_the_cause():
    with pytest.raises(LimitExceeded, match="Order: lower `limit` to 4 or less"):
        crowd([Index("key")], scan_max=8)()


def test_listed_keys_need_no_index():
    assert crowd([])(key__in=[700, 3, 1, 3], size=1) == [1, 3]


class Invoice(Actor[tuple[str, int]]):
    customer: str = index("")

    @command
    def issue(self) -> None:
        self.customer = self.key[0]

    @query
    def latest(self) -> list[int]:
        found = Invoice.find(customer=self.customer, order_by="-key", limit=3)
        return [invoice.key[1] for invoice in found]

    @query
    def first(self) -> int:
        return Invoice.find(limit=1)[0].key[1]

    @query
    def count_by(self, start: list[str]) -> int:
        return Invoice.count(key__startswith=tuple(start))


def invoices(**options):
    fold = Folded(App(actors=[Invoice]), **options)
    for number in range(1, 13):
        fold.at(Invoice, ("ann", number)).issue()
    return fold, fold.at(Invoice, ("ann", 1))


def test_tuples_change_their_order_with_the_cluster_version():
    fold, invoice = invoices(rules=7)
    assert invoice.latest() == [9, 8, 7]

    fold.apply(EntryKind.UPGRADE, BuildRecord("", 8).encode())

    assert invoice.latest() == [12, 11, 10]


def test_parts_that_no_key_can_have_are_an_error():
    _, invoice = invoices()
    assert [invoice.count_by(start) for start in ([], ["ann"], ["an"])] == [12, 12, 0]
    with pytest.raises(ActorFailed, match="part 2 has another type"):
        invoice.count_by(["ann", "1"])
    with pytest.raises(ActorFailed, match="first parts"):
        invoice.count_by(["ann", "1", "2"])


def test_a_lookup_that_passes_half_of_its_limit_is_warned_of():
    fold, invoice = invoices()
    fold.machine._executor.context._scan_max = 20
    with pytest.warns(AppWarning, match=r'Invoice.first has reached 12 .* Index\("key"\)'):
        assert invoice.first() == 1


def test_the_key_can_only_end_an_index():
    assert crowd([Index("size", "key")])(size=1, limit=2) == [1, 3]
    for wrong, cause in (
        (Index("key", "size"), "ends with the key"),
        (Index("key", unique=True), "unique already"),
    ):
        with pytest.raises(DefinitionError, match=cause):
            crowd([wrong])


@pytest.mark.campaign
def test_a_class_beyond_the_real_limit_is_paged_once_it_has_the_index_that_is_named():
    def bank(indexes):
        class Account(Actor[int], indexes=indexes):
            @command
            def open(self, first: int, end: int) -> None:
                for key in range(first, end):
                    Account.at(key)

            @query
            def page(self, after: int) -> list[int]:
                return [each.key for each in Account.find(order_by="key", after=after, limit=100)]

        return Account

    without, indexed = bank([]), bank([Index("key")])
    fold = Folded(App(actors=[without]), strict=False)
    fold.at(without, 0).open(0, 60_000)
    with pytest.warns(AppWarning, match=r'Account.page .* Declare Index\("key"\)'):
        fold.at(without, 0).page(99)
    fold.at(without, 0).open(60_000, 100_500)
    with pytest.raises(CommandFailed, match=r'declare Index\("key"\)'):
        fold.at(without, 0).page(99)

    fold.upgrade(App(actors=[indexed]))

    assert fold.at(indexed, 0).page(99) == [*range(100, 200)]
