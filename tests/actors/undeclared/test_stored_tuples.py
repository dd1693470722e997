"""Each undeclared place has its own tuple from the commit on, as it has after a restart."""

from collections import deque
from functools import partial
from typing import Any, NamedTuple

import pytest
from samples.object_worlds import Thing
from samples.restart_moments import STEPS, agreed_replies, store

from leftfold import Actor, command


class Point(NamedTuple):
    x: int
    y: int


class Empty(NamedTuple):
    pass


class Path(tuple):
    pass


ORIGIN = 0, 0
TUPLES = {
    "new": lambda _: tuple(range(2)),
    "constant": lambda _: ORIGIN,
    "named": lambda _: Point(1, 2),
    "empty": lambda _: Empty(),
    "subclass": lambda _: Path("ab"),
    "frozenset": lambda _: frozenset("ab"),
}
PLACES = {
    "field": (lambda value: value, lambda place: place),
    "attribute": (lambda value: Thing(at=value), lambda place: place.at),
    "item": (lambda value: deque([value]), lambda place: place[0]),
    "tuple": (lambda value: ((value,),), lambda place: place[0][0]),
    "key": (lambda value: {value: 1}, min),
    "part of a key": (lambda value: {(value,): 1}, lambda place: min(place)[0]),
    "member": (lambda value: {value}, min),
    "frozen member": (lambda value: frozenset([value]), min),
    "argument": (lambda value: partial(print, value), lambda place: place.args[0]),
}


class Map(Actor[str]):
    first: Any = None
    second: Any = None
    start: Any = ORIGIN

    @command
    def run(self, step: int) -> str:
        return repr(STEPS[step](self))


results = partial(agreed_replies, Map)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("kind", TUPLES)
def test_a_second_place_gets_a_copy(kind, place):
    put, get = PLACES[place]
    steps = store("first", TUPLES[kind]), store("second", lambda it: put(it.first))
    compare = lambda it: (get(it.second) == it.first, get(it.second) is it.first)
    assert results(*steps, compare)[-1] == "(True, False)"


@pytest.mark.parametrize("add", [lambda it: it.second[0].add, lambda it: it.second[1].setdefault])
def test_so_does_a_key_that_a_stored_container_gains(add):
    steps = store("first", TUPLES["new"]), store("second", lambda _: [set(), {}])
    compare = lambda it: [key is it.first for keys in it.second for key in keys]
    assert results(*steps, lambda it: add(it)(it.first), compare)[-1] == "[False]"


def test_so_does_a_default():
    assert results(lambda it: it.start is ORIGIN, lambda it: it.start is ORIGIN) == ["False"] * 2


@pytest.mark.parametrize("size", [2, 40])
@pytest.mark.parametrize("cls", [dict, set])
def test_a_rollback_puts_back_the_key_that_was_stored(cls, size):
    def remove(it):
        it.second.pop(it.first) if cls is dict else it.second.remove(it.first)
        raise LookupError

    keys = store("second", lambda _: cls(dict.fromkeys((0, number) for number in range(size))))
    count = lambda it: sum(key is it.first for key in it.second)
    assert results(store("first", TUPLES["new"]), keys, remove, count)[-1] == "0"


def test_the_copies_hold_the_same_objects():
    steps = store("first", lambda _: ((Thing(), []),)), store("second", lambda it: it.first)
    compare = lambda it: [one is other for one, other in zip(*it.first, *it.second, strict=True)]
    assert results(*steps, compare)[-1] == "[True, True]"
