"""Cycles that have left the state are freed in slices, none of which visits much of it."""

import gc
import random
from collections import OrderedDict, deque
from dataclasses import dataclass
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import pytest
from samples.object_worlds import Holder, Named, Thing, app, new_world, picture, scramble

from leftfold import Actor, App, Folded, command
from leftfold.actors import _native
from leftfold.actors.machine import dropped_cycles
from leftfold.actors.machine.dropped_cycles import DroppedCycles
from leftfold.actors.releases.converting import leftovers as leftovers_module
from leftfold.actors.releases.converting.leftovers import Leftovers

STEPS = 200
NEXT_STEP = [None]


@dataclass
class Entry:
    value: Any = None


class Shelf(Actor[int]):
    content: Any = None
    entry: Entry | None = None  # This makes its class a declared one.

    @command
    def run(self) -> None:
        NEXT_STEP[0](self)


shelves = App(actors=[Shelf], name="shelves")


class Searcher:
    """Stands in for the machine of a search, and notes how many objects each collection visits."""

    def __init__(self, fold):
        self.fold, self.visited = fold, []
        self.cycles = DroppedCycles(lambda: self)
        self.state = fold.machine.state

    def collect_garbage(self, generation):
        self.visited.append(sum(map(_native.has_owner, gc.get_objects(0))))
        self.fold.machine.collect_garbage(generation)

    def run(self, step, key=0):
        NEXT_STEP[0] = step
        self.fold.at(Shelf, key).run()
        gc.freeze()

    def store(self, make, key=0):
        self.run(lambda shelf: setattr(shelf, "content", make()), key)

    def search(self, between_slices=lambda: None):
        """Returns the number of slices."""
        self.cycles.search()
        slices = 0
        while self.cycles.is_searching:
            self.cycles.work()
            between_slices()
            slices += 1
        return slices


@pytest.fixture
def searcher(monkeypatch):
    """It has an empty actor. `foreign` counts the objects of graphs that other tests have left."""
    monkeypatch.setattr(dropped_cycles, "SLICE_STEPS", STEPS)
    gc.collect()
    gc.disable()
    made = Searcher(Folded(shelves, strict=False))
    made.store(list)
    made.search()
    made.foreign, made.owned = sum(made.visited), _native.count_owned()
    made.visited.clear()
    yield made
    gc.unfreeze()
    gc.enable()


def ring(wrap=list):
    thing = Thing()
    thing.all = wrap([thing])
    return thing


def as_keys(things):
    keys = [Named(str(number)) for number in range(40)]
    for key in keys:
        key.back = things
    return dict.fromkeys(keys)


WRAPS = {
    "list": list,
    "tuple": lambda things: ((*things,),),
    "set": set,
    "deque": deque,
    "ordered": OrderedDict.fromkeys,
    "method": lambda things: things[0].note,
    "namespace": lambda things: SimpleNamespace(first=things[0]),
    "record": lambda things: Entry(things[0]),
}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("wrap", WRAPS.values(), ids=WRAPS.keys())
def test_a_cycle_is_freed_once_it_is_dropped(searcher, wrap):
    searcher.store(lambda: [ring(wrap)])
    kept = _native.count_owned()
    searcher.search()
    assert _native.count_owned() == kept

    searcher.store(list)
    assert _native.count_owned() > searcher.owned
    searcher.search()
    assert _native.count_owned() == searcher.owned


def test_a_cycle_through_the_keys_of_a_dict_that_has_lost_one_is_freed(searcher):
    searcher.store(lambda: ring(as_keys))
    searcher.run(lambda shelf: shelf.content.all.pop(next(iter(shelf.content.all))))
    searcher.store(list)
    searcher.search()

    assert _native.count_owned() == searcher.owned


@pytest.mark.long
def test_a_freed_namespace_leaves_no_owner_for_the_next_at_its_address(searcher):
    searcher.store(lambda: [SimpleNamespace() for _ in range(1_000)])
    searcher.store(list)

    assert _native.count_owned() == searcher.owned
    assert not any(map(_native.has_owner, [SimpleNamespace() for _ in range(1_000)]))


class Pending:
    """No object with an owner is smaller, so it is the nearest to its neighbors in memory."""

    __slots__ = ()


@pytest.mark.long
def test_a_number_beside_an_object_is_not_taken_for_it(searcher):
    def fill_gaps(shelf):
        for number, thing in enumerate(shelf.content):
            thing.price = number + 0.5

    searcher.store(lambda: [ring(lambda own: [*own, Pending(), Pending()]) for _ in range(2_000)])
    searcher.run(lambda shelf: [thing.all.pop() for thing in shelf.content])
    searcher.run(fill_gaps)
    prices = [thing.price for thing in searcher.fold.actor(Shelf, 0).content]
    assert not any(map(_native.has_owner, prices))

    searcher.store(list)
    searcher.search()
    assert _native.count_owned() == searcher.owned


@pytest.mark.later_cases_long
@pytest.mark.parametrize("actors", [1, 300])
def test_the_collector_visits_only_garbage_and_little_at_once(searcher, actors):
    for key in range(actors):
        searcher.store(lambda: [ring() for _ in range(3_000 // actors)], key)
        searcher.run(lambda shelf: shelf.content.__delitem__(slice(None, None, 2)), key)
    before = _native.count_owned()
    slices = searcher.search()

    assert before - _native.count_owned() == 3 * 1_500
    assert sum(searcher.visited) <= 3 * 1_500 + 2 * searcher.foreign
    assert max(searcher.visited) <= STEPS + searcher.foreign
    assert slices > 3 * 3_000 // STEPS


@pytest.mark.later_cases_long
@pytest.mark.parametrize("order", [list, reversed])
def test_a_chain_of_cycles_takes_linear_work(searcher, order):
    def chain():
        last = None
        for thing in order([ring() for _ in range(2_000)]):
            thing.previous, last = last, thing
        return last

    searcher.store(chain)
    dropped = _native.count_owned() - searcher.owned
    searcher.store(list)
    searcher.search()

    assert _native.count_owned() == searcher.owned
    assert sum(searcher.visited) <= 4 * dropped + 2 * searcher.foreign


def test_objects_that_move_during_a_search_are_not_taken_for_garbage(searcher):
    def chain():
        first = last = Thing()
        for _ in range(2_000):
            last.next = last = Thing()
        last.next = None
        return first

    def turn_around(shelf):
        thing, shelf.content = shelf.content, None
        while thing is not None:
            thing.next, shelf.content, thing = shelf.content, thing, thing.next

    searcher.store(chain)
    turns = iter(range(5))
    searcher.search(lambda: next(turns, None) is None or searcher.run(turn_around))

    assert sum(searcher.visited) <= 2 * searcher.foreign


def test_a_search_is_due_when_the_graphs_have_doubled(searcher):
    owned, cycles = _native.count_owned(), searcher.cycles
    cycles.due_at = 1
    cycles.note_start()
    cycles.search_if_due()
    assert cycles.due_at == 2 * owned and not cycles.is_searching

    cycles.due_at = owned
    cycles.search_if_due(holds_copy=True)
    assert not cycles.is_searching
    cycles.search_if_due()
    assert cycles.is_searching


@pytest.fixture
def left_over(searcher, monkeypatch):
    """A huge actor, in which each object leads to all others."""

    def make():
        world = new_world()
        for seed in range(100):
            scramble(world, seed)
        world.rings = [Thing(ring=ring(), world=world) for _ in range(1_000)]
        return world

    monkeypatch.setattr(leftovers_module, "HUGE_VALUES", 100)
    searcher.store(make)
    (instances,) = filter(None, searcher.state.actors.values())
    leftovers = Leftovers()
    leftovers.add(instances, ())
    return leftovers


@pytest.mark.long
def test_a_release_frees_a_huge_actor_in_slices(searcher, left_over):
    counts = [_native.count_owned()]
    asks_for_search = []
    while left_over:
        asks_for_search.append(left_over.free(10))
        counts.append(_native.count_owned())

    assert counts[-1] < searcher.owned
    assert len(counts) > 50 and max(a - b for a, b in pairwise(counts)) < 1_200
    assert asks_for_search[-1] and not any(asks_for_search[:-1])


@pytest.mark.long
def test_it_stays_whole_while_anything_holds_it(searcher, left_over):
    shelf = searcher.fold.actor(Shelf, 0)
    before = picture(shelf.content)

    while left_over:
        left_over.free(10)

    assert picture(shelf.content) == before


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(3))
def test_searches_between_commands_change_nothing_and_miss_nothing(searcher, seed):
    rng, plain = random.Random(seed), new_world()
    searcher = Searcher(Folded(app, strict=False))
    holder = searcher.fold.at(Holder, "k")
    holder.begin()
    for _ in range(150):
        number = rng.randrange(1 << 30)
        holder.step(number, False)
        scramble(plain, number)
        gc.collect(0)  # The originals of what the commit has copied may be cycles that hold state.
        gc.freeze()
        if not searcher.cycles.is_searching:
            searcher.cycles.search()
        searcher.cycles.work()
    searcher.search()
    owned = _native.count_owned()
    gc.unfreeze()
    gc.collect()

    assert _native.count_owned() == owned
    assert picture(searcher.fold.actor(Holder, "k").world) == picture(plain)
