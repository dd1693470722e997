"""How `simulate` chooses its steps, and what it says of a run that passes. Each app has one obstacle,
which chance alone would seldom overcome in so few histories."""

from datetime import datetime, timedelta
from decimal import Decimal

import pytest

from leftfold import Actor, App, Effect, GaveUp, Rejected, command, effect, on_result, query, timer
from leftfold.actors import ledger
from leftfold.actors.simulation import guidance
from leftfold.actors.simulation.app_code import Code
from leftfold.actors.simulation.generation import Generator
from leftfold.actors.simulation.source import FunctionText
from leftfold.actors.simulation.steps import Ask, Setup
from leftfold.actors.simulation.survey import Surveyor
from leftfold.testing import CommandFailed, SimulationFailed, simulate
from leftfold.tools.simulation.replayers import Replayers

pytestmark = pytest.mark.filterwarnings("ignore:simulate has not tested")


def simulated(*actors, **options):
    return simulate(App(actors=actors), determinism=False, **{"histories": 30} | options)


def failure_of(*actors, **options):
    with pytest.raises(SimulationFailed, match="the bug") as raised:
        simulated(*actors, **options)
    return raised.value


class Ladder(Actor[str]):
    rung: int = 0

    @command
    def climb(self, foot: bool) -> None:
        self.rung = (self.rung + 1) * (foot == self.rung % 2)
        assert self.rung < 10, "the bug"


@pytest.mark.long
def test_histories_continue_from_a_comparison_that_is_closer_to_flipping():
    """No rung runs a new line."""
    assert len(failure_of(Ladder, histories=200, steps_max=14).history) == 10


class Guest(Actor[str]):
    @command(creates=True)
    def register(self) -> None: ...

    @query
    def name(self) -> str:
        return self.key


class Party(Actor[int]):
    guests: set[str] = set()  # noqa: RUF012

    @command
    def admit(self, who: str) -> None:
        self.guests.add(Guest.at(who).name())
        assert len(self.guests) <= 5, "the bug"


@pytest.mark.long
def test_enough_actors_are_created_and_named_to_exceed_a_small_limit():
    assert len(failure_of(Guest, Party, histories=200).history) == 12


class Bill(Actor[str]):
    cents: int = 0

    @command(creates=True)
    def issue(self, euros: int) -> None:
        self.cents = euros * 119 + 7

    @command
    def pay(self, cents: int) -> None:
        if cents != self.cents:
            raise Rejected("pay the exact amount")

    @command
    def dispute(self, reason: str) -> None:
        if self.cents < 0:
            raise Rejected("nothing is owed")
        if reason[::-1] != "duarf":
            raise Rejected("no such reason")
        self.cents = 0


@pytest.mark.campaign
def test_the_arguments_that_get_past_a_rejection_are_learned():
    result = simulated(Bill, histories=15)

    assert result.succeeded["Bill.pay"] > result.refused["Bill.pay"] / 2


@pytest.mark.campaign
def test_a_run_that_passes_says_how_far_it_got():
    result = simulated(Bill, histories=5)

    assert sum(result.succeeded.values()) + sum(result.refused.values()) == result.commands
    assert result.never_succeeded["Bill.dispute"].endswith("furthest: no such reason")
    ((file, line),) = result.never_ran[-1:]
    assert file == __file__
    assert f"test_guided_search.py:{line}  self.cents = 0" in str(result)
    assert "exact amount" not in str(result)
    rows = [row.split() for row in str(result).splitlines()]
    assert ["Bill.dispute", "0", str(result.refused["Bill.dispute"])] in rows


@pytest.mark.campaign
def test_only_the_default_number_of_histories_has_a_budget(monkeypatch):
    monkeypatch.setattr(guidance, "STEPS_PER_LANDMARK", 0)
    monkeypatch.setattr(guidance, "BUDGET_STEPS_MIN", 40)
    least = simulated(Guest, histories=None, steps_max=10)
    assert least.histories < 12 == simulated(Guest, histories=12, steps_max=10).histories
    assert simulated(Guest, histories=least.histories, steps_max=10).succeeded == least.succeeded

    monkeypatch.setattr(guidance, "STEPS_PER_LANDMARK", 100)
    monkeypatch.setattr(guidance, "BUDGET_STEPS_MAX", 120)
    assert least.commands < simulated(Guest, histories=None, steps_max=10).commands < 120 + 20


@pytest.mark.long
def test_a_search_that_ends_early_replays_its_last_histories(monkeypatch):
    replayed = []
    monkeypatch.setattr(guidance, "BUDGET_STEPS_MAX", 100)
    monkeypatch.setattr(Replayers, "submit", lambda _, scenarios: replayed.extend(scenarios))

    assert simulate(ledger.app).histories == len(replayed) < 10


@effect
class Remind(Effect[bool]):
    pass


class Loan(Actor[str]):
    @command
    def lend(self) -> None:
        self.context.set_timer(Loan.overdue(), after=timedelta(days=21))

    @timer
    def overdue(self) -> None:
        self.context.start(Remind())

    @on_result
    def reminded(self, reminder: Remind, result: bool | GaveUp) -> None:
        raise ValueError("the bug")


@pytest.mark.campaign
def test_a_history_ends_by_letting_its_timers_and_effects_run():
    failure = failure_of(Loan, histories=2, steps_max=1)

    assert "scenario.advance(timedelta(days=21))" in failure.test
    names = {"app": App(actors=[Loan])}
    exec(failure.test, names)  # noqa: S102
    with pytest.raises(CommandFailed, match="the bug"):
        names["test_simulated_history"]()


NOTICE = timedelta(minutes=7)


class Meeting(Actor[str]):
    start: datetime

    @command(creates=True)
    def plan(self) -> None:
        self.start = self.context.now + timedelta(hours=1_001)

    @command
    def cancel(self) -> None:
        assert not self.start - NOTICE <= self.context.now < self.start, "the bug"


@pytest.mark.campaign
def test_time_passes_to_the_moments_that_actors_hold():
    assert len(failure_of(Meeting, histories=100).history) == 3


class Diary(Actor[str]):
    author: str = ""

    @command
    def sign(self, name: str) -> None:
        self.author = name

    @command
    def write(self) -> None:
        if self.context.caller != self.author:
            raise Rejected("not yours")


@pytest.mark.campaign
def test_only_the_listed_keys_and_callers_are_used():
    setup = Setup(App(actors=[Diary]), None, (), None)
    generator = Generator(setup, 0, {}, {Diary: ["x", "y"]}, ["ann", "bob"])

    steps = [step for number in range(10) for step in generator.history(number, 30)[0]]

    asks = [step for step in steps if isinstance(step, Ask)]
    assert ({at.key for at in asks}, {at.caller for at in asks}) == ({"x", "y"}, {"ann", "bob"})


def test_an_argument_that_is_not_a_number_is_compared_with_nothing():
    """Ordering NaN and a Decimal raises."""
    surveyor = Surveyor(Code([lambda reading, limit: reading > limit]))
    limits = {"limit": Decimal(5)}

    assert surveyor.compare({"reading": 6.0}, limits) == ["reading > limit"]
    assert surveyor.compare({"reading": float("nan")}, limits) == []


class Cheat(Actor[str]):
    looks: list[int] = []  # noqa: RUF012

    @query
    def look(self) -> None:
        list.append(self.looks, 1)

    @command
    def wake(self) -> None: ...


def test_new_code_runs_with_the_checks_of_strict_mode():
    with pytest.raises(SimulationFailed, match="which is a query"):
        simulated(Cheat, histories=4)


@pytest.mark.parametrize(
    ("duration", "text"),
    [
        (timedelta(days=21), "timedelta(days=21)"),
        (timedelta(seconds=5_400.25), "timedelta(hours=1, minutes=30, milliseconds=250)"),
        (timedelta(minutes=-90), "timedelta(hours=-1, minutes=-30)"),
        (timedelta.min, "timedelta(days=-999999999)"),
        (timedelta(), "timedelta()"),
    ],
)
def test_durations_are_written_in_their_units(duration, text):
    assert FunctionText().of(duration) == text
    assert eval(text) == duration


def test_the_smallest_literals_count_among_the_constants():
    def is_in_range(count):
        return (count != -1 and 2 < count < 7) or count == 300

    assert Code([is_in_range]).constants[int] == [-1, 2, 7, 300]
