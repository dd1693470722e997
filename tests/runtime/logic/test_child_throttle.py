"""A forked child pauses in proportion to its own work while logic is busy, and not at all while
logic is idle."""

import os
import resource
import subprocess
import time

import pytest
from processes.replica import wait_until

from leftfold.runtime.logic.forked_child import (
    PAUSE_NS_MAX,
    PAUSE_SHARE,
    ForkedChild,
    Throttle,
    cpu_time_ns,
)

pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")

WORK_NS = 2_000_000


def compute(amount_ns: int) -> None:
    """Use this much CPU time."""
    until_ns = time.process_time_ns() + amount_ns
    while time.process_time_ns() < until_ns:
        pass


def test_a_pause_is_proportional_to_the_work_before_it() -> None:
    """This process also stands in for logic, so logic is busy."""
    throttle = Throttle(os.getpid())
    compute(WORK_NS)

    assert PAUSE_SHARE * WORK_NS <= throttle.due_ns() <= PAUSE_NS_MAX


def test_there_is_no_pause_while_logic_is_idle() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as idle:
        throttle = Throttle(idle.pid)

        def is_unthrottled() -> bool:
            compute(WORK_NS)
            return not throttle.due_ns()

        wait_until(is_unthrottled, "the other process has started and is idle")
        assert cpu_time_ns(idle.pid) > 0


@pytest.mark.long
def test_a_child_pauses_while_its_parent_is_busy() -> None:
    """The kernel counts a pause as a voluntary context switch, and the child's work causes no
    others."""

    def count_switches() -> int:
        before = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw
        compute(25 * WORK_NS)
        return min(99, resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw - before)

    child = ForkedChild("a throttled test child")
    child.begin(count_switches)
    while (switches := child.ended()) is None:
        compute(WORK_NS)

    assert switches > 0


@pytest.mark.long
def test_the_pages_that_logic_copies_count_toward_the_cost_of_a_fork():
    pages = 16_384
    state, child = bytearray(b"a") * (pages * 4096), ForkedChild("a test")
    child.begin(lambda: time.sleep(60))
    try:
        forked_ns, began_ns = child.copying_ns(), time.process_time_ns()
        state[::4096] = bytes(pages)
        assert child.copying_ns() - forked_ns > (time.process_time_ns() - began_ns) / 4
    finally:
        child.kill()
        child.ended()
