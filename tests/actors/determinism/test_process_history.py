"""A command's outcome does not depend on what its process did before, or a test says so."""

from types import ModuleType

import pytest

from leftfold import Actor, App, Folded, command, query
from leftfold.actors.testing import CommandFailed
from leftfold.testing import AppWarning

CACHING = {
    "cache": "@functools.cache\ndef table(): return load()",
    "decorated cache": "@logged\n@functools.lru_cache(8)\ndef table(): return load()",
    "method": "class T:\n @staticmethod\n @functools.cache\n def get(): return load()\ntable = T.get",
    "property": "class T:\n @functools.cached_property\n def p(self): return load()\n"
    "t = T()\ndef table(): return t.p",
    "global": "t = None\ndef table():\n global t\n if t is None: t = load()\n return t",
    "global with or": "t = 0\ndef table():\n global t\n t = t or load()\n return t",
    "dict": "t = {}\ndef table(k=1):\n if k not in t: t[k, 1] = t[k] = load()\n return t[k]",
}
NOT_CACHING = {
    "plain": "def table(): return load()",
    "counter": "n = 0\ndef table():\n global n\n n += 1\n return load()",
    "written only": "t = {}\ndef table():\n t[1] = load()\n return 3",
    "read only": "t = {1: 2}\ndef table():\n own = {}\n own[t[1]] = t[1] + load()\n return 3",
    "new object": "class T:\n @functools.cached_property\n def p(self): return load()\n"
    "def table(): return T().p",
}
COMMON = """
import functools, time
def load():
    time.perf_counter()
    return 3
def logged(function):
    return functools.wraps(function)(lambda: function())
"""
prices = ModuleType("prices")


class Cart(Actor[str]):
    @command
    def open(self) -> None: ...

    @command
    def add(self) -> int:
        return prices.table()

    @query
    def price(self) -> int:
        return prices.table()


class Marker:
    def __init__(self, number: int) -> None:
        self.number = number


MARKERS = tuple(map(Marker, range(5)))


class Order(Actor[str]):
    numbers: list[int] = []  # noqa: RUF012

    @command
    def unordered(self) -> None:
        self.numbers = [marker.number for marker in list({*MARKERS})]


class SafeOrder(Actor[str]):
    numbers: list[int] = []  # noqa: RUF012

    @command
    def ordered(self) -> None:
        self.numbers = sorted(marker.number for marker in set(MARKERS)) + list({8, 1, 5})

    @command
    def with_none(self) -> list[tuple[int, None]]:
        return list({(number, None) for number in range(5)})


def cart(source: str, rules: int = 7):
    exec(COMMON + source, vars(prices))  # noqa: S102
    ann = Folded(App(actors=[Cart]), rules=rules).at(Cart, "ann")
    ann.open()
    return ann


@pytest.mark.parametrize("source", CACHING.values(), ids=CACHING)
def test_a_command_succeeds_whether_or_not_a_query_has_filled_the_cache(source) -> None:
    warm = cart(source)
    assert warm.price() == warm.add() == 3
    with pytest.warns(AppWarning, match="W401 .* uses the clock while it fills a cache"):
        assert cart(source).add() == 3
    with pytest.raises(CommandFailed, match="A110"):
        cart(source, rules=6).add()


@pytest.mark.parametrize("source", NOT_CACHING.values(), ids=NOT_CACHING)
def test_other_functions_fail_whether_or_not_a_query_has_called_them(source) -> None:
    ann = cart(source)
    for _ in range(2):
        with pytest.raises(CommandFailed, match="A110"):
            ann.add()
        assert ann.price() == 3


def test_a_replay_in_a_test_finds_an_order_that_depends_on_addresses() -> None:
    fold = Folded(App(actors=[Order]))
    fold.at(Order, "a").unordered()
    with pytest.raises(AssertionError, match=r"history\.py:\d+ reads a set that holds a Marker"):
        fold.check_replay()


def test_a_set_whose_order_does_not_matter_is_not_reported() -> None:
    fold = Folded(App(actors=[SafeOrder]))
    fold.at(SafeOrder, "a").ordered()
    fold.check_replay()


def test_the_hash_of_none_is_no_address() -> None:
    fold = Folded(App(actors=[SafeOrder]))
    assert len(fold.at(SafeOrder, "a").with_none()) == 5
    fold.check_replay()
