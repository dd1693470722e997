"""With its default settings, `simulate` finds most of the bugs in realistic apps, and none in the
correct ones. `pytest -m long -s` shows the figures.

The seeds are fixed, since the figures are compared. A short campaign looks for the bugs with the
first seed alone.
"""

import sys

import pytest
from campaign_length import SHORT
from support.planted_bugs import APPS, DEEP_APPS, bugs, happy_path, load

from leftfold.actors.simulation.generation import Generator
from leftfold.actors.simulation.logins import Logins
from leftfold.actors.simulation.steps import CALLERS, Setup
from leftfold.testing import SimulationFailed, simulate

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(3_600),
    pytest.mark.filterwarnings("ignore:simulate has not tested"),
]

SEEDS = range(5)
COMPARED_HISTORIES = 60
MAY_BE_MISSED = {
    "billing": {"downgrade_checks_the_old_plan"},
    "warehouse": set(),
    "tickets": {"waiting_list_ignores_the_limit", "calling_off_refunds_the_resale_price"},
    "market": {"first_refund_settles_both", "bounced_transfer_replaces_the_balance"},
    "clinic": {
        "one_appointment_too_many",
        "move_frees_the_wrong_doctor",
        "own_share_loses_a_cent",
        "declined_card_replaces_the_debt",
    },
    "rental": set(),
    "parking": set(),
}
MAY_BE_MISSED_FROM_A_FIXTURE = {
    "market": set(),
    "clinic": {
        "one_appointment_too_many",
        "move_frees_the_wrong_doctor",
        "declined_card_replaces_the_debt",
    },
    "rental": set(),
}
"""The bugs that release 0.4.0 misses with seed 0, on Python 3.11. No other one may be lost."""
FOUND_MIN = {
    "billing": 8,
    "warehouse": 8,
    "tickets": 8,
    "market": 8,
    "clinic": 6,
    "rental": 10,
    "parking": 9,
}
FOUND_FROM_A_FIXTURE_MIN = {"market": 8, "clinic": 8, "rental": 10}
"""Of ten bugs, as the median over the seeds."""


@pytest.fixture(autouse=True)
def own_path(monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())


@pytest.fixture
def no_reports(monkeypatch):
    """Shrinking and saving a history take longer than most searches, and have their own tests."""

    def report(finding, *_):
        return SimulationFailed(str(finding.error), finding.history, "", None)

    monkeypatch.setattr("leftfold.tools.simulation.simulate._report", report)


def is_found(app, start, seed):
    try:  # The replays in other processes change no history.
        simulate(app, start=start, seed=seed, determinism=False)
    except SimulationFailed:
        return True
    return False


def searches_for(name, directory, *, has_fixture):
    """The app and the fixture, by the bug that is planted in it."""
    modules = {bug: load(name, bug, directory) for bug in bugs(name)}
    return {
        bug: (module.app, happy_path(name, module) if has_fixture else None)
        for bug, module in modules.items()
    }


def check_none_is_lost(searches, may_be_missed):
    assert may_be_missed <= searches.keys()
    wanted = [bug for bug in searches if bug not in may_be_missed]
    assert [bug for bug in wanted if not is_found(*searches[bug], seed=0)] == []


def check_median(searches, found_min):
    """The median reaches `found_min` as soon as most seeds do, so the others need not run."""
    found = []
    for seed in SEEDS:
        missed = [bug for bug, search in searches.items() if not is_found(*search, seed)]
        found.append(len(searches) - len(missed))
        print(f"{seed=}: found {found[-1]}, missed {missed}", flush=True)
        if sum(count >= found_min for count in found) > len(SEEDS) / 2:
            return
    pytest.fail(f"the median of {found} is below {found_min}")


@pytest.mark.parametrize("name", APPS)
def test_most_planted_bugs_are_found(name, tmp_path, no_reports):
    check_none_is_lost(searches_for(name, tmp_path, has_fixture=False), MAY_BE_MISSED[name])


@pytest.mark.parametrize("name", DEEP_APPS)
def test_most_are_found_from_the_happy_path(name, tmp_path, no_reports):
    searches = searches_for(name, tmp_path, has_fixture=True)

    check_none_is_lost(searches, MAY_BE_MISSED_FROM_A_FIXTURE[name])


@pytest.mark.parametrize("name", APPS)
def test_most_seeds_find_most_planted_bugs(name, tmp_path, no_reports):
    print(f"{name}, by itself")
    check_median(searches_for(name, tmp_path, has_fixture=False), FOUND_MIN[name])
    if name in DEEP_APPS:
        print(f"{name}, from a fixture")
        check_median(searches_for(name, tmp_path, has_fixture=True), FOUND_FROM_A_FIXTURE_MIN[name])


@pytest.mark.parametrize("name", APPS)
def test_a_correct_app_passes_and_its_commands_succeed(name, tmp_path):
    app = load(name, None, tmp_path).app

    untested = []
    for seed in SEEDS:
        untested.append([*simulate(app, seed=seed, determinism=seed == 0).never_succeeded])
        if SHORT and untested == [[]]:
            return

    print(f"{name}: never succeeded {untested}")
    assert untested.count([]) >= (len(SEEDS) - 1 if name in DEEP_APPS else len(SEEDS))


@pytest.mark.parametrize("name", DEEP_APPS)
def test_a_correct_app_passes_from_the_happy_path(name, tmp_path):
    module = load(name, None, tmp_path)

    assert simulate(module.app, start=happy_path(name, module)).commands


@pytest.mark.parametrize("name", APPS)
def test_logins_and_repetitions_take_no_history_away(name, tmp_path, monkeypatch):
    """The random histories are the same without these two searches, and so find the same bugs."""
    app = load(name, None, tmp_path).app

    def histories():
        generator = Generator(Setup(app, None, (), None), 0, {}, {}, CALLERS)
        for number in range(COMPARED_HISTORIES):
            yield generator.history(number, 60)[0]
            generator.repetition()

    with_both = list(histories())
    monkeypatch.setattr(Logins, "search", lambda _: [])
    monkeypatch.setattr(Generator, "repetition", lambda _: ([], None))

    assert list(histories()) == with_both
