"""Checks of conftest.py and the plugins: the tests that they list exist, the markers select the
right tests, and Ctrl-C works."""

import re
import signal
import subprocess
import sys
from collections import Counter, namedtuple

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
    listed = (*MAY_SKIP_ON_CI, *long_run.FIRST)

    assert {name.partition("[")[0] for name in listed} - names == set()
    assert set(long_run.SLOWEST_FILES) <= {path.name for path in TESTS.rglob("test_*.py")}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("case", range(3))
def test_only_the_first_case_of_a_marked_test_is_quick(case, request):
    cases = [item for item in request.session.items if item.function is request.function]

    for item in cases:
        is_long = item.get_closest_marker("long") is not None
        assert is_long == (item.callspec.params["case"] > 0)


def test_a_short_campaign_runs_every_function(monkeypatch):
    monkeypatch.setattr("campaign_length.SHORT", True)
    item = namedtuple("Item", "nodeid name originalname")
    case_counts = {"test_one": 1, "test_few": 3, "test_many": 50}
    items = [
        item(f"a.py::TestAll::{function}[{case}]", f"{function}[{case}]", function)
        for function, count in case_counts.items()
        for case in range(count)
    ]

    chosen = Counter(each.originalname for each in long_run.sample(items))

    assert chosen == {"test_one": 1, "test_few": 1, "test_many": 5}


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
