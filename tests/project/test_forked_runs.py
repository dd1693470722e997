"""The rigs that run their seeds in forks."""

import multiprocessing
import os
import signal
from collections import Counter
from functools import partial

import pytest
from forked_runs import run_in_forks

FORKS = multiprocessing.get_context("fork")
HAS_BEGUN = FORKS.Event()


def seed_and_process(seed):
    return seed, os.getpid()


def die_at_two(seed):
    if seed == 2:
        os.kill(os.getpid(), signal.SIGKILL)
    return seed


def outlast_the_first(directory, seed):
    if seed == 0:
        return HAS_BEGUN.wait()
    try:
        HAS_BEGUN.set()
        return FORKS.Event().wait()
    finally:
        (directory / "cleaned").touch()


def test_outcomes_come_in_order_from_a_new_process_for_each_batch():
    seeds, processes = zip(*run_in_forks(seed_and_process, range(5), 2, 2), strict=True)
    assert seeds == (0, 1, 2, 3, 4)
    assert [*Counter(processes).values()] == [2, 2, 1]


@pytest.mark.parametrize("jobs", [1, 2])
def test_a_fork_that_dies_fails_the_run(jobs):
    outcomes = run_in_forks(die_at_two, range(5), jobs)
    assert [next(outcomes), next(outcomes)] == [0, 1]
    with pytest.raises(ChildProcessError, match="--seeds 2 has died"):
        next(outcomes)


def test_a_run_that_stops_early_lets_its_forks_clean_up(tmp_path):
    before = set(multiprocessing.active_children())
    outcomes = run_in_forks(partial(outlast_the_first, tmp_path), range(2), 2)
    next(outcomes)
    (fork,) = set(multiprocessing.active_children()) - before
    outcomes.close()
    fork.join()
    assert (tmp_path / "cleaned").exists()
