"""Logic kills a child that is blocked or loops, and lets one that works finish."""

import os
import signal
import threading
import time
from pathlib import Path

import pytest
from processes.replica import wait_until

from leftfold.runtime.logic import forked_child
from leftfold.runtime.logic.forked_child import PATIENCE_NS, ForkedChild
from leftfold.runtime.replica.cpu_time import cpu_time_ns

pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")
S_NS = 1_000_000_000


def deadlock():
    lock = threading.Lock()
    return lock.acquire() and lock.acquire()


def spin():
    while True:
        pass


def is_asleep(pid):
    """A child that waits for a core uses no CPU time either, but its state is R."""
    before_ns = cpu_time_ns(pid)
    time.sleep(0.05)
    is_blocked = "State:\tS" in Path(f"/proc/{pid}/status").read_text()
    return is_blocked and cpu_time_ns(pid) == before_ns


def seconds_until_killed(child):
    for second in range(1_000):
        if fault := child.kill_if_hung(second * S_NS):
            assert wait_until(child.ended, "it is gone") == -signal.SIGKILL
            return second, fault
    child.kill()
    pytest.fail("it was left alone")


@pytest.mark.long
def test_a_blocked_child_is_killed_and_the_next_gets_twice_as_long():
    child = ForkedChild("a blocked test child")
    for seconds in (20, 40):
        child.begin(deadlock)
        wait_until(lambda: is_asleep(child.pid), "its own timer does not keep it awake")
        assert seconds_until_killed(child) == (seconds, f"has made no progress for {seconds} s")
    child.begin(lambda: 3)
    wait_until(child.ended, "this one finishes")
    child.begin(deadlock)
    os.kill(child.pid, signal.SIGSTOP)
    os.waitid(os.P_PID, child.pid, os.WSTOPPED)
    assert seconds_until_killed(child)[0] * S_NS == PATIENCE_NS


@pytest.mark.campaign
def test_a_child_that_works_is_left_alone_until_its_budget_is_spent(monkeypatch):
    child, spent_ns = ForkedChild("a busy test child"), [0]
    child.begin(spin)
    monkeypatch.setattr(forked_child, "cpu_time_ns", lambda _: spent_ns[0])
    try:
        for second in range(600):  # On a busy machine, it gets a hundredth of a core.
            spent_ns[0] = second * S_NS // 100
            assert child.kill_if_hung(second * S_NS) == ""
        spent_ns[0] = 86_400 * S_NS
        assert child.kill_if_hung(600 * S_NS) == "has not finished after 86400 s of CPU time"
    finally:
        child.kill()
    assert child.ended() == -signal.SIGKILL and child.has_hung
