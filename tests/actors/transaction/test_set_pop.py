"""`pop` of a large set gives its least member, whatever has happened to it, and does not sort it again."""
# ruff: noqa: RUF012

import gc
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Annotated

import pytest

from leftfold import Actor, App, Folded, Rejected, Unbounded, command, query
from leftfold.actors import _native
from leftfold.actors.codec import set_order

Color = Enum("Color", {f"C{number}": -number for number in range(-50, 1_000)}, module=__name__)


@dataclass(frozen=True)
class Voucher:
    note: int = field(compare=False)
    code: int


@dataclass(frozen=True)
class Picky:
    number: int

    def __eq__(self, other):
        return self.number == other.number


MEMBERS = {
    "colors": lambda number: Color(-number),
    "vouchers": lambda number: Voucher(number % 7, number // 2),
    "picky": Picky,
    "numbers": lambda number: number,
    "pairs": lambda number: (f"code {number % 7}", number),
    "mixed": lambda number: (None, True, str(number), number, number, number)[number % 6],
}


class Pool(Actor[str]):
    numbers: set[int] = set()
    colors: set[Color] = set()
    vouchers: set[Voucher] = set()
    picky: set[Picky] = set()
    pairs: set[tuple[str, int]] = set()
    mixed: set[int | str | bool | None] = set()

    @command
    def fill(self, field: str, count: int) -> None:
        getattr(self, field).update(map(MEMBERS[field], range(count)))

    @command
    def take(self) -> int:
        return self.numbers.pop()

    @command
    def drop(self, field: str) -> None:
        getattr(self, field).pop()

    @command
    def fail_after_discarding(self, note: int, code: int) -> None:
        self.vouchers.discard(Voucher(note, code))
        raise Rejected("on purpose")

    @command
    def fail_after_adding(self, price: Annotated[Decimal, Unbounded]) -> None:
        self.numbers.add(price)
        raise Rejected("on purpose")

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


@pytest.mark.later_cases_long
@pytest.mark.parametrize("field", MEMBERS)
def test_pop_agrees_with_iteration_through_changes_and_rollbacks(field):
    pool = Folded(app, strict=False).at(Pool, "a")
    pool.fill(field, 300)
    for seed in range(300):
        with suppress(Rejected):
            pool.shuffle(field, seed)


def test_a_set_is_sorted_once_for_many_pops(monkeypatch):
    # Under these rules, a query that pops is rolled back without failing.
    pool, sorted_sizes = Folded(app, strict=False, rules=15).at(Pool, "a"), []
    in_order = set_order.strictly_in_order
    pool.fill("numbers", 1_000)

    def counted(members):
        sorted_sizes.append(len(members))
        return in_order(members)

    monkeypatch.setattr(set_order, "strictly_in_order", counted)

    assert [(pool.peek(), pool.take()) for _ in range(200)] == [(n, n) for n in range(200)]
    assert sorted_sizes == [1_000]


@pytest.mark.parametrize("field", ["colors", "vouchers", "mixed"])
def test_later_pops_of_any_members_look_at_a_few_of_them(field, monkeypatch):
    pool, looks, equals = Folded(app, strict=False).at(Pool, "a"), [], Voucher.__eq__
    pool.fill(field, 1_000)
    pool.drop(field)
    monkeypatch.setattr(set_order, "sort_key", looks.append)
    monkeypatch.setattr(Voucher, "__eq__", lambda *both: looks.append(both) or equals(*both))

    for _ in range(20):
        pool.drop(field)

    assert len(looks) <= 3 * 20


def test_a_rollback_restores_the_member_itself_and_not_an_equal_one():
    fold = Folded(app, strict=False)
    fold.at(Pool, "a").fill("vouchers", 1)

    with pytest.raises(Rejected):
        fold.at(Pool, "a").fail_after_discarding(5, 0)

    assert [voucher.note for voucher in fold.actor(Pool, "a").vouchers] == [0]


def test_wrong_members_that_were_rolled_back_do_not_fail_a_later_pop():
    pool = Folded(app, strict=False).at(Pool, "a")
    pool.fill("numbers", 1_000)
    assert pool.take() == 0

    for price in "0.5", "NaN":  # Comparing these two raises InvalidOperation.
        with pytest.raises(Rejected):
            pool.fail_after_adding(Decimal(price))

    assert pool.take() == 1


def test_the_order_is_freed_with_its_set():
    gc.collect()
    before, fold = len(_native.POP_ORDERS), Folded(app, strict=False)
    fold.at(Pool, "a").fill("numbers", 100)
    fold.at(Pool, "a").take()
    assert len(_native.POP_ORDERS) == before + 1

    del fold
    gc.collect()

    assert len(_native.POP_ORDERS) == before
