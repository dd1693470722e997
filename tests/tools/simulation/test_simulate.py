"""`simulate` finds planted bugs, shrinks them, and leaves a test and a data directory behind."""

import importlib
import os
from collections.abc import Mapping
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated

import pytest
from annotated_types import Interval
from campaign_length import SHORT, rounds
from hypothesis import strategies as st
from planted import cents, euros, refunds, rounding
from processes.command import leftfold
from processes.replica import APPS

from leftfold import (
    Actor,
    App,
    Command,
    Context,
    DefinitionError,
    Returned,
    Unbounded,
    actor,
    command,
    handler,
    invariant,
    message,
    on_returned,
    state,
)
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.actors.simulation.generation import Generator
from leftfold.actors.simulation.steps import Ask, Setup
from leftfold.testing import (
    BrokenInvariant,
    CommandFailed,
    Nondeterminism,
    Scenario,
    SimulationFailed,
    simulate,
)

PLANTED = {
    "rounding": (BrokenInvariant, "money_is_conserved"),
    "plain": (BrokenInvariant, "money_is_conserved"),
    "refunds": (BrokenInvariant, "Order.refunds_at_most_the_price"),
    "timers": (CommandFailed, "Shop.expire .* KeyError"),
    "cancellation": (BrokenInvariant, "confirmed without a seat"),
    "hash_order": (Nondeterminism, "another hash seed"),
    "cents": (BrokenInvariant, "Jar.adds_up"),
}
FOUND_WITHIN_S = 60


def cpu_s() -> float:
    """CPU time of this process and its finished children. Unlike elapsed time, it does not grow
    with the machine's load."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def unnamed(app: App) -> App:
    """A copy that cannot be imported, so that no process is started to save its log."""
    return App(actors=[actor.cls for actor in app.actor_types.values()])


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("name", PLANTED)
def test_a_planted_bug_is_found_shrunk_and_written_as_a_test(name: str, tmp_path: Path):
    app, (error, text) = importlib.import_module(f"planted.{name}").app, PLANTED[name]
    previous = euros.app if app is cents.app else None
    has_processes = not SHORT or name in ("plain", "hash_order", "cents")
    app = app if has_processes else unnamed(app)
    before_s = cpu_s()
    with pytest.raises(SimulationFailed, match=text) as raised:
        simulate(app, previous=previous, determinism=has_processes, directory=tmp_path)
    spent_s = cpu_s() - before_s
    print(f"{name}: found and shrunk in {spent_s:.2f} s of CPU time")
    assert spent_s < FOUND_WITHIN_S
    failure = raised.value
    assert len(failure.history) <= 5
    assert failure.test in str(failure)
    assert not has_processes or failure.directory.parent == tmp_path
    names = {} if has_processes else {"app": app}
    exec(failure.test, names)  # noqa: S102
    with pytest.raises(error, match=text):
        next(value for name, value in names.items() if name.startswith("test_"))()
    if name in ("plain", "cents"):
        replayed = leftfold("replay", failure.directory, "--invariants", cwd=APPS)
        last = leftfold("log", failure.directory, cwd=APPS).stdout.count("\n")
        assert f"after {last}.0, invariant {text} is broken" in replayed.stderr


@pytest.mark.long
@pytest.mark.parametrize(
    "name", ["ledger", "tickets", "exchange", "game", "cache", "cards", "fx", "box_office"]
)
@pytest.mark.filterwarnings("ignore:simulate has not tested")
def test_the_bundled_apps_pass(name: str):
    app = importlib.import_module(f"leftfold.actors.{name}").app
    histories, determinism = rounds(100), not SHORT or name == "game"
    assert simulate(app, histories=histories, determinism=determinism).commands > 10 * histories


@pytest.mark.long
@pytest.mark.parametrize("name", ["tickets", "cards"])
def test_every_command_of_a_bundled_app_is_reached(name: str):
    """A show needs a long hold time, and a bet needs two players and a deal."""
    app = importlib.import_module(f"leftfold.actors.{name}").app
    assert simulate(app, determinism=False).never_succeeded == {}


@pytest.mark.long
def test_the_same_seed_gives_the_same_histories():
    def histories(seed: int) -> list:
        generator = Generator(Setup(refunds.app, None, (), None), seed, {}, {}, ("", "a"))
        return [generator.history(number, 30)[0] for number in range(5)]

    assert histories(7) == histories(7) != histories(8)


@pytest.mark.long
def test_strategies_keys_and_callers_replace_the_generated_ones():
    even = st.integers(1, 50).map(lambda half: 2 * half)
    assert simulate(rounding.app, histories=20, strategies={int: even}, determinism=False).commands
    split = st.builds(rounding.Split, st.just(7), st.just("x"), st.just("y"))
    with pytest.raises(SimulationFailed) as raised:
        simulate(
            App(actors=[rounding.Account]),
            invariants=[rounding.money_is_conserved],
            strategies={rounding.Split: split},
            keys={rounding.Account: ["alice"]},
            callers=["ann"],
            determinism=False,
        )
    assert raised.value.history[-1] == Ask("alice", rounding.Split(7, "x", "y"), "ann")
    assert raised.value.directory is None and "could not be saved" in str(raised.value)


class Till(Actor[str]):
    @command
    def pay(self, amounts: list[Decimal | None]) -> Decimal:
        return sum(filter(None, amounts), Decimal(0)).quantize(Decimal("0.01"))


class Calendar(Actor[str]):
    @command
    def after(self, day: date) -> date:
        return day + timedelta(days=1)


class Gauge(Actor[str]):
    @command
    def read(self, value: Annotated[float, Unbounded]) -> int:
        return round(value)


class Countdown(Actor[str]):
    @command
    def run(self, count: int) -> None:
        while count > 0:
            count -= 1


class Careful(Actor[str]):
    @command
    def pay(self, amount: Annotated[Decimal, Interval(ge=0, le=10**9)], tip: float) -> Decimal:
        return amount.quantize(Decimal("0.01")) + (round(tip) > 0)

    @command
    def seat(self, count: int) -> int:
        assert count < 10**6, "the next line would not end"
        return len(set(range(count)))


@pytest.mark.long
@pytest.mark.parametrize(
    ("cls", "text"),
    [
        (Till, "InvalidOperation"),
        (Calendar, r"datetime.date\(9999, 12, 31\)"),
        (Gauge, r'value=float\("(nan|-?inf)"\)'),
        # test_endless_handlers.py has quick cases, with a lower limit.
        pytest.param(Countdown, "Countdown.run has run 1,000,000 lines", marks=pytest.mark.long),
    ],
)
def test_a_bug_that_only_an_extreme_value_shows_is_found(cls, text, monkeypatch):
    # The result must not depend on how busy the machine is.
    monkeypatch.setattr("leftfold.tools.simulation.findings.SHRINKING_S", 3_600)
    with pytest.raises(SimulationFailed, match=text) as raised:
        simulate(App(actors=[cls]), determinism=False)
    assert len(raised.value.history) == 1


@pytest.mark.long
def test_extreme_values_stay_within_declared_limits_and_strategies():
    assert simulate(App(actors=[Careful]), histories=30, determinism=False).never_succeeded == {}
    cents = {Decimal: st.just(Decimal("0.10"))}
    assert simulate(App(actors=[Till]), histories=30, strategies=cents, determinism=False).commands


@state
class Parcel:
    weights: dict[str, float]
    labels: tuple[bytes, ...]
    fragile: bool | None


@message(id=1)
class Ship(Command[None]):
    parcels: list[Parcel]


@actor(id=1, key=bytes)
class Depot:
    lost: int = 0

    @handler
    def ship(self, command: Ship, context: Context) -> None:
        if any(parcel.fragile for parcel in command.parcels):
            context.post("abroad", "a", Ship(command.parcels))

    @on_returned
    def returned(self, command: Ship, reason: Returned, context: Context) -> None:
        self.lost += 1


@invariant
def nothing_is_lost(depots: Mapping[bytes, Depot]) -> bool:
    return not any(depot.lost for depot in depots.values())


@actor(id=2, key=str)
class Numbered:
    number: int = 0

    @handler
    def ship(self, command: Ship, context: Context) -> None:
        self.number = NUMBERS.take()


class Numbers:
    """Global state, which new code may not have."""

    last = 0

    def take(self) -> int:
        self.last += 1
        return self.last


NUMBERS = Numbers()
with code_of_a_log():
    numbered = App(actors=[Numbered])


@pytest.mark.long
def test_nested_values_are_generated_and_posts_come_back():
    with pytest.raises(SimulationFailed, match="nothing_is_lost") as raised:
        simulate(App(actors=[Depot]), determinism=False)
    assert len(raised.value.history) == 2
    assert "fragile=True" in raised.value.test and "return_post" in raised.value.test


@pytest.mark.long
def test_state_in_a_global_variable_is_nondeterminism(tmp_path: Path):
    with pytest.raises(SimulationFailed, match="the final state differs") as raised:
        simulate(numbered, histories=3, steps_max=5, directory=tmp_path)
    assert len(raised.value.history) == 1


def test_sessions_survive_long_pauses_restarts_and_upgrades():
    scenario = Scenario(euros.app)
    scenario.ask("a", euros.Save(0), caller="ann")
    scenario.advance(seconds=86_400)
    scenario.restart()
    scenario.upgrade(cents.app)
    scenario.ask("a", euros.Save(2), caller="ann")
    scenario.restart()
    scenario.ask("a", cents.Save(5))
    assert scenario.actor(cents.Jar, "a").payments == [0, 200, 5]
    scenario.check_replay()


def test_mistakes_are_explained():
    with pytest.raises(ValueError, match="assign it to a name at the top level"):
        simulate(App(actors=[rounding.Account]))
    with pytest.raises(DefinitionError, match=r"annotate accounts as Mapping\[KEY, CLASS\]"):
        simulate(rounding.app, invariants=[lambda accounts: True])
    with pytest.raises(BrokenInvariant, match="before the first command"):
        simulate(rounding.app, invariants=[lambda: False])
