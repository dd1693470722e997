"""A release checks only the border of a large plain heap, and comes to the same verdict."""

import sys
from types import ModuleType

import pytest

from leftfold import Folded
from leftfold.actors.heaps import plain_heaps
from leftfold.actors.heaps.codec import Heaps
from leftfold.actors.heaps.loading import Unreadable
from leftfold.actors.machine import adoption
from leftfold.testing import UpgradeRefused

SOURCE = """
import enum
from collections import deque
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any
import attrs
from leftfold import Actor, App, command

class Side(enum.Enum):
    BUY = "buy"

@dataclass(eq=False)
class Note:
    text: Any

class Order:
    def __init__(self, book):
        self.book, self.price, self.side, self.note = book, Decimal(1), Side.BUY, Note(1)
    # order

class Book:
    def __init__(self):
        self.orders = [Order(self), Order(self)]
        self.sizes, self.rest = [1, 2], (deque([1]), {self.orders[0]}, {"a": 1})

class Market(Actor[str]):
    book: Any = None
    sizes: Any = None
    pairs: Any = None
    counts: list[int] = []
    by_id: dict[int, Order] = {}

    @command
    def open(self) -> None:
        self.book = Book()
        self.sizes, self.counts, self.by_id = self.book.sizes, [3], {1: self.book.orders[0]}
        self.pairs = [(self.book.sizes,)]

class Other(Actor[str]):
    count: int = 0

    @command
    def touch(self) -> None: ...

app = App(actors=[Market, Other], name="market")
"""
HASH = "def __hash__(self):\n        return next(NUMBERS)\nNUMBERS = iter(range(10**6))"
HARMLESS = {
    "nothing": ("# order", ""),
    "a wider type": ("counts: list[int]", "counts: list[int | str]"),
    "an opened place": ("counts: list[int]", "counts: Any"),
}
HARMFUL = {
    "a wrong item": ("counts: list[int]", "counts: list[str]"),
    "a wrong object": ("dict[int, Order]", "dict[int, int]"),
    "a shared list gets a type": ("sizes: Any", "sizes: list[int] | None"),
    "so does one in a tuple": ("pairs: Any", "pairs: list[tuple[list[int]]] | None"),
    "an unsteady hash": ("# order", HASH),
    "a member that can change": ('BUY = "buy"', 'BUY = ["buy"]'),
    "a record is declared": ("text: Any", "text: str", "count: int = 0", "n: Note | None = None"),
}
VALIDATED = "counts: list[int] = attrs.field(factory=list, validator=attrs.validators.max_len(0))"


@pytest.fixture
def build(monkeypatch):
    def build(*edits):
        source = SOURCE
        for old, new in zip(edits[::2], edits[1::2], strict=True):
            source = source.replace(old, new)
        module = ModuleType("market")
        monkeypatch.setitem(sys.modules, "market", module)
        exec(source, vars(module))  # noqa: S102
        return module, module.app.actor_type(module.Market).heaps

    return build


@pytest.fixture
def convert(build, monkeypatch):
    """Returns the new heap or the refusal, and how many whole checks it took."""

    def convert(edits, large_bytes):
        old, former = build()
        fold = Folded(old.app, strict=False)
        fold.at(old.Market, "m").open()
        _, heaps = build(*edits)
        monkeypatch.setattr(plain_heaps, "LARGE_BYTES_MIN", large_bytes)
        checks = []
        monkeypatch.setattr(Heaps, "_check", lambda *all: checks.append(1) or check(*all))
        try:
            converted, _ = heaps.take_over(fold.actor(old.Market, "m"), former)
        except Unreadable as error:
            return str(error), len(checks)
        return heaps.write(converted), len(checks)

    check = Heaps._check
    return convert


@pytest.mark.parametrize("edits", HARMLESS.values(), ids=HARMLESS.keys())
def test_a_large_plain_heap_is_not_walked_for_a_harmless_change(convert, edits):
    heap, checks = convert(edits, sys.maxsize)

    assert type(heap) is bytes and checks == 1
    assert convert(edits, 0) == (heap, 0)


@pytest.mark.parametrize("edits", HARMFUL.values(), ids=HARMFUL.keys())
def test_it_is_refused_as_a_small_one_is(convert, edits):
    refusal, _ = convert(edits, sys.maxsize)

    assert type(refusal) is str
    assert convert(edits, 0) == (refusal, 1)


@pytest.fixture
def opened(build, monkeypatch):
    monkeypatch.setattr(plain_heaps, "LARGE_BYTES_MIN", 0)
    old, _ = build()
    fold = Folded(old.app, strict=False)
    fold.at(old.Market, "m").open()
    return fold


def test_a_release_does_not_check_it_as_a_whole_afterwards(opened, build, monkeypatch):
    new, _ = build()
    checked = []
    monkeypatch.setattr(adoption, "adopt_decoded", lambda *all: checked.extend(all[-1]))

    opened.upgrade(new.app)

    assert not checked
    assert type(opened.actor(new.Market, "m").book.orders[0]) is new.Order


def test_a_new_validator_still_sees_it(opened, build):
    new, _ = build("counts: list[int] = []", VALIDATED)

    with pytest.raises(UpgradeRefused, match="Length of"):
        opened.upgrade(new.app)
