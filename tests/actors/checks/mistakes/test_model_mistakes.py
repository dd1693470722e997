"""A domain model that would act otherwise than in plain Python, or after a restart, is refused. Its near
neighbors give the answers of plain Python."""

import importlib.util
import sys
from itertools import count
from textwrap import indent

import pytest
from samples.object_worlds import restart

from leftfold import ActorFailed, DefinitionError, Folded

MODEL = """
from copy import copy, deepcopy
from functools import cache, lru_cache
from heapq import heappush
from typing import Any, NamedTuple
from leftfold import Actor, App, command
{top}
class Model:
    def __init__(self, n=1):
{init}
    def step(self):
{step}
"""
APP = """
class Holder(Actor[str]):
    model: {hint} = None
    @command
    def begin(self) -> None:
        self.model = Model()
    @command
    def step(self) -> str:
        return str(self.model.step())
app = App(actors=[Holder], scratch={scratch})
"""
NEW = """
class Rate:
    only, percent = None, 0
    def __new__(cls):
        if cls.only is None:
            cls.only = super().__new__(cls)
        return cls.only
    def raised(self):
        self.percent += 1
        return self.percent
    def measure(self, text):
        self.at = 0
        self.at += len(text)
        return self.at
"""
RATE = """
class Rate{bases}:
    all = {{}}
    def __init__(self, *_):
        self.load()
        self.uses = 0
    def load(self):
        self.percent = 5
    {member}
"""
ONCE = """
class Once(type):
    made = {}
    def __call__(cls):
        if cls not in cls.made:
            cls.made[cls] = super().__call__()
        return cls.made[cls]
"""
FLYWEIGHT = """def __new__(cls, name):
        if name not in cls.all:
            made = super().__new__(cls)
            cls.all[name] = made
        return cls.all[name]"""
GETTER = """@classmethod
    def get(cls):
        if "one" not in cls.all:
            cls.all["one"] = cls()
        return cls.all["one"]"""
CACHED = (
    "@cache\n    def doubled(self): return 2 * self.read()\n    def read(self): return self.percent"
)
TARIFF = """
class Tariff:
    def __init__(self):
        self.percent, self.tags = 5, []
    def tag(self):
        other = Tariff()
        other.tags.append("own")
        return other
@cache
def usual(): return Tariff()
"""
MONEY = """
class Money:
    def __init__(self, cents):
        self.cents = cents
    def take(self, other):
        self.cents -= other.cents
@cache
def fee(): return Money(5)
"""
PAYMENTS = """
class Till:
    @classmethod
    def pay(cls, purse, price): purse.cents -= price.cents
    @staticmethod
    def charge(price, purse): purse.cents -= price.cents
    def debit(self, purse): purse.cents -= 1
class Quote:
    def debit(self, price): return price.cents
    def settle(self, price): return price.cents
def settle(purse): purse.cents -= 1
def split(low, high, purse, price): purse.cents -= price.cents
def raised(price):
    price = copy(price)
    price.cents += 1
def reduced(price):
    price = Money(price.cents)
    price.take(Money(1))
"""
MENU = """
class Menu:
    def __init__(self):
        self.prices, self.is_loaded = {}, False
        self.vat = 20
    def add(self, name, cents):
        self.prices[name] = cents
    def price(self, name):
        if not self.is_loaded:
            self.load()
            self.is_loaded = True
        return self.prices[name]
    def load(self):
        self.prices["tea"] = 3
    @property
    def vat(self): return self._vat
    @vat.setter
    def vat(self, percent): self._vat = percent
@cache
def menu(): return Menu()
menu().add("cake", 4)
"""


def rate(member="", bases=""):
    return RATE.format(member=member, bases=bases)


def model(top="", init="pass", step="pass"):
    return MODEL.format(top=top, init=indent(init, " " * 8), step=indent(step, " " * 8))


def raising(top, call):
    return model(top, f"self.rate = {call}", f"self.rate.percent += 1\nreturn {call}.percent")


TUPLES = "gives each place its own tuple"
REFUSED = {
    "a tuple in a list": (
        model("HOME = (0, 0)", "self.path = [HOME]", "return any(p is HOME for p in self.path)"),
        "the state would hold a copy of HOME",
    ),
    "a tuple that ends a chain": (
        model("NIL = (None,)", "self.cell = (1, NIL)", "return self.cell[1] is not NIL"),
        "the state would hold a copy of NIL",
    ),
    "two attributes": (
        model("", "self.start = n, n\nself.at = self.start", "return self.at is self.start"),
        TUPLES,
    ),
    "an item": (
        model(
            init="self.all = [(n, k) for k in range(2)]\nself.best = self.all[0]",
            step="return [each is self.best for each in self.all]",
        ),
        TUPLES,
    ),
    "a heap": (
        model(
            init="self.heap = []\nself.last = entry = (n, 'a')\nheappush(self.heap, entry)",
            step="return self.heap[0] is self.last",
        ),
        TUPLES,
    ),
    "a NamedTuple": (
        model(
            "class Spot(NamedTuple):\n    x: int",
            "self.start = self.at = Spot(n)",
            "return self.at is self.start",
        ),
        "its own Spot",
    ),
}
SHARING = {
    "__new__": raising(NEW, "Rate()"),
    "not stored": model(NEW, step="return Rate().raised()"),
    "flyweight": raising(rate(FLYWEIGHT), "Rate('a')"),
    "metaclass": raising(ONCE + rate(bases="(metaclass=Once)"), "Rate()"),
    "class method": raising(rate(GETTER), "Rate.get()"),
    "a new one that is the old one": model(
        NEW, step="rate = Rate()\nrate.percent += 1\nreturn Rate().percent"
    ),
    "a part of a shallow copy": model(
        TARIFF, step="own = copy(usual())\nown.tags += [1]\nreturn usual().tags"
    ),
    "a variable for either": model(
        TARIFF, step="own = Tariff()\nown = usual()\nown.percent += 1\nreturn own.percent"
    ),
    "one of a class with other objects": model(
        MONEY, "self.own = Money(9)", "fee().cents += 1\nreturn fee().cents"
    ),
    "a given part of a shallow copy": model(
        MONEY.replace("Money(5)", "Money([5])"),
        step="own, more = copy(fee()), [1]\nown.cents += more\nreturn fee().cents",
    ),
    "a repeated part of a shallow copy": model(
        TARIFF.replace("5, []", "5, [1]"),
        step="own = copy(usual())\nown.tags *= 2\nreturn usual().tags",
    ),
    "a method of one of a class with other objects": model(
        MONEY, "self.own = Money(9)", "fee().take(self.own)\nreturn fee().cents"
    ),
    "one of those that a class method gets": model(
        MONEY + "class Till:\n    @classmethod\n    def pay(cls, purse): purse.cents -= 1",
        "self.own = Money(9)",
        "Till.pay(fee())\nreturn fee().cents",
    ),
    "one of those that is passed on": model(
        MONEY + "def pay(cents, purse): purse.take(Money(cents))",
        step="purse = fee()\npay(1, purse=purse)\nreturn purse.cents",
    ),
    "a method with the name of a set's": model(
        MENU, step="menu().add('pie', 5)\nreturn menu().prices"
    ),
    "a setter": model(MENU, step="menu().vat += 1\nreturn menu().vat"),
    "cached maker": raising(rate() + "\n@cache\ndef get(): return Rate()", "get()"),
    "identity of a singleton": model(NEW, "self.rate = Rate()", "return self.rate is Rate()"),
}
"""Each changes an object that all callers get."""
ACCEPTED = {
    "a tuple as a default": model(
        "NIL = (None,)\ndef bare(cell=NIL):\n    return cell is NIL",
        "self.cells = {}",
        "return self.cells.get(1, NIL) is NIL, bare()",
    ),
    "a singleton of the import": model(
        NEW + "ONLY = Rate()", "self.rate = Rate()", "return self.rate is Rate()"
    ),
    "a singleton that is only read": model(rate(GETTER), step="return Rate.get().percent"),
    "one that only counts": model(
        rate(GETTER), step="Rate.get().uses += 1\nreturn Rate.get().percent"
    ),
    "a new object of its class": model(TARIFF, step="return usual().tag().tags, usual().tags"),
    "a copy of it": model(
        TARIFF, step="own = copy(usual())\nown.percent = usual().percent + 1\nreturn own.percent"
    ),
    "a number of a copy": model(
        TARIFF, step="own = copy(usual())\nown.percent += usual().percent\nreturn own.percent"
    ),
    "a given number of a copy": model(
        MONEY, "self.tip = n", "own = copy(fee())\nown.cents += self.tip\nreturn own.cents"
    ),
    "a declared number of a copy": model(
        "from dataclasses import dataclass, replace\n@dataclass\nclass Fee:\n    cents: int\n"
        "@cache\ndef fee(n): return Fee(n)",
        step="own = replace(fee(2))\nown.cents *= 2\nreturn own.cents",
    ),
    "a method with the name of another class's": model(
        MONEY.replace("def take", "def add(self, n): return Money(self.cents + n)\n    def take")
        + "class Purse:\n    def add(self, n): self.money.cents += n",
        "self.purse = Purse()\nself.purse.money = Money(9)",
        "self.purse.add(1)\nreturn fee().add(self.purse.money.cents).cents",
    ),
    "a method with the name of its maker": model(
        MONEY + "class Till:\n    def fee(self): return self.money",
        "self.till = Till()\nself.till.money = Money(99)",
        "self.till.fee().take(fee())\nreturn self.till.money.cents",
    ),
    **{
        f"it is only the price in {call}": model(
            MONEY + PAYMENTS, "self.own = Money(99)", f"{call}\nreturn self.own.cents"
        )
        for call in (
            "Till.pay(self.own, fee())",
            "Till().charge(fee(), self.own)",
            "Till().debit(self.own), Quote().debit(fee())",
            "settle(self.own), Quote().settle(fee())",
            "split(*(1, 2), self.own, fee())",
            "raised(fee())",
            "reduced(fee())",
        )
    },
    "a deep copy of it": model(
        TARIFF, step="own = deepcopy(usual())\nown.tags.append(1)\nreturn own.tags, usual().tags"
    ),
    "a stored object of its class": model(
        MONEY,
        "self.own = Money(99)",
        "self.own.take(fee())\nself.own.cents -= 1\nreturn self.own.cents",
    ),
    "a method that only the import calls": model(
        MENU, "self.seen = set()", "self.seen.add(1)\nreturn menu().prices['cake']"
    ),
    "one that loads itself once": model(MENU, step="return menu().price('tea')"),
    "a setter that only its constructor uses": model(MENU, step="return menu().vat"),
    "one that starts afresh": model(NEW, step="return Rate().measure('ab')"),
    "another class's attribute": model(
        rate(GETTER), "self.percent = 1", "self.percent += Rate.get().percent\nreturn self.percent"
    ),
    "lists": model("", "self.start = [n]\nself.at = self.start", "return self.at is self.start"),
    "a tuple or a sentinel": model(
        "NOWHERE = object()",
        "self.at = n, n\nself.none = NOWHERE",
        "self.at, was = self.none, self.at is self.none\nreturn was",
    ),
    "a cache of what stays": model(
        "class Rate:\n    def __init__(self): self.percent, self.uses = 5, 0\n    " + CACHED,
        "self.rate = Rate()",
        "self.rate.uses += 1\nreturn self.rate.doubled(), self.rate.uses",
    ),
}
WITH_SCRATCH = {
    "a singleton that is only read",
    "one that only counts",
    "one that loads itself once",
    "one that starts afresh",
    "another class's attribute",
}


@pytest.fixture
def load(tmp_path, monkeypatch):
    numbers = count()

    def load(source):
        path = tmp_path / f"modelled_{next(numbers)}.py"
        path.write_text(source)
        spec = importlib.util.spec_from_file_location(path.stem, path)
        monkeypatch.setitem(sys.modules, path.stem, importlib.util.module_from_spec(spec))
        spec.loader.exec_module(sys.modules[path.stem])
        return sys.modules[path.stem]

    return load


@pytest.mark.parametrize("hint", ["Model | None", "Any"])
@pytest.mark.parametrize(("source", "problem"), REFUSED.values(), ids=REFUSED)
def test_it_is_refused(load, source, problem, hint):
    with pytest.raises(DefinitionError) as refusal:
        load(source + APP.format(hint=hint, scratch=[]))
    assert problem in str(refusal.value)


@pytest.mark.parametrize("hint", ["Model | None", "Any"])
@pytest.mark.parametrize("source", SHARING.values(), ids=SHARING)
def test_a_change_to_a_shared_object_fails(load, source, hint):
    module = load(source + APP.format(hint=hint, scratch=[]))
    holder = Folded(module.app, strict=False).at(module.Holder, "k")
    with pytest.raises(ActorFailed, match=r"ModuleChanged|cannot be stored"):
        holder.begin(), holder.step()


@pytest.mark.parametrize("name", ACCEPTED)
def test_it_answers_as_in_plain_python(load, name):
    source, scratch = ACCEPTED[name], "[__name__]" if name in WITH_SCRATCH else "[]"
    plain = load(source).Model()
    module = load(source + APP.format(hint="Model | None", scratch=scratch))
    fold = Folded(module.app, strict=False)
    holder = fold.at(module.Holder, "k")
    holder.begin()
    for _ in range(2):
        assert [holder.step(), holder.step()] == [str(plain.step()), str(plain.step())]
        restart(fold)
