"""With its default settings, `simulate` finds most of the bugs in three realistic apps, and none in
the correct ones. `pytest -m long -s` shows the figures."""

import sys
from statistics import median

import pytest
from support.planted_bugs import APPS, bugs, load

from leftfold.testing import SimulationFailed, simulate

pytestmark = pytest.mark.long

SEEDS = range(5)
FOUND_MIN = 8


@pytest.fixture(autouse=True)
def own_path(monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())


def is_found(app, seed, directory):
    try:  # The replays in other processes change no history.
        simulate(app, seed=seed, determinism=False, directory=directory)
    except SimulationFailed:
        return True
    return False


@pytest.mark.timeout(1_800)
@pytest.mark.filterwarnings("ignore:simulate has not tested")
@pytest.mark.parametrize("name", APPS)
def test_most_planted_bugs_are_found(name, tmp_path):
    apps = {bug: load(name, bug, tmp_path).app for bug in bugs(name)}

    missed = [[bug for bug in apps if not is_found(apps[bug], seed, tmp_path)] for seed in SEEDS]

    found = [len(apps) - len(each) for each in missed]
    print(f"{name}: found {found} of {len(apps)}; missed {missed}")
    assert median(found) >= FOUND_MIN


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", APPS)
def test_a_correct_app_passes(name, seed, tmp_path):
    assert simulate(load(name, None, tmp_path).app, seed=seed).never_succeeded == {}
