"""Checks of conftest.py and the plugins: the tests that they list exist, CI's sample follows the
commit, and Ctrl-C works."""

import re
import signal
import subprocess
import sys
from types import SimpleNamespace

import commit_sample
import long_run
import pytest
from conftest import MAY_SKIP_ON_CI
from paths import ROOT, TESTS


def test_every_listed_test_exists() -> None:
    """If a test were renamed but not its entry in the list, the entry would have no effect."""
    names = {
        name
        for path in TESTS.rglob("test_*.py")
        for name in re.findall(r"^ *def (test_\w+)\(", path.read_text(), re.MULTILINE)
    }
    listed = (*MAY_SKIP_ON_CI, *long_run.FIRST, *long_run.ONLY_IN_FULL)

    assert {name.partition("[")[0] for name in listed} - names == set()
    assert set(long_run.SLOWEST_FILES) <= {path.name for path in TESTS.rglob("test_*.py")}
    assert all((ROOT / path).exists() for path in long_run.SAMPLED_TOGETHER)


def test_each_commit_draws_its_own_fortieth_of_the_sampled_tests() -> None:
    def sample(commit: str) -> set[int]:
        return {test for test in range(2_000) if commit_sample.is_drawn(commit, f"test_{test}")}

    assert sample("a") == sample("a")
    assert 30 < len(sample("a")) < 70
    assert len(sample("a") & sample("b")) < 10


def collected(nodeid, sampled):
    return SimpleNamespace(nodeid=nodeid, get_closest_marker={"sampled": sampled}.get)


def test_the_first_case_can_be_exempt_from_the_sample(monkeypatch):
    monkeypatch.setattr(commit_sample, "SEED", None)
    mark = pytest.mark.sampled(but_first=True)
    cases = [collected(f"a.py::test[{number}]", mark) for number in range(3)]

    assert [*map(commit_sample.is_left_out, cases)] == [False, True, True]


@pytest.mark.parametrize(("is_sampled", "runs"), [(False, "always"), (True, "sometimes")])
def test_which_tests_depend_on_the_commit(is_sampled, runs, monkeypatch):
    def is_left_out(seed):
        monkeypatch.setattr(commit_sample, "SEED", seed)
        return commit_sample.is_left_out(item)

    item = collected("a.py::test", pytest.mark.sampled if is_sampled else None)

    outcomes = {is_left_out(str(commit)) for commit in range(200)}
    assert outcomes == {"always": {False}, "sometimes": {False, True}}[runs]
    assert is_left_out(None) == (runs == "sometimes")


def test_child_processes_do_not_ignore_ctrl_c() -> None:
    assert signal.getsignal(signal.SIGINT) is not signal.SIG_IGN


@pytest.mark.campaign
def test_a_suite_run_as_a_background_job_does_not_ignore_ctrl_c() -> None:
    """A shell makes background jobs ignore Ctrl-C, and processes inherit that."""
    inner = f"{__file__}::{test_child_processes_do_not_ignore_ctrl_c.__name__}"
    result = subprocess.run(
        [
            *("/bin/sh", "-c", "trap '' INT; exec \"$@\"", "sh"),
            *(sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", inner),
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )

    assert result.returncode == 0, result.stdout
