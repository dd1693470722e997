"""A lambda or an inner function is an object like any other, whether or not a replica has restarted."""

from collections import defaultdict
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any

import pytest
from samples.object_worlds import Thing, restart
from samples.restart_moments import STEPS, agreed_replies, store

from leftfold import Actor, App, Folded, command, query
from leftfold.actors.undeclared.naming.names import Names


def new_lambda():
    return lambda: 0


def new_inner():
    def inner(number: int = ...) -> int: ...

    inner.__defaults__ = None
    return inner


@dataclass(frozen=True)
class Rule:
    function: Any


class Rules:
    static = staticmethod(lambda: 0)
    getter = property(lambda self: 0)

    def __init__(self, rule=lambda: 0):
        self.rule = rule


RULES = {"a": lambda: 0, "b": lambda: 0, "others": [lambda: 0, Rules(lambda: 0)]}
MADE = new_lambda(), new_lambda(), new_inner(), partial(lambda: 0), frozenset([lambda: 0])


def all_kept():
    listed, rules = RULES["others"]
    of_class = Rules.static, Rules.getter.fget, Rules().rule
    return [
        RULES["a"],
        RULES["b"],
        listed,
        rules.rule,
        *of_class,
        *MADE[:3],
        MADE[3].func,
        *MADE[4],
    ]


class Bus(Actor[str]):
    listeners: Any = None
    weights: Any = None

    @command
    def listen(self, weight: int) -> None:
        if self.listeners is None:
            self.listeners, self.weights = set(), {}
        self.listeners.add(lambda: 1)
        self.weights[lambda: 2] = weight

    @query
    def results(self) -> list[int]:
        weighted = (weight * listener() for listener, weight in self.weights.items())
        return [*(listener() for listener in self.listeners), *weighted]


def test_they_stay_apart_through_a_restart():
    fold = Folded(App(actors=[Bus]), strict=False)
    bus = fold.at(Bus, "b")
    bus.listen(1)
    bus.listen(2)
    restart(fold)
    bus.listen(3)
    assert bus.results() == [1, 1, 1, 2, 4, 6]
    fold.check_replay()


class Till(Actor[str]):
    first: Any = None
    second: Any = None
    nested: defaultdict[str, defaultdict[str, int]] = field(
        default_factory=lambda: defaultdict(lambda: defaultdict(lambda: 0))
    )

    @command
    def run(self, step: int) -> str:
        return repr(STEPS[step](self))


cached_lambda = cache(new_lambda)
results = partial(agreed_replies, Till, at_restart=cached_lambda.cache_clear)


def are_one(till):
    return till.first is till.second


@pytest.mark.parametrize("make", [new_lambda, new_inner])
def test_two_with_one_text_stay_two(make):
    steps = store("first", lambda _: make()), store("second", lambda _: make())
    assert results(*steps, are_one)[-1] == "False"


@pytest.mark.parametrize("make", [new_lambda, new_inner])
def test_one_in_several_places_stays_one(make):
    def count_objects(till):
        functions = (
            till.first[0],
            till.first[1].default_factory,
            *till.second,
            *till.second.values(),
        )
        return len({*functions})

    first = store("first", lambda _: [one := make(), defaultdict(one)])
    second = store("second", lambda till: {till.first[0]: till.first[0]})
    assert results(first, second, count_objects)[-1] == "1"


@pytest.mark.parametrize("wrap", [lambda each: (1, each), lambda each: frozenset([each])])
def test_keys_may_differ_in_nothing_else(wrap):
    first = store("first", lambda _: [new_lambda(), new_lambda()])
    second = store("second", lambda till: {wrap(each): at for at, each in enumerate(till.first)})
    look_up = lambda till: [till.second[wrap(each)] for each in till.first]
    assert results(first, second, look_up)[-1] == "[0, 1]"


def test_they_stay_keys_when_an_object_changes_its_class():
    """That adopts the whole actor again."""
    first = store("first", lambda _: [one := new_lambda(), {one}, {Rule(one): 1}, Thing()])
    change = lambda till: setattr(till.first[3], "__class__", Rules)
    look_up = lambda till: (till.first[0] in till.first[1], till.first[2][Rule(till.first[0])])
    assert results(first, change, look_up)[-1] == "(True, 1)"


def test_those_that_a_module_keeps_come_back_as_themselves():
    compare = lambda till: till.first == all_kept()
    assert results(store("first", lambda _: all_kept()), compare)[-1] == "True"


def test_a_second_actor_gets_a_copy():
    def share(till):
        Till.at("other").first = Till.at("other").second = till.first

    compare = lambda till: (Till.at("other").first is till.first, are_one(Till.at("other")))
    assert results(store("first", lambda _: new_lambda()), share, compare)[-1] == "(False, True)"


@pytest.mark.parametrize("wrap", [lambda each: each, defaultdict])
def test_a_cache_does_not_lead_into_the_state(wrap):
    steps = (store(field, lambda _: wrap(cached_lambda())) for field in ("first", "second"))
    results(*steps, are_one)


def test_copies_of_declared_defaultdicts_have_the_same_factories_everywhere():
    def fill(till):
        till.nested["a"]["x"] += 1
        till.nested["b"] = defaultdict(int)

    copy = store("first", lambda till: [each.copy() for each in till.nested.values()])
    results(fill, copy)


def test_one_has_nothing_that_a_restart_would_drop():
    results(store("first", lambda _: new_inner()), lambda till: till.first.__annotations__)


@pytest.mark.parametrize("label", ["__name__", "__module__", "__doc__"])
def test_one_with_a_new_label_is_not_stored(label):
    def labeled(_):
        function = new_lambda()
        setattr(function, label, "other")
        return function

    assert f"this one has `{label}`" in results(store("first", labeled))[0]


@pytest.mark.later_cases_long
@pytest.mark.parametrize("label", ["__name__", "__qualname__", "__module__", "__doc__"])
def test_a_stored_one_that_gets_a_new_label_stays_itself(label):
    first = store("first", lambda _: new_lambda())
    relabel = lambda till: setattr(till.first, label, "other")
    second = store("second", lambda till: defaultdict(till.first))
    compare = lambda till: till.first is till.second.default_factory
    assert results(first, relabel, second, compare) == ["None", "None", "None", "True"]


def test_a_restart_searches_no_classes_for_a_function_that_has_kept_its_name(monkeypatch):
    def refuse(*_):
        raise AssertionError("all classes were searched")

    monkeypatch.setattr(Names, "_called", refuse)
    monkeypatch.setattr(Names, "_with_alias", refuse)
    steps = store("first", lambda _: [Rule(new_lambda), Rule(new_lambda)])
    assert results(steps, lambda till: till.first[1].function is new_lambda) == ["None", "True"]
