"""Writes that would get past a copy, a hook or the undo log: each acts as in plain Python, or fails."""

from collections import Counter, OrderedDict, deque
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import pytest
from pydantic import BaseModel
from samples.object_worlds import restart

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command

STEPS: list[Any] = []


@dataclass
class Line:
    cents: int


@dataclass
class LateLine(Line):
    days: int


@dataclass
class Order:
    lines: list[Line]

    def __post_init__(self) -> None:
        assert len(self.lines) < 3


class Code(str):
    pass


class Person(BaseModel, validate_assignment=True):
    name: str = ""


class Shop(Actor[str]):
    content: Any = None
    lines: list[Line] = field(default_factory=list)
    queue: deque[Line] = field(default_factory=deque)
    order: Order | None = None

    @command
    def run(self, number: int) -> None:
        STEPS[number](self)


app = App(actors=[Shop], name="shops")


def run(fold: Folded, step: Any) -> Any:
    STEPS.append(step)
    fold.at(Shop, "k").run(len(STEPS) - 1)
    return fold.actor(Shop, "k")


def declared_and_open(shop: Shop) -> None:
    shop.content = shop.lines


def past_a_hook(shop: Shop) -> None:
    shop.order = Order(shop.lines)


def new_code_with_attribute(shop: Shop) -> None:
    shop.content = Code("b")
    shop.content.note = 1


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        (declared_and_open, "declared types differ"),
        (past_a_hook, "would skip the `__post_init__`"),
        (lambda shop: setattr(shop.content, "note", 1), "stored without its attributes"),
        (new_code_with_attribute, "attribute"),
        (lambda shop: shop.lines.append(LateLine(1, "text")), r"lines\[0\]\.days"),
    ],
)
def test_what_fails_the_command(step, reason):
    fold = Folded(app, strict=False)
    run(fold, lambda shop: setattr(shop, "content", Code("a")))
    with pytest.raises(ActorFailed, match=reason):
        run(fold, step)
    shop = fold.actor(Shop, "k")
    assert (shop.content, vars(shop.content), shop.lines, shop.order) == ("a", {}, [], None)


def test_a_list_that_becomes_a_deque_keeps_its_records():
    def fill(shop: Shop) -> None:
        shop.lines.append(Line(1))
        shop.queue = [*shop.lines]

    fold = Folded(app)
    run(fold, fill)
    restart(fold)
    assert run(fold, lambda shop: setattr(shop.queue[0], "cents", 2)).lines == [Line(2)]


def test_the_fields_that_a_model_has_set_are_undone():
    def fail(shop: Shop) -> None:
        shop.content.name = "Ann"
        raise Rejected("undone")

    fold = Folded(app)
    run(fold, lambda shop: setattr(shop, "content", Person()))
    with pytest.raises(Rejected):
        run(fold, fail)
    assert fold.actor(Shop, "k").content.model_fields_set == set()


def test_a_new_ordered_dict_that_a_failed_inner_call_has_changed():
    def inner(shop: Shop) -> None:
        shop.content["c"] = shop.content.pop("a")
        shop.content.move_to_end("b")
        raise Rejected("undone")

    def outer(_: Shop) -> None:
        Shop.at("other").content = OrderedDict(a=1, b=2)
        with suppress(Rejected):
            Shop.at("other").run(number)

    STEPS.append(inner)
    fold, number = Folded(app), len(STEPS) - 1
    for _ in range(2):  # The class has a shape once one was stored.
        run(fold, outer)
        assert [*fold.actor(Shop, "other").content.items()] == [("a", 1), ("b", 2)]
    fold.check_replay()


def test_a_loop_over_a_new_ordered_dict_outlasts_failed_inner_calls():
    def fail(shop: Shop) -> None:
        shop.content["a"].append(1)
        raise Rejected("undone")

    def outer(shop: Shop) -> None:
        shop.content = OrderedDict(a=[], b=[])
        for _ in shop.content:
            with suppress(Rejected):
                shop.run(number)

    STEPS.append(fail)
    fold, number = Folded(app), len(STEPS) - 1
    assert run(fold, outer).content == {"a": [], "b": []}


def test_a_stored_counter_has_no_attributes():
    """Python would look for them beyond the object, if it trusted the class that tracks it."""
    fold = Folded(app)
    shop = run(fold, lambda shop: setattr(shop, "content", [Counter("ab") for _ in range(99)]))
    assert {len(vars(counter)) for counter in shop.content} == {0}


@dataclass
class Node:
    next: Node | None = None


class Before17(Actor[str]):
    lines: list[Line] = field(default_factory=list)
    head: Node | None = None

    @command
    def link(self) -> None:
        self.head = Node()
        self.head.next = self.head


def test_a_subclass_does_not_change_the_refusals_of_version_16():
    with pytest.raises(ActorFailed, match="levels deep, or holds itself"):
        Folded(App(actors=[Before17]), strict=False, rules=16).at(Before17, "k").link()
