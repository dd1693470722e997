"""Objects that outlive a call: answers, default arguments, and references to actors."""

from dataclasses import dataclass, field

import pytest

from leftfold import Actor, App, Folded, command, query


@dataclass
class Totals:
    cents: int = 0
    parts: list[int] = field(default_factory=list)


class Report(Actor[str]):
    last: Totals | None = None

    @query
    def totals(self) -> "tuple[Totals, Report]":
        totals = Totals()
        totals.cents += 5
        totals.parts = [5]
        return totals, self

    @command
    def store(self, by_message: bool) -> Totals:
        totals, me = self.context.query("r", Report.totals()) if by_message else self.totals()
        assert me is self
        self.last = totals
        return totals


@pytest.mark.parametrize("by_message", [False, True])
def test_the_answer_of_a_nested_query_is_not_rolled_back(by_message):
    fold = Folded(App(actors=[Report]))
    assert fold.at(Report, "r").store(by_message) == Totals(5, [5])
    assert fold.actor(Report, "r").last == Totals(5, [5])
    fold.check_replay()
