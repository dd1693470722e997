"""Random faults find nothing in the product, reach every rare path, and find each planted bug."""

import os
import subprocess
import sys
from collections import Counter

import pytest
from campaign_length import rounds
from paths import ROOT
from simulated_cluster.campaign import RARE_PATHS, run_seed
from simulated_cluster.planted import PLANTED

SEEDS_FOR_A_BUG_MAX = 100
FINDINGS = {
    "ready_too_early": "was committed before it started",
    "commit_without_quorum": "have on disk",
    "stale_read": "stale read",
    "reply_before_sync": "I4",
    "vote_not_persisted": "votes for",
    "emptied_member_counts_early": "counts toward a quorum",
    "sessions_left_out_of_snapshots": "I7|[Ss]ession",
}


def passed(seed):
    outcome = run_seed(seed)
    if outcome.has_failed:
        raise outcome.error
    return outcome


@pytest.mark.campaign
@pytest.mark.parametrize("seed", range(rounds(100)))
def test_a_seed_finds_nothing(seed):
    passed(seed)


@pytest.mark.campaign
def test_a_seed_repeats_exactly_in_another_process():
    command = [sys.executable, "-m", "simulated_cluster", "--seeds", "3"]
    variables = {**os.environ, "PYTHONPATH": str(ROOT / "tests/support"), "PYTHONHASHSEED": "1"}
    assert passed(3).fingerprint in subprocess.check_output(command, env=variables, text=True)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_three_hundred_seeds_take_every_rare_path():
    reached = sum((passed(seed).reached for seed in range(100, 400)), Counter())
    assert [path for path in RARE_PATHS if not reached[path]] == []


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_found(bug):
    with PLANTED[bug](), pytest.raises(Exception, match=FINDINGS[bug]):
        for seed in range(SEEDS_FOR_A_BUG_MAX):
            passed(seed)
