"""Warnings about declared types: a result that leaves out GaveUp, and keys that can merge."""

import types
import warnings
from collections import Counter
from enum import Enum
from typing import Annotated, Any, Literal

import pytest

from leftfold import (
    Actor,
    App,
    Cancelled,
    DefinitionError,
    Effect,
    Folded,
    GaveUp,
    command,
    effect,
    on_result,
)
from leftfold.testing import AppWarning


@effect
class Charge(Effect[str]):
    cents: int


def pay_with_result_type(hint):
    class Order(Actor[str]):
        @command
        def pay(self) -> None:
            self.context.start(Charge(1))

        @on_result
        def charged(self, charge: Charge, result: hint) -> None: ...

    fold = Folded(App(actors=[Order]))
    fold.at(Order, "o").pay()
    assert fold.effects == [Charge(1)]


@pytest.mark.parametrize("hint", [str, "str", None, str | None, str | Cancelled, list[GaveUp]])
def test_a_result_type_without_gave_up_gets_a_warning(hint):
    with pytest.warns(AppWarning, match=r"W304 .*Order\.charged also gets GaveUp") as caught:
        pay_with_result_type(hint)

    assert [each.filename for each in caught] == [__file__]


@pytest.mark.parametrize(
    "hint", [str | GaveUp, "str | GaveUp", Annotated[str | GaveUp, 1], object, Any, "Undefined"]
)
def test_other_result_types_get_none(hint):
    pay_with_result_type(hint)


class Level(Enum):
    LOW = 0
    HIGH = 5


class Grade(Enum):
    PASS = 2


def holding(hint, empty):
    fields = {"__annotations__": {"counts": hint}, "counts": empty, "__module__": __name__}
    return App(actors=[types.new_class("Tally", (Actor[str],), {}, lambda ns: ns.update(fields))])


@pytest.mark.parametrize(
    ("key", "problem"),
    [
        (Level | bool, "the keys Level.LOW and False can become one"),
        (Level | Literal[False], "the keys Level.LOW and False can become one"),
        (tuple[int, Grade | float], "the keys Grade.PASS and 2.0 can become one"),
    ],
)
def test_keys_that_untyped_decoding_would_merge(key, problem):
    with pytest.warns(AppWarning, match=f"W305 Tally.counts: {problem}"):
        Folded(holding(dict[key, int], {}))
    with pytest.raises(DefinitionError, match=f"Tally.counts: {problem}. Use strings as the enum"):
        holding(Counter[key], Counter())


@pytest.mark.parametrize(
    "key", [Grade | bool, tuple[Level, bool], Level | str, Level | Literal[True]]
)
def test_keys_that_stay_apart_are_accepted(key):
    with warnings.catch_warnings(record=True, action="always") as warned:
        Folded(holding(Counter[key], Counter()))
    assert not warned
