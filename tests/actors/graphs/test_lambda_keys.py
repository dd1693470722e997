"""Each run of a `lambda` expression makes another key, although all are stored under one name."""

from typing import Any

from samples.object_worlds import restart

from leftfold import Actor, App, Folded, command, query

RULES = {"double": lambda n: 2 * n, "others": [lambda n: 3 * n]}


class Bus(Actor[str]):
    listeners: Any = None
    weights: Any = None

    @command
    def listen(self, weight: int) -> None:
        if self.listeners is None:
            self.listeners, self.weights = set(), {}
        self.listeners.add(lambda: 1)
        self.weights[lambda: 2] = weight

    @query
    def results(self) -> list[int]:
        weighted = (weight * listener() for listener, weight in self.weights.items())
        return [*(listener() for listener in self.listeners), *weighted]


def test_they_stay_apart_through_a_restart():
    fold = Folded(App(actors=[Bus]), strict=False)
    bus = fold.at(Bus, "b")
    bus.listen(1)
    bus.listen(2)
    restart(fold)
    bus.listen(3)
    assert bus.results() == [1, 1, 1, 2, 4, 6]
    fold.check_replay()


class Till(Actor[str]):
    rules: Any = None

    @command
    def choose(self) -> None:
        self.rules = [RULES["double"], *RULES["others"]]

    @query
    def has_known_rules(self) -> bool:
        return self.rules == [RULES["double"], *RULES["others"]]


def test_one_from_a_registry_comes_back_as_itself():
    fold = Folded(App(actors=[Till]), strict=False)
    fold.at(Till, "t").choose()
    restart(fold)
    assert fold.at(Till, "t").has_known_rules()
