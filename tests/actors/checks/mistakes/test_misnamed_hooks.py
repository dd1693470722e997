"""A hook that its class's constructor skips is refused with its line."""

from dataclasses import dataclass

import pytest

from leftfold import Actor, App, DefinitionError, Folded, command, event, state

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
def test_only_a_hook_that_is_skipped_is_refused(app_of, decorator, wrong, right):
    with pytest.raises(DefinitionError, match=f"Item.{wrong} .* Rename it to {right}") as refused:
        app_of(record(decorator, wrong))
    assert str(refused.value).endswith(f":{check.__code__.co_firstlineno})")

    for cls in (record(decorator, right), record(decorator, right, wrong)):
        Folded(app_of(cls))
        with pytest.raises(ValueError, match="negative"):
            cls(-1)


def test_the_hook_of_an_actor_may_check_under_either_name():
    class Shop(Actor[str]):
        count: int = 0
        __post_init__ = check

        @command
        def step(self) -> None:
            self.count -= 1

    fold = Folded(App(actors=[Shop]))
    with pytest.raises(Exception, match="negative"):
        fold.at(Shop, "s").step()
