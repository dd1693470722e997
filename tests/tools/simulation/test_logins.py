"""`simulate` becomes whoever may send a command."""

from enum import Enum

import pytest

from leftfold import Actor, App, Rejected, command
from leftfold.testing import simulate

pytestmark = pytest.mark.filterwarnings("ignore:simulate has not tested")

Role = Enum("Role", [*(f"GRADE_{number}" for number in range(20)), "MANAGER"])


class Staff(Actor[str], allow="users"):
    role: Role

    @command(creates=True)
    def hire(self, role: Role) -> None:
        if Staff.count() > 1:
            raise Rejected("only the founder hires themselves")
        self.role = role


class Product(Actor[str], allow="users"):
    @command(creates=True)
    def add(self) -> None:
        if not Staff.exists(self.context.caller):
            raise Rejected("not on the staff")
        if Staff.at(self.context.caller).role is not Role.MANAGER:
            raise Rejected("only for a manager")


def managers():
    return [each.key for each in Staff.all() if each.role is Role.MANAGER]


class Budget(Actor[str], allow=managers):
    @command(creates=True)
    def add(self) -> None:
        pass


class User(Actor[str]):
    roles: set[str]

    @command(creates=True)
    def register(self, roles: set[str]) -> None:
        self.roles = roles


class Page(Actor[str], allow="users"):
    @command(creates=True)
    def add(self) -> None:
        caller = self.context.caller
        if not User.exists(caller) or "editor" not in User.at(caller).roles:
            raise Rejected("only for an editor")


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("actors", [[Staff, Product], [Staff, Budget], [User, Page]])
def test_it_takes_the_role_that_a_command_needs(actors):
    simulation = simulate(App(actors=actors), histories=12, determinism=False)

    assert not simulation.never_succeeded


@pytest.mark.campaign
def test_it_keeps_to_the_listed_callers():
    app = App(actors=[Staff, Product])

    simulation = simulate(
        app, histories=12, callers=["guest"], keys={Staff: ["ann"]}, determinism=False
    )

    assert list(simulation.never_succeeded) == ["Product.add"]
