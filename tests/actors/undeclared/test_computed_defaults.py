"""The default of a new field may be computed from the others, and sees them complete at a release."""

import sys
from types import ModuleType

import pytest

from leftfold import Folded
from leftfold.testing import UpgradeRefused

SOURCE = """
import random
from typing import Any
import attrs, pydantic
from leftfold import Actor, App, command

@attrs.define
class Cart:
    sizes: list
    # cart

class Model(pydantic.BaseModel):
    sizes: list
    # model

@attrs.frozen
class Key:
    name: str
    # key

class Shop(Actor[str]):
    things: Any = None

    @command
    def open(self) -> None:
        self.things = [Cart([3, 4]), Model(sizes=[3, 4]), {Key("A")}]

app = App(actors=[Shop], name="shop")
"""
FIELDS = {
    "# cart": "new: int = attrs.Factory(lambda self: {}(self.sizes), takes_self=True)",
    "# model": "new: int = pydantic.Field(default_factory=lambda data: {}(data['sizes']))",
}


@pytest.fixture
def release(monkeypatch):
    def build(source):
        module = ModuleType("shop")
        monkeypatch.setitem(sys.modules, "shop", module)
        exec(source, vars(module))  # noqa: S102
        return module

    def release(place, field):
        old = build(SOURCE)
        fold = Folded(old.app)
        fold.at(old.Shop, "k").open()
        new = build(SOURCE.replace(place, field))
        fold.upgrade(new.app)
        return new, fold.actor(new.Shop, "k").things

    return release


@pytest.mark.parametrize(("function", "expected"), [("sum", 7), ("max", 4)])
@pytest.mark.parametrize(("position", "place"), [*enumerate(FIELDS)])
def test_it_reads_a_list_of_its_object(release, position, place, function, expected):
    _, things = release(place, FIELDS[place].format(function))

    assert things[position].new == expected


def test_a_key_is_hashed_with_it(release):
    field = "new: str = attrs.Factory(lambda self: self.name.lower(), takes_self=True)"

    new, things = release("# key", field)

    assert new.Key("A", "a") in things[2]


@pytest.mark.parametrize("place", FIELDS)
def test_one_that_draws_from_the_list_is_no_fixed_default(release, place):
    field = FIELDS[place].format("(lambda sizes: len(sizes) and random.choice(sizes))")

    with pytest.raises(UpgradeRefused, match="no fixed default"):
        release(place, field)
