"""Programs and modules that have moved since a release are still available under their old
names."""

import subprocess
import sys
from importlib import import_module

import pytest

from leftfold.former_paths import CURRENT_NAMES
from leftfold.runtime.clock import Clock, LogTime

HOUR_NS = 3600 * 10**9


@pytest.mark.parametrize("name", CURRENT_NAMES)
def test_a_former_module_name_gives_the_current_functions(name):
    former, current = import_module(name), import_module(CURRENT_NAMES[name])
    names = [attribute for attribute in vars(current) if not attribute.startswith("__")]
    assert names or hasattr(current, "__path__")
    assert all(getattr(former, attribute) is getattr(current, attribute) for attribute in names)


def test_a_former_name_needs_no_other_import():
    code = "from leftfold.actors.rules import CALLS_CHECKED; print(CALLS_CHECKED)"
    assert subprocess.check_output([sys.executable, "-P", "-c", code], text=True) == "5\n"


@pytest.mark.campaign
def test_a_benchmark_runs_by_its_former_command():
    command = [sys.executable, "-P", "-m", "leftfold.tools.bench_ring", "--help"]
    assert "--native-messages" in subprocess.check_output(command, text=True)


def test_log_time_follows_its_clock_forward_and_never_goes_back():
    clock = Clock()
    log_time = LogTime.start_term(clock, 0, HOUR_NS, accept_step=False)
    began_ns = log_time.at(clock.monotonic_ns())
    for clock.wall_offset_ns in (2 * HOUR_NS, 0):
        assert round((log_time.at(clock.monotonic_ns()) - began_ns) / HOUR_NS) == 2
