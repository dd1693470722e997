"""Each bug of the benchmark is real: its history fails with the bug, and passes without it."""

import sys

import pytest
from support.planted_bugs import APPS, DEEP_APPS, bugs, happy_path, load, play

from leftfold.testing import BrokenInvariant, CommandFailed, Scenario

pytestmark = pytest.mark.long  # As the benchmark is.


@pytest.mark.parametrize(("app", "bug"), [(app, bug) for app in APPS for bug in bugs(app)])
def test_the_history_shows_the_bug(app, bug, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())
    *steps, last = bugs(app)[bug].history

    def before_the_last_step(module):
        scenario = Scenario(module.app)
        for step in steps:
            play(scenario, module, step)
            assert not scenario.refusal
        return scenario

    clean = load(app, None, tmp_path)
    play(before_the_last_step(clean), clean, last)

    buggy = load(app, bug, tmp_path)
    scenario = before_the_last_step(buggy)
    with pytest.raises((BrokenInvariant, CommandFailed)):
        play(scenario, buggy, last)


@pytest.mark.parametrize(("app", "bug"), [(app, bug) for app in DEEP_APPS for bug in bugs(app)])
def test_the_happy_path_does_not_show_it(app, bug, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())

    assert happy_path(app, load(app, bug, tmp_path)).log
