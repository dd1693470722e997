"""Wrong arguments to a method of a stored value fail with the reply that version 0.12.0 gave."""

from collections import deque
from random import Random
from typing import Any

import pytest

from leftfold import Actor, ActorFailed, App, Folded, command

ERRORS = {
    "line.pop(0)": "Deque.pop() takes 1 positional argument but 2 were given",
    "line.popleft(n=1)": "Deque.popleft() got an unexpected keyword argument 'n'",
    "line.append()": "Deque.append() missing 1 required positional argument: 'item'",
    "line.appendleft(1, 2)": "Deque.appendleft() takes 2 positional arguments but 3 were given",
    "dice.random(6)": "StoredRandom.random() takes 1 positional argument but 2 were given",
    "dice.getrandbits()": "StoredRandom.getrandbits() missing 1 required positional argument: 'k'",
    "tags.union(other=[])": "set.union() takes no keyword arguments",
}


class Kit(Actor[str]):
    parts: Any = None

    @command
    def fill(self) -> None:
        self.parts = {"line": deque([1]), "dice": Random(1), "tags": {"a"}}

    @command
    def call(self, expression: str) -> None:
        eval(expression, {}, self.parts)


@pytest.mark.parametrize("rules", [17, 18])
def test_the_errors_keep_their_text(rules):
    kit = Folded(App(actors=[Kit]), rules=rules, strict=False).at(Kit, "main")
    kit.fill()

    for expression, error in ERRORS.items():
        with pytest.raises(ActorFailed) as failure:
            kit.call(expression)
        assert f"TypeError: {error}" in str(failure.value)
