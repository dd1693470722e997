"""An attribute of a stored collection outlasts a restart, or else the command that sets it fails."""

# ruff: noqa: RUF012 (each actor gets a copy of a mutable default)
from collections import ChainMap, Counter, OrderedDict, UserDict, defaultdict
from typing import Any

import pytest
from samples.object_worlds import restart
from sortedcontainers import SortedDict, SortedList, SortedSet

from leftfold import Actor, ActorFailed, App, Folded, command

STEPS = []


class Tally(Counter):
    pass


class Shelf(Actor[str]):
    undeclared: Any = None
    counts: Counter[str] = Counter()
    lists: defaultdict[str, list[int]] = defaultdict(list)

    @command
    def run(self, step: int) -> str:
        return repr(STEPS[step](self))


@pytest.fixture
def fold():
    return Folded(App(actors=[Shelf]), strict=False)


def run(fold, step):
    STEPS.append(step)
    return fold.at(Shelf, "k").run(len(STEPS) - 1)


def labeled(collection):
    collection.label = "a"
    return collection


@pytest.mark.parametrize(
    "cls", [Tally, OrderedDict, UserDict, ChainMap, SortedDict, SortedList, SortedSet]
)
def test_most_collections_keep_theirs(fold, cls):
    run(fold, lambda shelf: setattr(shelf, "undeclared", labeled(cls())))
    run(fold, lambda shelf: setattr(shelf.undeclared, "size", 2))
    restart(fold)
    assert run(fold, lambda shelf: (shelf.undeclared.label, shelf.undeclared.size)) == "('a', 2)"


@pytest.mark.parametrize("calls_inside", [False, True])
@pytest.mark.parametrize("field", ["undeclared", "counts"])
def test_a_counter_that_has_one_is_not_stored(fold, field, calls_inside):
    def store(shelf):
        setattr(shelf, field, labeled(Counter("aab")))
        if calls_inside:
            STEPS.append(lambda _: None)
            Shelf.at("other").run(len(STEPS) - 1)

    with pytest.raises(ActorFailed, match="this one has `label`: keep that in another object"):
        run(fold, store)


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize(
    "write",
    [
        labeled,
        lambda counter: vars(counter).update(label="a"),
        lambda counter: object.__setattr__(counter, "label", "a"),
    ],
)
def test_a_stored_counter_gets_none(fold, write, is_restarted):
    run(fold, lambda shelf: setattr(shelf, "undeclared", Counter("aab")))
    if is_restarted:
        restart(fold)
    with pytest.raises(ActorFailed, match="label"):
        run(fold, lambda shelf: write(shelf.undeclared))
    assert run(fold, lambda shelf: vars(shelf.undeclared)) == "{}"


@pytest.mark.parametrize("field", ["undeclared", "counts"])
def test_a_counter_may_be_made_with_its_item_type(fold, field):
    """Python keeps that type in an attribute."""
    run(fold, lambda shelf: setattr(shelf, field, Counter[str]("aab")))
    assert run(fold, lambda shelf: getattr(shelf, field)["a"]) == "2"
    assert run(fold, lambda shelf: getattr(shelf.undeclared, "__dict__", {})) == "{}"
    fold.check_replay()


class Plain(Actor[str]):
    counts: Counter[str] = Counter()
    lists: defaultdict[str, list[int]] = defaultdict(list)

    @command
    def alter(self) -> None:
        self.counts = labeled(Counter("aab"))
        del self.lists.default_factory


def test_older_rules_fail_neither():
    Folded(App(actors=[Plain]), rules=16, strict=False).at(Plain, "k").alter()


@pytest.mark.parametrize("field", ["undeclared", "lists"])
def test_a_stored_defaultdict_keeps_its_factory(fold, field):
    run(fold, lambda shelf: setattr(shelf, field, defaultdict(list)))
    with pytest.raises(ActorFailed, match="default_factory cannot be deleted"):
        run(fold, lambda shelf: delattr(getattr(shelf, field), "default_factory"))
    assert run(fold, lambda shelf: getattr(shelf, field)["a"]) == "[]"
