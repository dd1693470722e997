"""Whether a defaultdict fits its field depends on what its factory makes, and never on an address."""

from collections import defaultdict
from dataclasses import field
from typing import Any

import pytest
from samples.object_worlds import restart

from leftfold import Actor, ActorFailed, App, Folded, command

type Grid = defaultdict[str, defaultdict[str, int]]


def tree():
    return defaultdict(lambda: tree())


def other_tree():
    return defaultdict(lambda: other_tree())


class Stock(Actor[str]):
    grid: Grid = field(default_factory=lambda: defaultdict(lambda: defaultdict(lambda: 5)))

    @command
    def add(self) -> int:
        self.grid["a"]["b"] += 1
        return self.grid["a"]["b"]

    @command
    def clear(self) -> None:
        self.grid = defaultdict(lambda: defaultdict(lambda: 5))

    @command
    def change_default(self) -> None:
        self.grid = defaultdict(lambda: defaultdict(lambda: 6))


class Shelf(Actor[str]):
    grid: Grid = field(default_factory=lambda: {"a": defaultdict(lambda: 5)})
    numbers: defaultdict[str, Grid] = field(default_factory=dict)
    lists: defaultdict[str, defaultdict[str, defaultdict[str, list[int]]]] = field(
        default_factory=dict
    )
    kept: Any = None

    @command
    def put_away(self) -> None:
        self.kept, self.grid = self.grid, {}

    @command
    def take_back(self) -> int:
        self.kept, self.grid = None, self.kept
        return self.grid["c"]["d"]

    @command
    def confuse(self) -> None:
        self.numbers, self.lists = {}, self.numbers


class Orchard(Actor[str]):
    branches: defaultdict[str, Any] = field(default_factory=tree)

    @command
    def replant(self) -> None:
        self.branches = defaultdict(lambda: other_tree())


def test_a_factory_may_make_a_defaultdict_with_a_lambda():
    fold = Folded(App(actors=[Stock]))
    stock = fold.at(Stock, "s")
    assert stock.add() == 6
    stock.clear()
    restart(fold)
    assert stock.add() == 6
    with pytest.raises(ActorFailed, match="default_factory is not that of its field"):
        stock.change_default()


def test_older_rules_refuse_that():
    with pytest.raises(ActorFailed, match="default_factory is not that of its field"):
        Folded(App(actors=[Stock]), rules=16).at(Stock, "s").clear()


@pytest.mark.parametrize("restarts", [False, True])
def test_one_returns_from_an_open_place(restarts):
    fold = Folded(App(actors=[Shelf]), strict=False)
    shelf = fold.at(Shelf, "s")
    shelf.put_away()
    if restarts:
        restart(fold)
    assert shelf.take_back() == 5


def test_inferred_factories_of_other_types_differ():
    shelf = Folded(App(actors=[Shelf])).at(Shelf, "s")
    with pytest.raises(ActorFailed, match="default_factory is not that of its field"):
        shelf.confuse()


def test_endless_factories_are_compared_to_some_depth():
    Folded(App(actors=[Orchard])).at(Orchard, "o").replant()
