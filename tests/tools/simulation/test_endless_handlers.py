"""A simulation ends, whatever a handler does with a huge integer. An assertion stands in for each
computation that would not."""

from types import ModuleType

import pytest

from leftfold import Actor, App, Rejected, command
from leftfold.actors.simulation import app_code
from leftfold.testing import SimulationFailed, simulate

pytestmark = pytest.mark.campaign


@pytest.fixture(autouse=True)
def few_lines(monkeypatch):
    monkeypatch.setattr(app_code, "HANDLER_LINES_MAX", 10_000)


def simulated(cls):
    return simulate(App(actors=[cls]), histories=20, determinism=False)


class Catching(Actor[str]):
    @command
    def run(self, count: int) -> None:
        try:
            while count > 10**9:
                count -= 1
        except Exception as error:
            raise Rejected("it failed") from error


@pytest.mark.long
def test_a_handler_cannot_catch_the_limit():
    with pytest.raises(SimulationFailed, match=r"Catching\.run has run 10,000 lines"):
        simulated(Catching)


helpers = ModuleType("helpers")
exec(  # noqa: S102
    """
def count_down(count):
    steps = 0
    while steps < count - 10**9:
        steps += 1
        assert steps < 10**5

def total(count):
    return sum(range(count))
""",
    vars(helpers),
)


class Delegating(Actor[str]):
    @command
    def run(self, count: int) -> None:
        helpers.count_down(count)


@pytest.mark.long
def test_the_lines_of_other_modules_count():
    with pytest.raises(SimulationFailed, match=r"Delegating\.run has run 10,000 lines"):
        simulated(Delegating)


def small(number):
    assert abs(number) < 1 << 62
    return number % 100


class Grid:
    @staticmethod
    def cells(count):
        return len(set(range(count)))


class Span(Actor[str]):
    @command
    def run(self, first: int) -> int:
        return sum(range(small(first), 100))


class Board(Actor[str]):
    @command
    def run(self, count: int) -> int:
        return Grid.cells(small(count))


class Total(Actor[str]):
    @command
    def run(self, count: int) -> int:
        return helpers.total(small(count))


class Backoff(Actor[str]):
    @command
    def run(self, attempts: int) -> int:
        return 2 ** small(attempts)


class Square(Actor[str]):
    @command
    def run(self, side: int) -> int:
        return small(side) ** 2


@pytest.mark.later_cases_long
@pytest.mark.parametrize("cls", [Span, Board, Total, Backoff])
def test_no_huge_integer_goes_where_nothing_could_stop_it(cls):
    assert simulated(cls).commands


def test_a_constant_exponent_does_not_keep_huge_integers_away():
    with pytest.raises(SimulationFailed, match="AssertionError"):
        simulated(Square)
