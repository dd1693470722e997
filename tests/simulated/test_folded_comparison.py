"""Given the same requests at the same log times, `Folded` reaches the state of a cluster."""

import os
import subprocess
import sys
from collections import Counter

import pytest
from campaign_length import as_option, fresh_seeds, rounds
from folded_comparison.comparing import compare
from paths import ROOT
from simulated_cluster import Violation

from leftfold import Folded

SEEDS = range(4)

pytestmark = pytest.mark.filterwarnings("ignore::leftfold.testing.AppWarning")


@pytest.mark.campaign
def test_fixed_seeds_agree():
    covered = sum(map(compare, SEEDS), Counter())
    assert {"requests", "timers", "runs", "results", "given_up", "visits"} <= covered.keys()


@pytest.mark.campaign
def test_a_folded_that_lets_requests_overtake_timers_disagrees(monkeypatch):
    advance = Folded.advance

    def forgetful_advance(fold, *, ns):
        advance(fold)
        fold.time_ns += ns

    monkeypatch.setattr(Folded, "advance", forgetful_advance)
    with pytest.raises(Violation, match="the cluster"):
        compare(SEEDS[0])


@pytest.mark.long
@pytest.mark.timeout(3_600)
def test_fresh_seeds_agree():
    seeds = as_option(fresh_seeds(rounds(1_000)))
    command = [sys.executable, "-m", "folded_comparison", "--seeds", seeds]
    variables = {**os.environ, "PYTHONPATH": str(ROOT / "tests/support")}
    assert subprocess.run(command, env=variables, check=False).returncode == 0
