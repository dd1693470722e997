"""`advance` says when it gives up on an effect, without failing the test."""

import warnings
from datetime import timedelta

import pytest

from leftfold import Actor, App, Effect, Folded, GaveUp, command, effect, on_result, timer
from leftfold.actors.simulation.scenario import Scenario
from leftfold.testing import AppWarning

DAY = timedelta(days=1)


@effect
class Mail(Effect[str]):
    pass


class User(Actor[str]):
    result: str = ""

    @command
    def register(self) -> None:
        self.context.set_timer(User.remind(), after=DAY)

    @timer
    def remind(self) -> None:
        self.context.start(Mail())

    @on_result
    def mailed(self, mail: Mail, result: str | GaveUp) -> None:
        self.result = type(result).__name__


def registered(cls=Folded):
    fold = cls(App(actors=[User]))
    fold.at(User, "ann").register()
    return fold


def test_the_warning_names_the_effect_and_the_line_that_advances():
    with pytest.warns(AppWarning, match="W209 The effect Mail had no result") as caught:
        registered().advance(3 * DAY)
    assert [each.message.file for each in caught] == [__file__]


def test_it_is_only_shown_even_if_warnings_are_errors():
    fold = registered()
    with warnings.catch_warnings(record=True, action="error") as shown:
        fold.advance(3 * DAY)
    assert [each.message.code for each in shown] == ["W209"]
    assert fold.actor(User, "ann").result == "GaveUp"


def test_giving_up_on_purpose_is_silent():
    fold, scenario = registered(), registered(Scenario)
    with warnings.catch_warnings(record=True, action="always") as shown:
        fold.advance(DAY * 1.5)
        fold.finish(Mail(), GaveUp())
        scenario.advance(3 * DAY)
    assert not shown
    assert fold.actor(User, "ann").result == scenario.actor(User, "ann").result == "GaveUp"
