"""The web server and the replica agree with the model of access, which notices when they do not."""

import linecache
import os
import re
import subprocess
import sys
from itertools import islice
from unittest import mock

import pytest
from access_model.apps import METHODS, build, draw_unchecked
from access_model.histories import run_history
from access_model.judge import Disagreement
from access_model.planted import PLANTED, SKIPPED_CHECKS
from campaign_length import as_option, fresh_seeds, rounds
from paths import APPS

from leftfold.actors.checks.notices.refusals import listing_mistakes

pytestmark = pytest.mark.campaign

VERDICTS = (
    *("command ran", "command refused", "command kept out of the log", "refused by a handler"),
    *("will ran", "presence ran", "live answered", "live refused"),
    *("subscription accepted", "subscription refused", "page logged out", "HTTP 401"),
    *("removed user left", "logged-out user left", "revoked login remembered"),
    *("actor quota reached", "admitted on the way"),
    *("read after a silence", "read on a full disk", "query undecided"),
    *("addressed event", "listed event", "current event", "public event"),
    *("value sent", "value kept back"),
    *("no receivers", "no caller", "invalid password", "browser without a key"),
)


RARE_SEEDS = 37, 41
"""They reach the verdicts that the seeds of a short campaign miss."""


def run_seeds(seeds, *others):
    """In another process, since the apps of the seeds are never freed."""
    listed = ",".join([as_option(seeds), *map(str, others)])
    command = sys.executable, "-m", "access_model", "--seeds", listed
    environment = os.environ | {"PYTHONPATH": str(APPS.parent)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert not [verdict for verdict in VERDICTS if verdict not in done.stdout]


@pytest.mark.timeout(1200)  # It needs a minute of CPU time, and gets little beside a real cluster.
def test_seeded_histories_agree_with_the_model_of_access():
    run_seeds(range(rounds(240)), *RARE_SEEDS)


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(166189717, id="a nested guard reads the time on a full disk"),
        pytest.param(166189842, id="a class that borrows a listed event loses its guard"),
    ],
)
def test_a_history_that_has_found_a_bug_agrees_with_the_model(seed):
    run_history(seed)


@pytest.mark.long
@pytest.mark.timeout(3_600)
def test_fresh_histories_agree_with_the_model_of_access():
    run_seeds(fresh_seeds(rounds(2_000)))


REFUSALS = {
    r"reply of {}\w*\.read would give pages": "actor in a reply",
    "event {}Said would give pages": "actor in an event",
    r"{}Full\.room would give pages": "actor in a rejection",
    r"{}Login\.password is a secret": "secret in a reply",
    r"{}Ticket\.codes is a secret": "secret in an event",
    r'returns "owner".*keyword_of_{}': "keyword",
    "shout_in_{} is a function": "function",
    r"follow {}Said without a key": "needs_key",
    r"{}\w*\.\w+ has its own guard": "to",
    "event {}Said has no guard": "Said",
    **{rf"{{}}\w*\.{method} has no guard": method for method in METHODS},
}
"""For the words of each refusal, with the place of a class's name: what the model calls it."""


def is_refused_as_modelled(seed):
    release = draw_unchecked(seed)
    with listing_mistakes() as mistakes:
        build([release], 0, has_listing=False)

    problems = "\n".join(f"{each.problem} {definition_at(each.place)}" for each in mistakes)
    found = {
        cls: {name for words, name in REFUSALS.items() if re.search(words.format(cls), problems)}
        for cls in release
    }
    return found == {cls: rules.refusals() for cls, rules in release.items()}


def definition_at(place):
    """The line after a decorator, which names the function."""
    return linecache.getline(place.file, place.line + 1).strip()


@pytest.mark.long
def test_a_build_is_refused_for_exactly_what_the_model_finds_missing():
    assert not [seed for seed in range(rounds(100)) if not is_refused_as_modelled(seed)]


@pytest.mark.long
@pytest.mark.parametrize("check", SKIPPED_CHECKS)
def test_the_model_notices_a_skipped_check(check):
    with mock.patch.object(SKIPPED_CHECKS[check], check):
        assert not all(map(is_refused_as_modelled, range(20)))


def is_noticed(bug, seed):
    try:
        with bug.plant():
            run_history(seed, favored=bug.steps)
    except Disagreement as disagreement:
        print(f"Seed {seed}: {disagreement!s:.100}")
        return True
    return False


@pytest.mark.long
@pytest.mark.parametrize("bug", PLANTED.values(), ids=PLANTED)
def test_a_history_fails_with_a_planted_bug_and_passes_without(bug):
    seeds = islice(bug.seeds(), 100)
    seed = next((seed for seed in seeds if is_noticed(bug, seed)), None)

    assert seed is not None
    run_history(seed, favored=bug.steps)
