"""Deques, OrderedDicts and sets that serve as queues behave as in Python, and stay quick."""

import heapq
from collections import OrderedDict, deque
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any

import pytest
from samples.object_worlds import Thing, restart

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command
from leftfold.actors.codec import local_sets, set_order
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine.recording.activities import Activity
from leftfold.actors.protocol import hidden_costs
from leftfold.runtime.logic.slow_calls import SlowCalls
from leftfold.runtime.metrics.slow_events import slow_events

STEPS: list[Any] = []


class Store(Actor[str]):
    content: Any = None

    @command
    def run(self, step: int, fails: bool) -> str:
        result = repr(STEPS[step](self.content))
        if fails:
            raise Rejected("undone")
        return result

    @command
    def keep(self, step: int) -> None:
        self.content = STEPS[step]()


app = App(actors=[Store])


def run(fold: Folded, step: Any, fails: bool = False) -> str:
    STEPS.append(step)
    with suppress(Rejected):
        return fold.at(Store, "k").run(len(STEPS) - 1, fails)
    return ""


def stored(make: Any) -> Folded:
    fold = Folded(app, strict=False)
    STEPS.append(make)
    fold.at(Store, "k").keep(len(STEPS) - 1)
    return fold


def shuffle_deque(seed: int, line: deque[Any]) -> None:
    dice = Random(seed)
    for _ in range(dice.randrange(25)):
        item = dice.choice([dice.randrange(99), [dice.randrange(99)], [dice.randrange(99)]])
        match dice.randrange(9) if line else 0:
            case 0 | 1:
                line.append(item)
            case 2 | 3:
                line.appendleft(item)
            case 4:
                line.popleft()
            case 5:
                line.pop()
            case 6:
                line.append(line.popleft())
            case 7:
                del line[dice.randrange(len(line))]
            case _:
                line.rotate(dice.randrange(-3, 4))


@pytest.mark.parametrize("maxlen", [None, 0, 6])
def test_each_new_item_of_a_deque_is_adopted_wherever_it_ends_up(maxlen: int | None) -> None:
    fold, plain = stored(lambda: deque(maxlen=maxlen)), deque[Any](maxlen=maxlen)
    for seed in range(150):
        run(fold, partial(shuffle_deque, seed), fails=seed % 4 == 0)
        if seed % 4:
            shuffle_deque(seed, plain)
        line = fold.actor(Store, "k").content
        assert line == plain
        assert list not in map(type, line)  # Each list is tracked.


@pytest.mark.parametrize("shift", [lambda heap: heap.pop(0), lambda heap: heap.insert(0, 0)])
def test_an_item_that_heapq_has_moved_is_checked_after_a_shift(shift: Any) -> None:
    def bury(heap: list[Any]) -> None:
        heapq.heappush(heap, (1, iter(())))
        shift(heap)

    with pytest.raises(ActorFailed, match="cannot be stored"):
        run(stored(lambda: [(0, 0), (5, 0), (6, 0)]), bury)


def use_cache(seed: int, cache: OrderedDict[Any, int]) -> list[Any]:
    dice, seen = Random(seed), []
    for _ in range(dice.choice([2, 150])):
        key, chance = dice.randrange(900), dice.random()
        if chance < 0.4 and cache:
            seen.append(cache.popitem(last=chance < 0.02))
        elif chance < 0.401:
            cache.clear()
        elif key in cache:
            cache.move_to_end(key, last=chance > 0.42)
        else:
            cache[key] = seed
        seen.append(next(iter(cache), None))
    return seen


def test_a_cache_evicts_its_oldest_key_through_rollbacks_and_restarts() -> None:
    plain = OrderedDict.fromkeys(range(400), 0)
    fold = stored(plain.copy)
    for seed in range(80):
        if seed % 3:
            assert run(fold, partial(use_cache, seed)) == repr(use_cache(seed, plain))
        else:
            run(fold, partial(use_cache, seed), fails=True)
        if seed == 40:
            restart(fold)
    assert [*fold.actor(Store, "k").content.items()] == [*plain.items()]


@pytest.mark.parametrize("width", [1, 40])
@pytest.mark.parametrize("kind", ["object", "number", "text", "pair"])
def test_a_worklist_of_common_members_needs_no_heap(
    kind: str, width: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def search(things: list[Thing]) -> bool:
        ranked = {
            "object": things,
            "number": range(200),
            "text": [f"{number:03}" for number in range(200)],
            "pair": [(number // 9, things[number]) for number in range(200)],
        }[kind]
        dice, ranks = Random(1), set(range(width))
        todo = {ranked[rank] for rank in ranks}
        for _ in range(300):
            assert todo.pop() == ranked[min(ranks)]
            ranks.remove(min(ranks))
            while len(ranks) < width:
                ranks.add(rank := dice.randrange(200))
                todo.add(ranked[rank])
        return True

    fold, calls, least = stored(lambda: [Thing() for _ in range(200)]), [], set_order.least
    monkeypatch.setattr(set_order, "least", lambda members: calls.append(1) or least(members))
    monkeypatch.delattr(local_sets, "heappush")
    assert run(fold, search) == "True"
    assert len(calls) <= 1


# The slow log


@dataclass(frozen=True)
class Cell:
    number: int


class Label:
    def __init__(self, product: Thing) -> None:
        self.product = product

    def __hash__(self) -> int:
        return hash(self.product.name)

    def __eq__(self, other: object) -> bool:
        return self.product.name == other.product.name


class Other(Thing):
    pass


def search_cells(_: object) -> None:
    todo = {*map(Cell, range(20))}
    for number in range(20, 80):
        todo.pop()
        todo.add(Cell(number))


def things() -> list[Any]:
    return [Thing() for _ in range(60)]


@pytest.mark.parametrize(
    ("make", "use", "cause"),
    [
        (things, lambda all: setattr(all[0], "__class__", Other), "(it has assigned to __class__)"),
        (lambda: [*things(), {Label(Thing(name="a"))}], lambda all: all.append(1), "(a key's hash"),
        (lambda: bytearray(2 << 20), len, "comparing 2 MiB of arrays"),
        (lambda: OrderedDict.fromkeys(range(60)), lambda all: all.move_to_end(9, False), "60 keys"),
        (list, search_cells, "popping 59 members"),
    ],
)
def test_the_slow_log_names_the_cause_of_a_cliff(
    make: Any, use: Any, cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hidden_costs, "NAMED_COUNT_MIN", 50)
    monkeypatch.setattr(hidden_costs, "NAMED_POPS_MIN", 50)
    fold, slow_calls, reports = stored(make), SlowCalls(), []
    before, figures = fold.machine, memoryview(bytearray(1 << 16)).cast("Q")
    fold.machine = Machine.restore(
        app, before.limits, before.seed, list(before.snapshot()), figures=figures
    )
    slow_calls.poll(fold.machine, reports.append)
    fold.machine.stopwatch.keep_slower_than(1)
    run(fold, use)
    fold.machine.stopwatch.enter(Activity.IDLE)
    slow_calls.poll(fold.machine, reports.append)

    events = slow_events({"slow": [report["slow"] for report in reports]})
    (event,) = (event for event in events if event.causes)
    assert event.method == "Store.run" and cause in event.sentence()
