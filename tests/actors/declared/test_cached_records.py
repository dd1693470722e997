"""In an app that declares all its state, a cache answers alike on a warm and on a restarted replica,
wherever it is kept, whichever library has made it, and whatever its keys do."""

import copyreg
import gc
import subprocess
import sys
import threading
from collections import OrderedDict, UserDict, UserString, defaultdict, deque
from copy import copy
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from functools import cache, lru_cache
from http import HTTPStatus
from ipaddress import IPv4Address
from unittest import mock
from weakref import WeakSet

import cachetools
import cachetools.func
import pytest
from samples.object_worlds import restart

from leftfold import Actor, App, Folded, Rejected, command, query
from leftfold.actors import _native
from leftfold.actors.protocol.rules import CACHES_SWEPT
from leftfold.actors.undeclared.hashing import cached_results


@dataclass(eq=False)
class Line:
    size: int = 1


@dataclass(unsafe_hash=True)
class Item:
    id: int = 0
    size: int = field(default=1, compare=False)


@dataclass(unsafe_hash=True)
class Parcel:
    """Its hash changes with it."""

    size: int = 1


@dataclass(frozen=True)
class Money:
    cents: int


def size_of(record):
    return record.size


@cache
def annotated(line: Line) -> int:
    return line.size


@cache
def of_actor(till):
    return till.line.size


@cache
def pricer(_region):
    return cache(size_of)


@cache
def remembered(*values):
    return values


def with_attributes_of(other, function):
    """A decorator may pass on the methods of an inner cache, and an outer one then copies them."""
    function.cache_info = other.cache_info
    function.cache_clear = other.cache_clear
    return function


class Pricing:
    shared = cachetools.LRUCache(8)

    def __init__(self):
        self.own = {}

    @cachetools.cachedmethod(lambda self: self.shared)
    def by_class(self, record):
        return record.size

    @cachetools.cachedmethod(lambda self: self.own)
    def by_instance(self, record):
        return record.size


class Elsewhere:
    """Only a library's table holds its cache."""


PRICING = Pricing()
TABLE = {number: size_of for number in range(5000)} | {"last": cache(size_of)}
QUEUE = deque([cache(size_of)])
copyreg.pickle(Elsewhere, cache(size_of))
MAPPINGS = {
    "dict": {},
    "OrderedDict": OrderedDict(),
    "defaultdict": defaultdict(),
    "UserDict": UserDict(),
    "Cache": cachetools.Cache(8),
    "FIFOCache": cachetools.FIFOCache(8),
    "LFUCache": cachetools.LFUCache(8),
    "LRUCache": cachetools.LRUCache(8),
    "sizes": cachetools.LRUCache(800, getsizeof=abs),
    "TTLCache": cachetools.TTLCache(8, 600, timer=int),
}
CACHES = {
    "cache": cache(size_of),
    "lru_cache": lru_cache(4)(size_of),
    "with another's methods": with_attributes_of(lru_cache(size_of), lru_cache(size_of)),
    "annotated": annotated,
    "in a large table": lambda record: TABLE["last"](record),
    "in a deque": lambda record: QUEUE[0](record),
    "in a library": lambda record: copyreg.dispatch_table[Elsewhere](record),
    "made by a handler": lambda record: pricer("north")(record),
    **{name: cachetools.cached(each)(size_of) for name, each in MAPPINGS.items()},
    "locked": cachetools.cached(cachetools.LRUCache(8), lock=threading.Lock())(size_of),
    "cachetools.func": cachetools.func.lru_cache(size_of),
    "cachetools.func without a limit": cachetools.func.lru_cache(None)(size_of),
    "a method of a global": lambda record: PRICING.by_instance(record),
    "a method of a passing object": lambda record: Pricing().by_class(record),
}

VALUES = {
    "a Decimal": Decimal,
    "a date": date.fromordinal,
    "an address": IPv4Address,
    "a member": lambda number: (HTTPStatus.OK, number),
    "a frozen record": Money,
    "a frozen record with a dict": lambda number: copy(Money(number)),
    "a frozenset": lambda number: frozenset([Money(number)]),
    "a constant": lambda number: (PRICING, number),
}


class Till(Actor[str]):
    line: Line = field(default_factory=Line)
    item: Item = field(default_factory=Item)
    parcel: Parcel = field(default_factory=Parcel)

    @command
    def grow(self, cached: str, record: str, fails: bool = False) -> int:
        for each in self.line, self.item, self.parcel:
            each.size += 1
        size = CACHES[cached](getattr(self, record))
        if fails:
            raise Rejected("no")
        return size

    @query
    def size(self, cached: str, record: str) -> int:
        return CACHES[cached](getattr(self, record))

    @command
    def grow_whole(self) -> int:
        self.line.size += 1
        return of_actor(self)

    @command
    def count(self, number: int) -> None:
        remembered(number, ("a", None), Line)

    @command
    def remember(self, key: str, number: int) -> None:
        remembered(VALUES[key](number))


def new_till(**options):
    fold = Folded(App(actors=[Till]), strict=False, **options)
    assert not fold.app.shapes.has_undeclared_locations
    return fold, fold.at(Till, "t")


@pytest.mark.parametrize("cached", CACHES)
def test_each_answer_is_that_of_the_uncached_function(cached):
    fold, till = new_till()
    for size, record in enumerate(["line", "line", "item", "item", "parcel", "parcel"], 2):
        assert till.grow(cached, record) == size
        with pytest.raises(Rejected):
            till.grow(cached, record, True)
        assert till.size(cached, record) == size
    restart(fold)
    assert till.grow(cached, "item") == 8


def test_a_function_of_the_actor_itself_is_swept():
    _, till = new_till()
    assert [till.grow_whole(), till.grow_whole()] == [2, 3]


def test_only_the_rules_of_version_17_drop_a_result():
    _, till = new_till(rules=CACHES_SWEPT - 1)
    assert [till.grow("cache", "line"), till.grow("cache", "line")] == [2, 2]
    assert CACHES["cache"].cache_info().currsize
    new_till()[1].count(0)
    assert not CACHES["cache"].cache_info().currsize


def test_scalars_never_start_a_sweep():
    with mock.patch.object(cached_results, "sweep", wraps=cached_results.sweep) as sweep:
        _, till = new_till()
        till.count(0)
        till.count(1)
        sweep.reset_mock()
        for number in range(2, 50):
            till.count(number)
    assert not sweep.called


@pytest.mark.parametrize("key", VALUES)
def test_python_judges_only_the_first_values_of_a_class(key):
    _, till = new_till()
    remembered.cache_clear()
    till.remember(key, 1)
    till.remember(key, 2)
    with mock.patch.object(cached_results, "_can_change") as can_change:
        for number in range(3, 10):
            till.remember(key, number)
    assert not can_change.called
    assert remembered.cache_info().currsize == 9


def test_a_class_that_was_in_a_key_is_freed_and_forgotten():
    _, till = new_till()
    cls = type("Passing", (), {})
    address = id(cls)
    remembered(cls())
    till.count(0)
    assert address in _native.owned_state_classes
    remembered.cache_clear()
    del cls
    gc.collect()
    assert address not in _native.owned_state_classes


def test_a_class_that_a_release_may_adopt_is_judged_each_time():
    _, till = new_till()
    remembered(UserString("a"))
    till.count(0)
    assert id(UserString) not in _native.owned_state_classes


class Zone:
    """No field declares it."""

    def __init__(self, inside):
        self.inside = inside

    def __eq__(self, other):
        return self.inside == other.inside

    def __hash__(self):
        return hash(self.inside)


@pytest.mark.parametrize(("inside", "is_kept"), [("north", True), (Line(), False)])
def test_an_object_that_is_no_state_keeps_its_result_unless_it_wraps_some(inside, is_kept):
    with mock.patch.object(cached_results, "_apps", WeakSet()):
        _, till = new_till()
        cached = cache(lambda zone: 1)
        cached(Zone(inside))
        till.count(0)

    assert cached.cache_info().currsize == is_kept


def test_hypothesis_can_still_explain_a_failure():
    """It traces only with this id."""
    assert sys.monitoring.get_tool(3) != "leftfold"


def test_a_cache_that_is_older_than_the_import_of_leftfold_is_swept(tmp_path):
    (tmp_path / "early.py").write_text(EARLY)
    output = subprocess.check_output([sys.executable, "early.py"], cwd=tmp_path, text=True)
    assert output == "(2, 2) (3, 3)\n"


EARLY = """
import dataclasses, functools, cachetools

first = functools.cache(lambda line: line.size)
second = cachetools.cached({})(lambda line: line.size)

from leftfold import Actor, App, Folded, command

@dataclasses.dataclass(eq=False)
class Line:
    size: int = 1

class Till(Actor[str]):
    line: Line = dataclasses.field(default_factory=Line)

    @command
    def grow(self) -> tuple[int, int]:
        self.line.size += 1
        return first(self.line), second(self.line)

till = Folded(App(actors=[Till], scratch=["__main__.second"]), strict=False).at(Till, "t")
print(till.grow(), till.grow())
"""
