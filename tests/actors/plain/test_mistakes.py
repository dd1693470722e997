"""Mistakes that a new user makes fail their command, with the cause and the remedy."""

from typing import Generic, NamedTuple, TypedDict, TypeVar

import attrs
import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    DefinitionError,
    Effect,
    Folded,
    command,
    effect,
    timer,
)


@effect
class Receipt(Effect[None]):
    pass


class Order(Actor[str]):
    tags: tuple[str, ...] = ("red",)

    @command
    def finish(self, delete_first: bool) -> None:
        if delete_first:
            self.context.delete()
        self.context.start(Receipt())
        self.context.delete()

    @command
    def search(self) -> None:
        Order.find(tags="red")

    @command
    def page(self) -> None:
        Order.find(after=(1, "a"))

    @command
    def remind(self) -> None:
        self.context.set_timer(self.expire(), after_ns=1)

    @command
    def start_class(self) -> None:
        self.context.start(Receipt)

    @timer
    def expire(self) -> None: ...


@pytest.mark.parametrize(
    ("message", "remedy"),
    [
        (Order.finish(True), "delete the actor in its @on_result"),
        (Order.finish(False), "delete the actor in its @on_result"),
        (Order.search(), "write tags__contains"),
        (Order.page(), "key alone"),
        (Order.remind(), "call the method on the class"),
        (Order.start_class(), "an instance of an @effect class"),
    ],
)
def test_a_mistake_in_a_command_fails_with_its_remedy(message, remedy):
    with pytest.raises(ActorFailed, match=remedy):
        Folded(App(actors=[Order])).ask("a", message)


def test_a_field_without_a_default_after_one_with_a_default_is_refused():
    with pytest.raises(DefinitionError, match=r"Late\.count needs a default"):

        class Late(Actor[str]):
            name: str = ""
            count: int

        App(actors=[Late])


T = TypeVar("T")
Json = int | list["Json"]
Tree = dict[str, "Tree"]


@attrs.define
class Crate(Generic[T]):
    item: T


class Entry(TypedDict, Generic[T]):
    item: T


class Row(NamedTuple, Generic[T]):
    item: T


@pytest.mark.parametrize(
    ("hint", "remedy"),
    [
        (list[Crate[int]], "generic classes .* write one for each type"),
        (Crate[int], "generic classes .* write one for each type"),
        (Entry[int], "generic classes .* write one for each type"),
        (Row[int], "generic classes .* write one for each type"),
        (Json, "recursive aliases such as Json .* use a @state class that holds itself"),
        (Tree, "recursive aliases such as Tree .* use a @state class that holds itself"),
    ],
)
def test_an_unsupported_type_is_refused_when_the_class_is_defined(hint, remedy):
    with pytest.raises(DefinitionError, match=rf"Clerk\.put\.content: {remedy}"):

        class Clerk(Actor[str]):
            @command
            def put(self, content: hint) -> None: ...
