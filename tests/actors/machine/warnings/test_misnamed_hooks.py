"""A hook that its class's constructor skips is reported with its line."""

from dataclasses import dataclass

import pytest

from leftfold import Actor, App, Folded, command, event, state
from leftfold.testing import AppWarning

PLAIN, ATTRS = "__post_init__", "__attrs_post_init__"


def check(self):
    if self.count < 0:
        raise ValueError("negative")


def record(decorator, *hooks):
    members = {"__annotations__": {"count": int}, **dict.fromkeys(hooks, check)}
    return decorator(type("Item", (), members))


def taking(cls):
    class Shop(Actor[str]):
        @command
        def take(self, items: list[cls]) -> None: ...

    return App(actors=[Shop])


def storing(cls):
    class Shop(Actor[str]):
        item: cls | None = None

        @command
        def step(self) -> None: ...

    return App(actors=[Shop])


def emitting(cls):
    class Shop(Actor[str]):
        @command
        def step(self) -> None:
            self.context.emit(cls(1))

    return App(actors=[Shop])


@pytest.mark.parametrize(
    ("app_of", "decorator", "wrong", "right"),
    [
        (emitting, event, PLAIN, ATTRS),
        (storing, state, PLAIN, ATTRS),
        (taking, state, PLAIN, ATTRS),
        (taking, dataclass, ATTRS, PLAIN),
    ],
)
def test_only_a_hook_that_is_skipped_is_reported(app_of, decorator, wrong, right):
    with pytest.warns(AppWarning, match=f"W111 Item.{wrong} .* Rename it to {right}") as caught:
        Folded(app_of(record(decorator, wrong)))
    assert [each.lineno for each in caught] == [check.__code__.co_firstlineno]

    for cls in (record(decorator, right), record(decorator, right, wrong)):
        Folded(app_of(cls))
        with pytest.raises(ValueError, match="negative"):
            cls(-1)


def test_the_hook_of_an_actor_runs_without_a_warning():
    class Shop(Actor[str]):
        count: int = 0
        __post_init__ = check

        @command
        def step(self) -> None:
            self.count -= 1

    fold = Folded(App(actors=[Shop]))
    with pytest.raises(Exception, match="negative"):
        fold.at(Shop, "s").step()
