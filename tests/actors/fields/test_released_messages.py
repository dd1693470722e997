"""A release keeps the models and the untyped values in pending timers, or is refused."""

import sys
from types import ModuleType

import pytest

from leftfold.testing import Folded, UpgradeRefused

SOURCE = """
from datetime import timedelta
from decimal import Decimal
from typing import Annotated, Any
from pydantic import BaseModel, SecretStr
from leftfold import Actor, App, Was, command, timer

class Form(BaseModel):
    password: SecretStr
    age: int = 0
    price: Decimal = Decimal(1)
    data: Any = None

class Desk(Actor[str]):
    seen: str = ""

    @command
    def put(self, form: Form) -> None:
        self.context.set_timer(Desk.fire(form), after=timedelta(seconds=1))

    @timer
    def fire(self, form: Form) -> None:
        self.seen = repr(form.model_dump(exclude_unset=True, exclude={"password"}))

app = App(actors=[Desk], name="desk")
"""
pytestmark = pytest.mark.filterwarnings("ignore:W206")


@pytest.fixture
def load(monkeypatch):
    def load(source):
        module = ModuleType(f"desk_{len(sys.modules)}")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(source, vars(module))  # noqa: S102
        return module

    return load


def released(load, old, new):
    before, after = load(SOURCE), load(SOURCE.replace(old, new))
    folded = Folded(before.app)
    folded.at(before.Desk, "a").put(before.Form(password="hush", age=0, data=(1, 2)))
    folded.upgrade(after.app)
    folded.advance(seconds=1)
    folded.check_replay()
    return folded.actor(after.Desk, "a").seen


@pytest.mark.parametrize(
    ("new", "seen"),
    [
        ("city: str = ''\n    age: int", "{'age': 0, 'data': (1, 2)}"),
        ("years: Annotated[int, Was('age')]", "{'years': 0, 'data': (1, 2)}"),
        ("age: Any", "{'age': 0, 'data': (1, 2)}"),
    ],
)
def test_values_and_set_fields_are_kept(load, new, seen):
    assert released(load, "age: int", new) == seen


@pytest.mark.parametrize(
    ("old", "new"), [(": SecretStr", ": str"), (": Decimal", ": Any"), (": Any", ": int | None")]
)
def test_a_change_that_would_misread_them_is_refused(load, old, new):
    with pytest.raises(UpgradeRefused):
        released(load, old, new)
