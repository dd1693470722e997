"""The web server and the replica agree with the model of access, which notices when they do not."""

import os
import re
import subprocess
import sys
from itertools import islice

import pytest
from access_model.apps import build, draw_unchecked
from access_model.histories import run_history
from access_model.judge import Disagreement
from access_model.planted import PLANTED
from campaign_length import as_option, fresh_seeds, rounds
from paths import APPS

from leftfold.actors.fields.refusals import listing_mistakes

pytestmark = pytest.mark.campaign

VERDICTS = (
    *("command ran", "command refused", "command kept out of the log", "refused by a handler"),
    *("will ran", "presence ran", "live answered", "live refused"),
    *("subscription accepted", "subscription refused", "page logged out", "HTTP 401"),
    *("removed user left", "logged-out user left", "revoked login remembered"),
    *("actor quota reached", "admitted on the way"),
    *("read after a silence", "read on a full disk", "query undecided"),
    *("addressed event", "listed event", "current event", "public event"),
)


def run_seeds(seeds):
    """In another process, since the apps of the seeds are never freed."""
    command = sys.executable, "-m", "access_model", "--seeds", as_option(seeds)
    environment = os.environ | {"PYTHONPATH": str(APPS.parent)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert not [verdict for verdict in VERDICTS if verdict not in done.stdout]


def test_seeded_histories_agree_with_the_model_of_access():
    run_seeds(range(rounds(240)))


@pytest.mark.long
@pytest.mark.timeout(3_600)
def test_fresh_histories_agree_with_the_model_of_access():
    run_seeds(fresh_seeds(rounds(2_000)))


def test_a_build_is_refused_for_exactly_what_the_model_finds_missing():
    for seed in range(rounds(100)):
        release = draw_unchecked(seed)
        with listing_mistakes() as mistakes:
            build([release], 0, has_listing=False)

        for cls, rules in release.items():
            problems = [each.problem for each in mistakes if cls in each.problem]
            found = {missing_in(problem) for problem in problems}
            assert found == rules.refusals(), (seed, cls)


def missing_in(problem):
    if unguarded := re.search(r"(\.\w+|Said) has no guard", problem):
        return unguarded[1].removeprefix(".")
    return "needs_key" if "without a key" in problem else "to"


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
