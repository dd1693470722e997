"""A generic model of pydantic's need not repeat its parameters where it is constructed."""

import pytest
from pydantic import BaseModel, Field, ValidationError

from leftfold import Actor, App, command, event
from leftfold.testing import CommandFailed, Folded


class Item(BaseModel):
    name: str


class CostedItem(Item):
    cost: str = "confidential"


class Page[T](BaseModel):
    items: list[T]
    number: int = Field(default=1, gt=0)


@event
class Listed:
    page: Page[Item]


class Shop(Actor[str]):
    @command
    def show(self) -> Page[Item]:
        page = Page(items=[CostedItem(name="pen")])
        self.context.emit(Listed(page))
        return page

    @command
    def show_numbers(self) -> Page[Item]:
        return Page(items=[1])

    @command
    def describe(self, page: Page[Item]) -> str:
        return f"{type(page).__name__} {page.model_dump(exclude_unset=True)}"


@pytest.fixture
def fold():
    return Folded(App(actors=[Shop]))


def test_a_reply_and_an_event_hold_only_what_the_parameter_declares(fold):
    expected = Page[Item](items=[Item(name="pen")])

    assert fold.at(Shop, "a").show() == fold.events[0].message.page == expected
    assert not any(b"confidential" in entry.egress for entry in fold.log)
    fold.check_replay()


def test_an_argument_arrives_as_the_declared_class(fold):
    described = fold.at(Shop, "a").describe(Page(items=[Item(name="pen")]))

    assert described == "Page[Item] {'items': [{'name': 'pen'}]}"


def test_items_of_another_type_fail_the_command(fold):
    with pytest.raises(CommandFailed, match="does not match the return type"):
        fold.at(Shop, "a").show_numbers()


@pytest.mark.usefixtures("fold")
def test_another_parameter_still_has_the_constraints():
    assert Page[bytes](items=["a"]).model_dump() == {"items": [b"a"], "number": 1}
    with pytest.raises(ValidationError, match="greater than 0"):
        Page[bytes](items=[], number=0)
