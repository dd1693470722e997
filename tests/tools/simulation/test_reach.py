"""`simulate` reaches actors behind generated keys and code behind long sequences, and names the
commands that it could not make succeed."""

import os
import subprocess
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from uuid import UUID

import pytest
from support.planted_bugs import market

from leftfold import Actor, App, Rejected, command, query
from leftfold.actors.simulation.generation import Generator
from leftfold.actors.simulation.steps import Setup
from leftfold.testing import CommandFailed, SimulationFailed, simulate


class Booking(Actor[UUID]):
    is_paid: bool = False

    @command(creates=True, internal=True)
    def create(self) -> None: ...

    @command
    def pay(self) -> None:
        self.is_paid = True

    @command
    def refund(self) -> None:
        if not self.is_paid:
            raise Rejected("not paid")
        raise ValueError("a bug in every refund")


class Hotel(Actor[str]):
    @command
    def hold(self) -> None:
        """The key is in no reply."""
        Booking.at(self.context.uuid()).create()


@dataclass
class Coupon:
    code: str


class Shop(Actor[int]):
    codes: set[str] = set()  # noqa: RUF012

    @command
    def issue(self) -> list[Coupon]:
        code = str(self.context.uuid())
        self.codes.add(code)
        return [Coupon(code)]

    @command
    def redeem(self, coupon: Coupon | None) -> None:
        if coupon is not None and coupon.code in self.codes:
            raise ValueError("a bug in every redemption")

    @query
    def unused(self) -> set[str]:
        return self.codes


@cache
def is_lucky(digit: int) -> bool:
    if digit == 7:  # noqa: SIM103 - this line runs only once in a process.
        return True
    return False


class Safe(Actor[str]):
    right: int = 0

    @command
    def dial(self, digit: int) -> None:
        is_lucky(digit)
        if (self.right, digit) == (0, 3):
            self.right = 1
        elif (self.right, digit) == (1, 1):
            self.right = 2
        elif (self.right, digit) == (2, 2):
            self.right = 3
        elif (self.right, digit) == (3, 3):
            self.right = 4
        elif (self.right, digit) == (4, 2):
            self.right = 5
        elif (self.right, digit) == (5, 1):
            raise ValueError("the safe is open")
        else:
            self.right = 0


SECONDS_MIN = 86_400


class Door(Actor[str]):
    @command
    def knock(self) -> None: ...

    @command
    def enter(self, password: str) -> None:
        if password[::-1] != "nollem":
            raise Rejected("wrong password")

    @command
    def rent(self, plan: str, seconds: int) -> None:
        if plan not in ("daily", "weekly") or seconds <= SECONDS_MIN:
            raise Rejected("no such offer")


hotel, shop = App(actors=[Hotel, Booking]), App(actors=[Shop])
safe, door = App(actors=[Safe]), App(actors=[Door])


def failure_of(app, **options):
    # A copy of the App has no name, so no process is started to save the log.
    unnamed = App(actors=[actor.cls for actor in app.actor_types.values()])
    with pytest.raises(SimulationFailed) as raised:
        simulate(unnamed, determinism=False, **options)
    return raised.value


@pytest.mark.long
@pytest.mark.parametrize(("app", "steps"), [(hotel, 3), (shop, 2)], ids=["key", "argument"])
def test_generated_ids_are_used_and_follow_the_shrinking(app, steps):
    failure = failure_of(app)

    assert len(failure.history) == steps
    names = {"app": app}
    exec(failure.test, names)  # noqa: S102
    with pytest.raises(CommandFailed, match="a bug in every"):
        names["test_simulated_history"]()


@pytest.mark.long
def test_histories_continue_from_those_that_reached_new_code():
    """By chance alone, the six digits would take more than a million commands."""
    failure = failure_of(safe, histories=3_000, steps_max=12)

    assert [step.message.digit for step in failure.history] == [3, 1, 2, 3, 2, 1]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:simulate has not tested")
def test_the_search_gets_through_a_long_set_up():
    """A return takes a seller, a product, a customer, an order, a payment and two results."""
    assert simulate(market.app, histories=70, determinism=False).succeeded["Order.send_back"]


@pytest.mark.long
def test_a_command_that_never_succeeds_is_reported():
    """`rent` does succeed, with the constants in its code."""
    with pytest.warns(UserWarning, match=r"Door\.enter: refused \d+ times; .*: wrong password"):
        simulation = simulate(door, histories=20, determinism=False)

    assert list(simulation.never_succeeded) == ["Door.enter"]


def test_the_report_does_not_fail_a_suite_that_treats_warnings_as_errors(monkeypatch):
    shown = []
    monkeypatch.setattr("warnings.showwarning", lambda warning, *_: shown.append(str(warning)))

    simulate(door, histories=1, determinism=False)

    assert len(shown) == 1


def histories(app):
    generator = Generator(Setup(app, None, (), None), 0, {}, {}, ("", "a"))
    return [generator.history(number, 15)[0] for number in range(15)]


@pytest.mark.long
def test_neither_a_warm_cache_nor_a_debugger_changes_the_histories():
    is_lucky.cache_clear()
    first, called, before = histories(safe), set(), sys.gettrace()

    sys.settrace(lambda frame, *_: called.add(frame.f_code.co_name))
    try:
        second = histories(safe)
    finally:
        sys.settrace(before)

    assert first == second
    assert "dial" in called


@pytest.mark.long
def test_the_hash_seed_does_not_change_the_histories():
    outputs = {
        subprocess.run(
            [sys.executable, "-c", "from test_reach import *; print(histories(shop))"],
            cwd=Path(__file__).parent,
            env=os.environ | {"PYTHONHASHSEED": seed, "PYTHONPATH": os.pathsep.join(sys.path)},
            capture_output=True,
            check=True,
        ).stdout
        for seed in ("1", "2")
    }

    assert len(outputs) == 1


MECHANICS = {"root"}


class Bike(Actor[str]):
    @command(allow=lambda: ["admin"])
    def add(self) -> None: ...

    @command(allow=lambda: MECHANICS)
    def repair(self) -> None: ...

    @command(allow="users")
    def reserve(self) -> None:
        raise Rejected("closed")


@pytest.mark.campaign
def test_guards_hide_neither_a_command_nor_the_reason_for_its_refusal():
    with pytest.warns(UserWarning, match=r"Bike\.reserve: .* furthest: closed"):
        result = simulate(
            App(actors=[Bike]), histories=20, callers=["", "", "", "a"], determinism=False
        )

    assert [*result.never_succeeded] == ["Bike.reserve"]
