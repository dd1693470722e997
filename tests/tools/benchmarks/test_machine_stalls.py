"""A benchmark can tell how much of a wait was the machine's doing."""

import multiprocessing
import os
import signal
import time

import pytest

from leftfold.tools.benchmarks.measure.machine_stalls import (
    Stall,
    stalled_ns,
    ticked_cpu_ns,
    watching_for_stalls,
)


@pytest.mark.parametrize(
    ("began_ns", "ended_ns", "lost_ns"),
    [(0, 999, 70), (100, 200, 70), (120, 200, 50), (120, 190, 40), (0, 100, 0), (200, 300, 0)],
)
def test_only_what_certainly_lies_within_a_wait_counts(began_ns, ended_ns, lost_ns):
    assert stalled_ns([Stall(0, 100, 200, 70)], began_ns, ended_ns) == lost_ns


def test_stalls_add_up_only_on_one_core():
    stalls = [Stall(0, 0, 10, 10), Stall(0, 20, 30, 10), Stall(1, 0, 15, 15)]

    assert stalled_ns(stalls, 0, 100) == 20
    assert stalled_ns([], 0, 100) == 0


def test_ticks_count_the_time_that_a_process_works():
    began_ns, end_s = ticked_cpu_ns(os.getpid()), time.monotonic() + 30
    while ticked_cpu_ns(os.getpid()) - began_ns < 20_000_000:
        assert time.monotonic() < end_s


def test_a_probe_that_is_held_back_reports_a_stall():
    others = set(multiprocessing.active_children())
    with watching_for_stalls() as stalls:
        probe, *_ = set(multiprocessing.active_children()) - others
        os.kill(probe.pid, signal.SIGSTOP)
        os.waitid(os.P_PID, probe.pid, os.WSTOPPED)
        time.sleep(0.1)  # The length of the stall.
        os.kill(probe.pid, signal.SIGCONT)

    assert stalled_ns(stalls, 0, time.monotonic_ns()) >= 50_000_000
