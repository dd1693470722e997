"""`pop` of a large set gives its least member, whatever has happened to it, and does not sort it again."""
# ruff: noqa: RUF012

import gc
from contextlib import suppress
from random import Random

import pytest

from leftfold import Actor, App, Folded, Rejected, command, query
from leftfold.actors import _native
from leftfold.actors.codec import set_order

MEMBERS = {
    "numbers": lambda number: number,
    "pairs": lambda number: (f"code {number % 7}", number),
    "mixed": lambda number: (None, True, str(number), number, number, number)[number % 6],
}


class Pool(Actor[str]):
    numbers: set[int] = set()
    pairs: set[tuple[str, int]] = set()
    mixed: set[int | str | bool | None] = set()

    @command
    def fill(self, field: str, count: int) -> None:
        getattr(self, field).update(map(MEMBERS[field], range(count)))

    @command
    def take(self) -> int:
        return self.numbers.pop()

    @query
    def peek(self) -> int:
        return self.numbers.pop()

    @command
    def shuffle(self, field: str, seed: int, depth: int = 0) -> None:
        rng = Random(seed)
        for _ in range(rng.randrange(12)):
            members, choice = getattr(self, field), rng.random()
            member = MEMBERS[field](rng.randrange(-50, 400))
            if choice < 0.4 and members:
                expected = next(iter(members))
                assert repr(members.pop()) == repr(expected)
            elif choice < 0.8:
                members.add(member)
            elif choice < 0.9:
                members.discard(member)
            elif choice < 0.92:
                setattr(self, field, set(members))
            elif depth < 2:
                with suppress(Rejected):
                    self.shuffle(field, rng.getrandbits(32), depth + 1)
        if rng.random() < 0.3:
            raise Rejected("on purpose")


app = App(actors=[Pool])


@pytest.mark.parametrize("field", MEMBERS)
def test_pop_agrees_with_iteration_through_changes_and_rollbacks(field):
    pool = Folded(app, strict=False).at(Pool, "a")
    pool.fill(field, 300)
    for seed in range(300):
        with suppress(Rejected):
            pool.shuffle(field, seed)


def test_a_set_is_sorted_once_for_many_pops(monkeypatch):
    pool, sorted_sizes, in_order = Folded(app, strict=False).at(Pool, "a"), [], set_order.in_order
    pool.fill("numbers", 1_000)

    def counted(members):
        sorted_sizes.append(len(members))
        return in_order(members)

    monkeypatch.setattr(set_order, "in_order", counted)

    assert [(pool.peek(), pool.take()) for _ in range(200)] == [(n, n) for n in range(200)]
    assert sorted_sizes == [1_000]


def test_the_order_is_freed_with_its_set():
    gc.collect()
    before, fold = len(_native.POP_ORDERS), Folded(app, strict=False)
    fold.at(Pool, "a").fill("numbers", 100)
    fold.at(Pool, "a").take()
    assert len(_native.POP_ORDERS) == before + 1

    del fold
    gc.collect()

    assert len(_native.POP_ORDERS) == before
