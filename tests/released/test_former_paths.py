"""The programs and modules that c87f290 has under other names are found by those names."""

import subprocess
import sys
from importlib import import_module

import pytest

from leftfold.runtime.clock import Clock, LogTime
from leftfold.tools.former_paths import PRESENT

HOUR_NS = 3600 * 10**9


@pytest.mark.parametrize("name", PRESENT)
def test_a_former_name_gives_the_present_functions(name):
    function = "demo" if name.endswith("demo") else "main"
    assert getattr(import_module(name), function) is getattr(import_module(PRESENT[name]), function)


def test_a_benchmark_runs_by_its_former_command():
    command = [sys.executable, "-P", "-m", "leftfold.tools.bench_ring", "--help"]
    assert "--native-messages" in subprocess.check_output(command, text=True)


def test_log_time_follows_its_clock_forward_and_never_goes_back():
    clock = Clock()
    log_time = LogTime.start_term(clock, 0, HOUR_NS, accept_step=False)
    began_ns = log_time.at(clock.monotonic_ns())
    for clock.wall_offset_ns in (2 * HOUR_NS, 0):
        assert round((log_time.at(clock.monotonic_ns()) - began_ns) / HOUR_NS) == 2
