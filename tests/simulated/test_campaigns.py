"""Random faults find nothing in the product, reach every rare path, and find each planted bug."""

import os
import re
import subprocess
import sys

import pytest
from campaign_length import SHORT, as_option, fresh_seeds, in_long, rounds
from paths import ROOT
from simulated_cluster.campaign import run_seed
from simulated_cluster.planted import PLANTED

SEEDS_FOR_A_BUG_MAX = 200
DISK_FAULTS = (
    *("bad_block", "damaged_last_batch", "damaged_journal", "damaged_snapshot"),
    *("crash_while_writing", "power_cut", "full_disk", "lost_disk"),
)
FINDINGS = {
    "ready_too_early": "was committed before it started",
    "commit_without_quorum": "have on disk",
    "stale_read": "stale read",
    "reply_before_sync": "I4",
    "vote_not_persisted": "votes for",
    "emptied_member_counts_early": "counts toward a quorum",
    "sessions_left_out_of_snapshots": "I7|[Ss]ession",
    "slower_disk_never_ready": "is not ready after",
    "log_time_keeps_nanoseconds": "between two microseconds",
    "entry_fixes_its_timers_first": "out of order|stops after|overtakes a timer|with a count of",
    "jobs_of_a_schedule_interleave": "before that of an earlier run",
    "new_leader_takes_requests_first": "overtakes a timer",
    "no_entry_ahead_of_requests": "overtakes a timer",
    "requests_wait_only_with_the_option": "although it is no tick",
    "schedule_runs_once_per_entry": "stops after|fall ever further behind",
}
BLOCK_FINDINGS = {
    "block_taken_for_one_batch": "has lost committed entries",
    "vote_lost_with_its_block": "recovers only",
}
"""These bugs need many bad blocks."""
PAYOUT_FINDINGS = {
    "slice_ends_by_count": "one slice of a preparation|has stopped preparing|a client waits",
    "batch_sized_by_the_last_one": "waiting for one entry|a client waits",
    "ended_jobs_not_checked": "meaning of a stored call",
    "effect_keys_depend_on_the_job": "paid twice",
    "timers_forget_their_causes": "paid twice",
    "timers_inherit_no_causes": "paid twice",
}
"""These bugs need the marketplace and its operator. The tallies find the others sooner."""
WORLD_FINDINGS = {"caches_never_swept": "has outlasted its command|I7"}


def passed(seed, app=None):
    outcome = run_seed(seed, app)
    if outcome.has_failed:
        raise outcome.error
    return outcome


def campaign(*options):
    """The output of the command, in which each seed has a process of its own."""
    command = [sys.executable, "-m", "simulated_cluster", *options]
    variables = {**os.environ, "PYTHONPATH": str(ROOT / "tests/support"), "PYTHONHASHSEED": "1"}
    return subprocess.run(command, env=variables, text=True, stdout=subprocess.PIPE, check=False)


@pytest.mark.campaign
@pytest.mark.parametrize("seed", [*range(4), *in_long(*range(4, rounds(100)))])
def test_a_seed_finds_nothing(seed):
    """The first four seeds have one app each."""
    passed(seed)


@pytest.mark.campaign
@pytest.mark.parametrize("seed", [2, *in_long(*range(3, rounds(100)))])
def test_linked_objects_stay_as_in_plain_python(seed):
    passed(seed, "worlds")


@pytest.mark.campaign
@pytest.mark.parametrize("seed", [0, *in_long(*range(1, rounds(100)))])
def test_rollbacks_with_inverses_agree_with_plain_python(seed):
    passed(seed, "inverses")


@pytest.mark.campaign
@pytest.mark.parametrize("seed", range(rounds(20)))
def test_clients_outlast_their_sessions(seed):
    passed(seed, "quiet")


@pytest.mark.long
def test_a_member_recovers_beside_backups_after_damage_to_its_only_batch():
    outcome = run_seed(662182048, fault="bad_block")
    assert outcome.error is None


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_fresh_seeds_find_nothing_with_silences():
    done = campaign("--seeds", as_option(fresh_seeds(rounds(200))), "--app", "quiet")
    assert done.returncode == 0, done.stdout


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in (0, 3, 4))])
def test_a_seed_repeats_exactly_in_another_process(seed):
    assert passed(seed).fingerprint in campaign("--seeds", str(seed)).stdout


@pytest.mark.long
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("fault", [*DISK_FAULTS, "full_memory"])
def test_fresh_seeds_find_nothing_with_much_of_one_fault(fault):
    """Each seed also draws other faults, as always."""
    done = campaign("--seeds", as_option(fresh_seeds(rounds(250))), "--fault", fault)
    assert done.returncode == 0, f"With --fault {fault}:\n{done.stdout}"


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_many_seeds_find_nothing_and_take_every_rare_path():
    """A short campaign has too few seeds to take the rarest paths."""
    done = campaign("--seeds", as_option(range(20_000, 20_000 + rounds(500))), "--jobs", "2")
    assert done.returncode == 0, done.stdout
    counts = re.search("each rare path: (.*)", done.stdout)[1].split(", ")
    missed = [count for count in counts if count.endswith(" 0")]
    assert len(missed) <= (len(counts) // 2 if SHORT else 0), missed


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_found(bug):
    apps = dict.fromkeys(PAYOUT_FINDINGS, "payouts") | dict.fromkeys(WORLD_FINDINGS, "worlds")
    app = apps.get(bug, "tallies")
    options = ["--plant", bug, "--app", app, "--seeds", f"0-{SEEDS_FOR_A_BUG_MAX}", "--first"]
    if bug in BLOCK_FINDINGS:
        options += ["--fault", "bad_block"]
    finding = (FINDINGS | BLOCK_FINDINGS | PAYOUT_FINDINGS | WORLD_FINDINGS)[bug]
    done = campaign(*options)
    assert re.search(f"FAILED: .*({finding})", done.stdout), done.stdout
