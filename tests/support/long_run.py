"""The pytest plugin of `make long`: which of the long tests run, in what order, and from what seed.

A full campaign runs every case. A short one runs every test function too: those in FIRST with all
their cases, and each of the others with a tenth of its cases, at least one.

Each run draws a seed and prints it. It decides those cases, and what `random` returns in each test
(conftest.py), so LEFTFOLD_SEED repeats a run or any test of it.
"""

import os
import random
import secrets
import zlib
from collections import defaultdict

import pytest
from campaign_length import SHORT, rounds, run_seed
from processes.turns import CLUSTER_TURNS, starts_a_cluster

FIRST = (
    "test_an_installation_runs_the_demo_and_a_new_project",
    "test_no_page_has_an_error",
    "test_fresh_histories_of_a_strict_app",
    "test_fresh_seeds_find_nothing_with_much_of_one_fault",
    "test_most_planted_bugs_are_found",
    "test_fresh_apps",
    "test_fresh_histories_agree_with_the_model_of_access",
    "test_each_party_outlasts_each_period",
)
"""The tests that a release depends on most. They run before the others, with all their cases."""

SLOWEST_FILES = (
    "test_containers.py",
    "test_platforms.py",
    "test_benchmark.py",
    "test_campaigns.py",
    "test_raft_mutants.py",
    "test_fix_engines.py",
    "test_jobs_served.py",
    "test_steady_memory.py",
    "test_web_key_flood.py",
    "test_random_rollbacks.py",
    "test_jobs_in_a_cluster.py",
    "test_long_links.py",
    "test_new_project_pages.py",
)
"""These come next, so that the workers end together."""


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests() -> None:
    """Draw the run's seed. The workers inherit it, since they must all collect the same tests."""
    os.environ.setdefault("LEFTFOLD_SEED", str(secrets.randbelow(10**9)))


def pytest_report_header() -> str:
    length = "short" if SHORT else "full"
    return f"To repeat this run: make long LEFTFOLD_CAMPAIGN={length} LEFTFOLD_SEED={run_seed()}"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    terminalreporter.write_line(pytest_report_header())


def pytest_itemcollected(item: pytest.Function) -> None:
    """Real clusters take turns. With one group of them for each turn, no worker waits for one."""
    if starts_a_cluster(item) and not item.get_closest_marker("xdist_group"):
        turn = zlib.crc32(item.path.name.encode()) % CLUSTER_TURNS.count
        item.add_marker(pytest.mark.xdist_group(f"clusters-{turn}"))


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]):
    """As a wrapper, it sees only the tests that the options have selected."""
    yield
    if SHORT:
        chosen = sample(items)
        config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
        items[:] = (item for item in items if item in chosen)
    items.sort(key=rank)


def sample(items: list[pytest.Function]) -> set[pytest.Function]:
    """Draw the cases that a short campaign runs. No function is left without one."""
    cases_by_function = defaultdict(list)
    for item in items:
        cases_by_function[item.nodeid.partition("[")[0]].append(item)
    chosen = set()
    for cases in cases_by_function.values():
        # Each function has its own generator, so that the other tests do not affect its sample.
        rng = random.Random(f"{run_seed()} {cases[0].name}")
        is_whole = cases[0].originalname in FIRST
        chosen.update(cases if is_whole else rng.sample(cases, rounds(len(cases))))
    return chosen


def rank(item: pytest.Function) -> tuple[int, str, int]:
    """The other tests of a file stay together, since they may share fixtures."""
    order = (*FIRST, *SLOWEST_FILES)
    places = [order.index(name) for name in (item.originalname, item.path.name) if name in order]
    return min(places, default=len(order)), str(item.path), item.location[1]
