"""Warnings about declared types: a result that leaves out GaveUp, and keys that can merge."""

import types
import warnings
from collections import Counter
from enum import Enum
from typing import Literal

import pytest

from leftfold import (
    Actor,
    App,
    DefinitionError,
    Folded,
)
from leftfold.actors.protocol.rules import code_of_a_log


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
    with pytest.raises(DefinitionError, match=f"Tally.counts: {problem}. Use strings as the enum"):
        holding(dict[key, int], {})
    with code_of_a_log(15):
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
