"""Objects that outlive a call: answers, default arguments, and references to actors."""

from dataclasses import dataclass, field
from functools import cached_property

import pytest

from leftfold import Actor, ActorFailed, App, DefinitionError, Folded, command, query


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
@pytest.mark.filterwarnings("ignore:W301")
def test_the_answer_of_a_nested_query_is_not_rolled_back(by_message):
    fold = Folded(App(actors=[Report]))
    assert fold.at(Report, "r").store(by_message) == Totals(5, [5])
    assert fold.actor(Report, "r").last == Totals(5, [5])
    fold.check_replay()


class Basket(Actor[str]):
    @command
    def fill(self, count: int = 1, items: list[int] = []) -> list[int]:  # noqa: B006
        items += [7] * count
        return items

    @command
    def fill_twice(self) -> list[list[int]]:
        return [self.fill(), self.fill(), self.fill(2, [1])]


class Hamper(Basket):
    pass


@pytest.mark.parametrize("cls", [Basket, Hamper])
def test_each_call_gets_its_own_default_argument(cls):
    basket = Folded(App(actors=[cls])).at(cls, "b")
    assert basket.fill_twice() == [[7], [7], [1, 7, 7]]
    assert basket.fill() == basket.fill() == [7]


class Purse(Actor[str]):
    cents: int = 0

    @command
    def add(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    @command
    def close(self) -> int:
        self.context.delete()
        return self.add(0)

    @command
    def pay_closed(self, reopens: bool) -> None:
        other = Purse.at("other")
        other.close()
        if reopens:
            Purse.at("other").add(1)
        other.add(5)


@pytest.mark.parametrize("reopens", [False, True])
def test_a_command_on_a_deleted_actor_fails(reopens):
    fold = Folded(App(actors=[Purse]))
    fold.at(Purse, "other").add(3)
    with pytest.raises(ActorFailed, match="Purse 'other' was deleted"):
        fold.at(Purse, "p").pay_closed(reopens)
    assert fold.at(Purse, "other").close() == 3


class Mixin:
    __slots__ = ("__dict__",)


def test_state_outside_of_fields_is_refused():
    with pytest.raises(DefinitionError, match=r"Cached\.twice: .* use @property"):

        class Cached(Actor[str]):
            @cached_property
            def twice(self) -> int: ...

    with pytest.raises(DefinitionError, match=r"Mixin .* remove `__dict__`"):

        class Mixed(Mixin, Actor[str]):
            pass


class Owner(Actor[str]):
    purses: dict[str, Purse] = {}  # noqa: RUF012


def test_a_field_for_an_actor_is_refused():
    with pytest.raises(DefinitionError, match=r"Owner\.purses: .* store its key.* Purse\.at"):
        App(actors=[Owner, Purse])
