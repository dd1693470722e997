"""A cached function that is given a stored object answers alike on a warm and on a restarted replica."""

from dataclasses import dataclass, field
from functools import cache, cached_property, lru_cache, partial, singledispatch, wraps
from threading import Thread
from typing import Any
from unittest import mock
from weakref import WeakMethod, ref

import cachetools
import pydantic
import pytest

from leftfold import Actor, App, Folded, Rejected, command, query


class Order:
    size = 1

    def read(self):
        return self.size

    cached = cache(read)
    cached_size = property(lru_cache(read))
    memoized = cachetools.cached(cachetools.LRUCache(4))(read)


class Numbered(Order):
    def __eq__(self, other):
        return isinstance(other, Numbered)

    def __hash__(self):
        return 7


@dataclass(eq=False)
class Line:
    size: int = 1


@dataclass(frozen=True)
class Ticket:
    order: Order


@dataclass(frozen=True)
class Money:
    cents: int


class Fee(Money):
    """It is frozen only in the fields of its base."""

    size = 1


@dataclass(frozen=True)
class Stub:
    @cached_property
    def orders(self):
        return [Order()]


@dataclass(frozen=True, eq=False)
class Sealed:
    size: int = 1


class Quote(pydantic.BaseModel, frozen=True):
    _size: int = 1

    @property
    def size(self):
        return self._size


class Traced:
    def __init__(self, function):
        self.function = function

    def __call__(self, value):
        return self.function(value)


def passed_on(function):
    @wraps(function)
    def wrapper(value):
        return function(value)

    return wrapper


@cache
def unbounded(order):
    return order.size


@lru_cache(4)
def bounded(order):
    return order.size


@passed_on
@cache
def decorated(order):
    return order.size


@Traced
@cache
def traced(order):
    return order.size


@singledispatch
def dispatched(_):
    return 0


dispatched.register(Order, cache(lambda order: order.size))
RULES = {"size": [partial(cache(lambda _, order: order.size), 1)]}


@cache
def of_stub(stub):
    return stub.orders[0].size


@cache
def of_entry(orders):
    return orders["first"].size


@cache
def through(read, *arguments):
    return read(*arguments)


@cache
def of_weak(reference):
    return reference().size


@cache
def through_weak(method):
    return method()()


@cache
def of_first(orders):
    return next(iter(orders)).size


@cache
def of_innermost(value):
    while isinstance(value, tuple):
        [value] = value
    return value.size


@cache
def of_ticket(ticket):
    return ticket.order.size


@cache
def remembered(value):
    return [value]


class Pricing:
    def __init__(self):
        self.own = lru_cache(self.uncached)

    def uncached(self, order):
        return order.size

    @staticmethod
    @cache
    def static(order):
        return order.size


class Settings:
    pass


SETTINGS, PRICING = Settings(), Pricing()
CALLS = {
    "unbounded": lambda desk: unbounded(desk.order),
    "bounded": lambda desk: bounded(desk.order),
    "decorated": lambda desk: decorated(desk.order),
    "static": lambda desk: Pricing.static(desk.order),
    "behind an object": lambda desk: traced(desk.order),
    "dispatched": lambda desk: dispatched(desk.order),
    "in a registry": lambda desk: RULES["size"][0](desk.order),
    "of an instance": lambda desk: PRICING.own(desk.order),
    "a method": lambda desk: desk.order.cached(),
    "a property": lambda desk: desk.order.cached_size,
    "a method under cachetools": lambda desk: desk.order.memoized(),
    "by keyword": lambda desk: unbounded(order=desk.order),
    "in a tuple": lambda desk: of_first((desk.order,)),
    "in a frozenset": lambda desk: of_first(frozenset([desk.order])),
    "in a frozen record": lambda desk: of_ticket(Ticket(desk.order)),
    "deep in tuples": lambda desk: of_innermost((((((((((desk.order,),),),),),),),),)),
    "in a frozendict": lambda desk: of_entry(frozendict(first=desk.order)),
    "behind a frozen record": lambda desk: of_stub(desk.stub),
    "derived from a frozen record": lambda desk: unbounded(desk.derived),
    "its slot wrapper": lambda desk: through(desk.order.__getattribute__, "size"),
    "its method": lambda desk: through(desk.order.read),
    "a weak reference": lambda desk: of_weak(ref(desk.order)),
    "a weak method": lambda desk: through_weak(WeakMethod(desk.order.read)),
    "equal to a new one": lambda desk: unbounded(desk.numbered),
    "a frozen record that is forced": lambda desk: unbounded(desk.sealed),
    "a frozen model's private part": lambda desk: unbounded(desk.quote),
    "a declared record": lambda desk: unbounded(desk.line),
}
LASTING = {
    "a number": lambda _: 1,
    "a tuple": lambda _: (1, ("a", None)),
    "a constant": lambda _: SETTINGS,
    "a class": lambda _: Order,
    "a stored frozen record": lambda desk: desk.fee,
}


class Desk(Actor[str]):
    order: Any = None
    numbered: Any = None
    fee: Any = None
    stub: Any = None
    derived: Any = None
    sealed: Sealed = field(default_factory=Sealed)
    quote: Any = field(default_factory=Quote)
    line: Line | None = None
    memo: dict = field(default_factory=dict)

    @command
    def open(self) -> None:
        self.order, self.numbered, self.line, self.fee = Order(), Numbered(), Line(), Money(5)
        self.stub, self.derived = Stub(), Fee(5)
        unbounded(self.numbered)

    @command
    def grow(self, call: str, fails: bool = False) -> int:
        for each in self.order, self.numbered, self.line, self.derived, *self.stub.orders:
            each.size += 1
        object.__setattr__(self.sealed, "size", self.sealed.size + 1)
        self.quote._size += 1
        size = CALLS[call](self)
        if fails:
            raise Rejected("no")
        return size

    @command
    def memoize(self) -> int:
        cachetools.cached(self.memo)(Order.read)(Order())
        return len(self.memo)

    @query
    def size(self, call: str) -> int:
        return CALLS[call](self)

    @query
    def remember(self, value: str) -> None:
        remembered(LASTING[value](self))
        remembered(self.order)


@pytest.fixture
def desk():
    desk = Folded(App(actors=[Desk]), strict=False).at(Desk, "d")
    desk.open()
    return desk


@pytest.mark.parametrize("call", CALLS)
def test_no_result_outlasts_its_command_or_query(desk, call):
    assert [desk.grow(call), desk.size(call), desk.grow(call)] == [2, 2, 3]
    with pytest.raises(Rejected):
        desk.grow(call, True)
    assert desk.size(call) == 3


@pytest.mark.parametrize("value", LASTING)
def test_the_results_for_other_values_stay(desk, value):
    remembered.cache_clear()
    for _ in range(3):
        desk.remember(value)
    assert remembered.cache_info().hits == 2


def test_a_stored_dict_keeps_its_entries_although_it_serves_as_a_cache(desk):
    assert [desk.memoize(), desk.memoize(), desk.memoize()] == [1, 2, 3]


@dataclass(frozen=True)
class Touchy:
    """It runs a test's code when the sweep reads its field, or hashes it."""

    size: int

    def __getattribute__(self, name):
        if name == "size":
            ACTIONS.get("read", int)()
        return object.__getattribute__(self, name)

    def __hash__(self):
        ACTIONS.get("hash", int)()
        return 1


def fail():
    raise LookupError("it is not loaded")


def in_a_thread(function):
    thread = Thread(target=function)
    thread.start()
    thread.join()


def add_keys():
    for each in SIZED:
        unbounded(each)


ACTIONS = {}
SIZED = [type("Sized", (), {"size": number}) for number in range(5)]
MISHAPS = {
    "a field raises": {"read": fail},
    "a hash raises": {"hash": fail},
    "a thread adds keys": {"read": lambda: in_a_thread(add_keys)},
    "a thread empties the cache": {"read": lambda: in_a_thread(unbounded.cache_clear)},
}


@pytest.mark.parametrize("mishap", MISHAPS)
def test_nothing_in_a_sweep_fails_a_command_or_spares_a_result(desk, mishap):
    unbounded.cache_clear()
    assert desk.grow("unbounded") == 2
    # Only the first key of a class is sure to be read.
    unbounded(dataclass(frozen=True, eq=False)(type("Unknown", (Touchy,), {}))(1))
    with mock.patch.dict(ACTIONS, MISHAPS[mishap]):
        assert [desk.grow("unbounded"), desk.grow("unbounded")] == [3, 4]
