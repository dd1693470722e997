"""A release that has copied a huge actor early comes to the state and the verdict of one that has not."""

import gc
import importlib.util
import sys
from contextlib import suppress

import pytest
from samples.prepared_releases import complete, prepared_release, whole_conversions

from leftfold import Folded, Rejected
from leftfold.actors import _native
from leftfold.actors.machine import adoption

SOURCE = """
import enum
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cached_property
from typing import Any, NamedTuple
import attrs
import pydantic
from sortedcontainers import SortedDict
from leftfold import Actor, App, Rejected, Table, command

class Side(enum.Enum):
    BUY = "buy"
    SELL = "sell"

@dataclass(eq=False)
class Note:
    text: Any

@dataclass(frozen=True)
class Line:
    sku: str

@dataclass
class Trade:
    sizes: list[int]

@attrs.define(eq=False)
class Quote:
    price: Any
    # quote

class Terms(pydantic.BaseModel):
    days: int = 1
    # terms

class Point(NamedTuple):
    x: Any

def rank(order): ...

class Order:
    note: Note
    def __init__(self, book):
        self.book, self.price, self.side, self.note = book, Decimal(1), Side.BUY, Note(1)
    # order

class Stop(Order): ...

class Tag:
    known = None
    # tag

class Label:
    def __init__(self, tag): self.tag = tag
    def __hash__(self): return 1

class Slotted:
    __slots__ = ("first", "second")

class Book:
    def __init__(self):
        self.orders = [Order(self), Order(self)]
        self.sizes, self.rest = [1, 2], (deque([1], 3), {self.orders[0]}, {"a": 1})
        self.ladder, self.lines, self.frozen = SortedDict({1: 2}), {Line("a")}, frozenset([Line("b")])
        self.counts, self.recent, self.groups = Counter("a"), OrderedDict(a=1, b=2), defaultdict(list)
        self.key, self.at, self.slotted, self.tags = rank, Point([1]), Slotted(), {"b", "a"}
        self.slotted.first, self.call = 1, lambda: 1
        self.quote, self.terms = Quote(self), Terms()

class Market(Actor[str]):
    book: Any = None
    sizes: Any = None
    pairs: Any = None
    counts: list[int] = []
    by_id: dict[int, Order] = {}
    names: set[str] = set()
    table: Table[int, int] = Table()
    lists: defaultdict[str, list[int]] = defaultdict(list)
    trades: list[Trade] = []

    @command
    def open(self) -> None:
        self.book = Book()
        self.sizes, self.counts, self.by_id = self.book.sizes, [3], {1: self.book.orders[0]}
        self.pairs, self.names = [(self.book.sizes,)], {"a"}
        self.table[1] = 2
        self.lists["a"].append(1)
        self.trades.append(Trade([1]))

    @command
    def run(self, code: str) -> None:
        exec(code, globals(), {"self": self, "book": self.book, "order": self.book.orders[0]})

class Other(Actor[str]):
    count: int = 0
    kept: Any = None

    @command
    def keep(self) -> None: ...

app = App(actors=[Market, Other], name="market")
"""
HASH = "def __hash__(self):\n        self.price += 1\n        return hash(self.price)"
VALIDATED = "counts: list[int] = attrs.field(factory=list, validator=attrs.validators.max_len(0))"
NEW_FIELDS = (
    *(
        "    text: Any\n",
        "    text: Any\n    side: Side = Side.SELL\n    seen: set = field(default_factory=set)\n",
    ),
    *("    sku: str\n", "    sku: str\n    price: Decimal = Decimal(2)\n"),
    *(
        "    sizes: list[int]\n\n",
        "    sizes: list[int]\n    fees: list[int] = field(default_factory=list[int])\n\n",
    ),
    *("# quote", "sizes: deque = attrs.Factory(deque)"),
    *("# terms", "names: dict = {}"),
)
WITHOUT_NOTES = ("self.side, self.note = book", "self.side, _ = book", "    note: Note\n", "")
HARMLESS = {
    "new fields in the model": NEW_FIELDS,
    "nothing": ("# order", ""),
    "a default": ("# order", "fee = 0"),
    "a new field": (
        "    pairs: Any = None\n",
        "    pairs: Any = None\n    notes: list[int] = [1]\n",
    ),
    "a new model": (
        "    pairs: Any = None\n",
        "    pairs: Any = None\n    other: Book = field(default_factory=Book)\n",
    ),
    "a removed field": (
        "    names: set[str] = set()\n",
        "",
        "self.pairs, self.names =",
        "self.pairs, _ =",
        '"market")',
        '"market", removed=["Market.names"])',
    ),
    "a renamed attribute": (
        *("self.price, self.side,", "self.limit, self.side,"),
        *('"market")', '"market", renamed={"Order.price": "limit"})'),
    ),
    "a dropped attribute": (*WITHOUT_NOTES, '"market")', '"market", removed=["Order.note"])'),
    "a wider type": ("counts: list[int]", "counts: list[int | str]"),
    "an opened place": ("counts: list[int]", "counts: Any"),
}
HARMFUL = {
    "a lost field": (
        "    names: set[str] = set()\n",
        "",
        "self.pairs, self.names =",
        "self.pairs, _ =",
    ),
    "a lost attribute": WITHOUT_NOTES,
    "a wrong item": ("counts: list[int]", "counts: list[str]"),
    "a wrong object": ("dict[int, Order]", "dict[int, int]"),
    "a shared list gets a type": ("sizes: Any", "sizes: list[int] | None"),
    "so does one in a tuple": ("pairs: Any", "pairs: list[tuple[list[int]]] | None"),
    "an unsteady hash": ("# order", HASH),
    "a member that can change": ('BUY = "buy"', 'BUY = ["buy"]'),
    "a member is gone": ('    BUY = "buy"\n', ""),
    "a function is gone": ("def rank(", "def other("),
    "a function cannot be stored": ("def rank(order): ...", "rank = (n for n in ()).send"),
    "a frozen member can change": ("frozen=True", "unsafe_hash=True"),
    "an attribute is new": ("# order", "    self.fee = 0"),
    "a new field has no default": ("    text: Any\n", "    text: Any\n    fee: int\n"),
    "a record is declared": ("text: Any", "text: str", "count: int = 0", "n: Note | None = None"),
    "a validator": ("counts: list[int] = []", VALIDATED),
    "a hook": (
        "sizes: list[int]\n",
        "sizes: list[int]\n    def __post_init__(self): self.sizes = []\n",
    ),
}
CHANGES = (
    "order.price += 1",
    "del order.note",
    "order.__dict__ = {'side': Side.SELL, **vars(order)}",
    "order.note.text = book.orders[1].note",
    "order.note.late = book.quote.price = 1; book.terms.days = 2",
    "book.orders.append(Order(book)); book.orders.reverse()",
    "book.rest[0].extend([2, 3, 4]); book.rest[1].add(book.orders[1]); book.rest[2].clear()",
    "book.ladder[0] = order; book.lines.add(Line('c')); book.frozen |= {Line('d')}",
    "book.counts.update('ab'); book.recent.move_to_end('a'); book.groups[order].append(1)",
    "book.tags.remove('b'); book.tags.add('b'); book.at.x.append(book.call)",
    "del book.slotted.first; book.slotted.second = book",
    "self.counts.append(1); self.names.clear(); del self.table[1]; self.table[2] = 3",
    "self.lists['b'].append(2); self.trades[0].sizes.append(2); self.trades.append(Trade([]))",
    "self.trades *= 2",
    "self.book = Book()",
    "book.orders.pop().note.text = Trade([1])",
    "order.__class__ = Stop",
    "order.price = 7; raise Rejected('undone')",
    "Other.at('o').kept = book.orders.pop().note",
)
BEYOND_THE_COPY = ("order.trade = Trade([1])",)


@pytest.fixture
def build(monkeypatch, tmp_path_factory):
    def build(*edits):
        source = SOURCE
        for old, new in zip(edits[::2], edits[1::2], strict=True):
            assert old in source
            source = source.replace(old, new)
        path = tmp_path_factory.mktemp("market") / "market.py"
        path.write_text(source)
        spec = importlib.util.spec_from_file_location(path.stem, path)
        module = importlib.util.module_from_spec(spec)
        monkeypatch.setitem(sys.modules, path.stem, module)
        spec.loader.exec_module(module)
        return module

    return build


def opened(build):
    old = build()
    fold = Folded(old.app, strict=False)
    fold.at(old.Market, "m").open()
    return fold, fold.at(old.Market, "m")


def outcome(fold):
    return fold.machine.refused_build, fold.machine.state_digest()


def released(build, edits=(), change="pass", earlier="pass", *, is_prepared):
    """The outcome, and how many heaps the switch has converted whole."""
    fold, market = opened(build)
    market.run(earlier)
    with whole_conversions() as load, prepared_release(fold, build(*edits).app):
        complete(fold) if is_prepared else fold.machine.stop_preparing()
        with suppress(Rejected):
            market.run(change)
    return outcome(fold), sum(call.args[0]._cls.__name__ == "Market" for call in load.mock_calls)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("edits", HARMLESS.values(), ids=HARMLESS.keys())
def test_the_switch_takes_the_copy_after_a_harmless_release(build, edits):
    (refusal, digest), conversions = released(build, edits, is_prepared=False)

    assert (refusal, conversions) == ("", 1)
    assert released(build, edits, is_prepared=True) == (("", digest), 0)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("edits", HARMFUL.values(), ids=HARMFUL.keys())
def test_a_harmful_one_is_refused_for_the_same_reason(build, edits):
    (refusal, digest), _ = released(build, edits, is_prepared=False)

    assert refusal
    assert released(build, edits, is_prepared=True)[0] == (refusal, digest)


@pytest.mark.parametrize(
    ("earlier", "change", "is_refused"),
    [
        ("pass", "for each in book.orders: del each.note", False),
        ("for each in book.orders: del each.note", "order.note = 1", True),
    ],
)
def test_only_the_final_objects_decide_whether_a_value_is_dropped(
    build, earlier, change, is_refused
):
    (refusal, digest), _ = released(build, WITHOUT_NOTES, change, earlier, is_prepared=False)

    assert bool(refusal) == is_refused
    assert released(build, WITHOUT_NOTES, change, earlier, is_prepared=True)[0] == (refusal, digest)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("change", (*CHANGES, *BEYOND_THE_COPY))
def test_the_copy_follows_a_command_or_is_given_up(build, change):
    (_, digest), _ = released(build, NEW_FIELDS, change, is_prepared=False)

    conversions = int(change in BEYOND_THE_COPY)
    assert released(build, NEW_FIELDS, change, is_prepared=True) == (("", digest), conversions)


@pytest.mark.parametrize("is_prepared", [False, True])
def test_each_object_gets_its_own_default_and_a_write_to_it_is_undone(build, is_prepared):
    fold, market = opened(build)
    new = build(*NEW_FIELDS)
    with prepared_release(fold, new.app):
        complete(fold) if is_prepared else fold.machine.stop_preparing()
        market.run("order.note.text = 2")
    writes = "order.note.seen.add(1); book.quote.sizes.append(2); book.terms.names[3] = 4"
    writes += "; self.trades[0].fees.append(5)"

    with pytest.raises(Rejected):
        fold.at(new.Market, "m").run(
            f"{writes}; book.orders[1].note.seen.add(6); raise Rejected('')"
        )
    fold.at(new.Market, "m").run(writes)

    actor = fold.actor(new.Market, "m")
    notes = [vars(order.note) for order in actor.book.orders]
    side = new.Side.SELL
    assert notes == [
        {"text": 2, "side": side, "seen": {1}},
        {"text": 1, "side": side, "seen": set()},
    ]
    assert ([*actor.book.quote.sizes], actor.book.terms.names) == ([2], {3: 4})
    assert (actor.trades[0].fees, new.Terms().names) == ([5], {})


def test_a_default_that_objects_may_share_is_left_to_the_switch(build):
    edits = "# quote", "line: Any = Line('shared')"

    unprepared = released(build, edits, is_prepared=False)

    assert not unprepared[0][0]
    assert released(build, edits, is_prepared=True) == unprepared


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "change",
    [
        "list.append(book.sizes, 3)",
        "deque.pop(book.rest[0])",
        "dict.__setitem__(book.rest[2], 'b', 2)",
        "list.__setitem__(book.sizes, 0, 9)",
        "defaultdict.__setattr__(book.groups, 'default_factory', set)",
    ],
)
def test_the_copy_follows_a_write_past_the_undo_log(build, change):
    unprepared, _ = released(build, change=change, is_prepared=False)

    assert released(build, change=change, is_prepared=True) == (unprepared, 0)


CACHING_HASHES = {
    "an attribute": "def __hash__(self):\n        self.known = 1\n        return 1",
    "a frozen one": "def __hash__(self): return object.__setattr__(self, 'known', 1) or 1",
    "a property": "def __hash__(self): return self.known[0]\n    known = cached_property(lambda _: [1])",
}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("method", CACHING_HASHES.values(), ids=CACHING_HASHES.keys())
@pytest.mark.parametrize("is_in_old_build", [True, False])
def test_a_hash_that_caches_itself_leaves_the_same_state(build, method, is_in_old_build):
    """A commit hashes the parts of a key, and the last round hashes the keys of a dropped set."""
    edits = "# tag", method
    original = (lambda *more: build(*edits, *more)) if is_in_old_build else build

    def after_release(is_prepared):
        fold, market = opened(original)
        market.run("book.tag = Tag(); book.dropped = set()")
        with prepared_release(fold, build(*edits).app):
            market.run("pass" if is_in_old_build else "book.dropped.add(book.tag)")
            complete(fold) if is_prepared else fold.machine.stop_preparing()
            market.run("book.label = Label(book.tag); book.labels = {book.label}")
            market.run("del book.dropped, book.label, book.labels")
        return outcome(fold)

    assert after_release(is_prepared=True) == after_release(is_prepared=False)


def test_a_declared_record_inside_of_an_undeclared_object_ends_the_first_round(build):
    changes = {"earlier": "order.trade = Trade([1])", "change": "order.trade.sizes.append(2)"}

    unprepared = released(build, **changes, is_prepared=False)

    assert released(build, **changes, is_prepared=True) == unprepared


@pytest.mark.parametrize("change", (*CHANGES, "self.other.orders[0].price += 1"))
def test_a_command_on_the_copy_is_undone(build, change):
    fold, _ = opened(build)
    new = build(*HARMLESS["a new model"])
    with prepared_release(fold, new.app):
        complete(fold)
    graph_codec = fold.app.actor_type(new.Market).graph_codec
    before = graph_codec.write(fold.actor(new.Market, "m"))

    with pytest.raises(Rejected):
        fold.at(new.Market, "m").run(f"{change}; raise Rejected('undone')")

    assert graph_codec.write(fold.actor(new.Market, "m")) == before


def test_the_switch_neither_reads_nor_checks_what_has_stayed(build, monkeypatch):
    fold, market = opened(build)
    market.run("book.orders += [Order(book) for _ in range(100)]")
    checked = []
    monkeypatch.setattr(adoption, "adopt_decoded", lambda *all: checked.extend(all[-1]))
    new = build()

    with prepared_release(fold, new.app):
        complete(fold)
        market.run("order.price += 1")
        prices = [each.price for each in gc.get_objects() if type(each) is new.Order]

    orders = fold.actor(new.Market, "m").book.orders
    kept = {*map(id, prices)}
    assert [id(order.price) in kept for order in orders] == [False] + [True] * 101
    assert not checked


@pytest.mark.later_cases_long
@pytest.mark.parametrize("slices", [1, 6, 12, 100])
def test_an_abandoned_copy_is_freed_without_a_collection(build, slices):
    fold, _ = opened(build)
    new = build()
    gc.collect()
    owned = _native.count_owned()

    with prepared_release(fold, new.app) as begun:
        for _ in range(slices):
            fold.machine.prepare_slice(4)
        fold.machine.stop_preparing()
        for copy in begun.copies.values():
            copy.early_copies.clear()

        assert not any(type(each) is new.Order for each in gc.get_objects())
        assert _native.count_owned() == owned


SPOILED_KEYS = (
    "dropped.held = {key}",
    "dropped.held = {key: [kept]}",
    "dropped.held = [kept, frozenset([key])]",
    "dropped.held = OrderedDict({key: kept})",
    "dropped.text[key] = kept",
    "dropped.me = dropped; dropped.held = [[kept], {key}]",
)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("write", SPOILED_KEYS)
@pytest.mark.parametrize("is_prepared", [False, True])
def test_a_dropped_object_may_hold_a_key_that_cannot_be_hashed(build, write, is_prepared):
    """The copy refers to that object, so the commit cannot tell that it is garbage."""
    fold, market = opened(build)
    market.run("book.dropped = Note({})")
    new = build()
    with prepared_release(fold, new.app):
        complete(fold) if is_prepared else fold.machine.stop_preparing()
        market.run(
            "dropped, key, kept = book.dropped, Line('a'), [[1]]; del book.dropped; "
            f"{write}; book.kept = kept, kept; vars(key).clear()"
        )
        with pytest.raises(Rejected):
            market.run("book.kept[0][0].append(2); raise Rejected('undone')")

    first, second = fold.actor(new.Market, "m").book.kept
    assert first == [[1]] and first is second
