"""In thousands of random histories with all kinds of faults, no acknowledged entry is lost and the
replicas agree again.

simulated_raft/cluster.py checks Raft's safety properties after every step. A failure prints the command that
repeats its history. simulated_raft/campaign.py runs any number of histories.
"""

import subprocess
import sys

import pytest
from campaign_length import fresh_seeds, rounds, seeds
from paths import SUPPORT
from simulated_raft.campaign import NEEDED, NEEDED_IN_EPISODES, STEPS, campaign
from simulated_raft.chaos import Chaos, ChaosAtBootstrap
from simulated_raft.episodes import EPISODES

LONG = 4_000


@pytest.mark.campaign
@pytest.mark.parametrize("seed", seeds(4, 12))
def test_long_random_histories_are_safe_and_end_in_agreement(seed: int) -> None:
    _, failures = campaign(seed + 1, 1, LONG)

    assert not failures, failures[0]


@pytest.mark.long
def test_short_random_histories_are_safe_and_contain_every_kind_of_event() -> None:
    """Without the counts, this test could pass without any election, snapshot or truncation."""
    counts, failures = campaign(10_000, 150, STEPS)

    assert not failures, "\n".join(failures)
    assert all(counts[name] for name in NEEDED), counts


@pytest.mark.long
def test_no_acknowledged_entry_is_lost_when_leaders_pause_and_disks_are_emptied() -> None:
    """Without its rule for emptied disks, raft/ fails this test: see simulated_raft/mutants.py."""
    counts, failures = campaign(1, 120, EPISODES, episodes=True)

    assert not failures, "\n".join(failures)
    assert all(counts[name] for name in NEEDED_IN_EPISODES), counts


@pytest.mark.long
@pytest.mark.timeout(300)
def test_no_acknowledged_entry_is_lost_in_a_minute_of_random_episodes() -> None:
    counts, failures = campaign(100_000, 1_000_000, EPISODES, episodes=True, seconds=rounds(60))

    print(dict(counts))
    assert not failures, "\n".join(failures)


def test_entries_that_leave_memory_during_a_bulk_transfer_are_read_from_the_journal() -> None:
    """In these histories, entries left memory after the core had decided how to send them, and the
    request for them came only in a second `Ready`."""
    for seed in (286, 337, 405):
        _, failures = campaign(seed, 1, STEPS)
        assert not failures, failures[0]


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_thousands_of_random_histories_are_safe() -> None:
    fresh = fresh_seeds(rounds(5_000))
    counts, failures = campaign(fresh.start, len(fresh), STEPS)

    print(dict(counts))
    assert not failures, "\n".join(failures)
    assert all(counts[name] for name in NEEDED), counts


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_new_cluster_commits_whatever_crashes_before_its_first_commit() -> None:
    for seed in range(500, 1_500):
        try:
            ChaosAtBootstrap(seed).run(STEPS)
        except AssertionError as error:
            error.add_note(f"The seed is {seed}.")
            raise


@pytest.mark.campaign
def test_the_same_seed_gives_the_same_history() -> None:
    def history() -> list[str]:
        lines: list[str] = []
        chaos = Chaos(7)
        chaos.cluster.trace = lines.append
        chaos.run(LONG)
        return lines

    first = history()

    assert len(first) > 100
    assert first == history()


@pytest.mark.long
def test_the_random_histories_reach_every_rare_event() -> None:
    """These events have no counter, so the test looks for their words in the traces."""
    wanted = {
        "remove from",
        "cannot follow",
        "may answer",
        "bulk append",
        "refused",
        "discard the log",
        "campaign now",
        "repairing",
        "finds snapshot",
        "joining",
        " and ",
    }
    seen: set[str] = set()
    for seed in range(1, 400):
        lines: list[str] = []
        chaos = Chaos(seed)
        chaos.cluster.trace = lines.append
        chaos.run(STEPS)
        text = "\n".join(lines)
        seen |= {word for word in wanted if word in text}
        if seen == wanted:
            break

    assert seen == wanted


@pytest.mark.campaign
def test_a_campaign_without_some_required_event_fails_and_names_it() -> None:
    """One history of a single step cannot contain every event."""
    command = [sys.executable, "-m", "simulated_raft.campaign", "--seeds", "1", "--steps", "1"]
    run = subprocess.run(command, cwd=SUPPORT, capture_output=True, text=True, check=False)

    assert run.returncode == 1
    assert "installed snapshots" in run.stdout
