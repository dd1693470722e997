"""A fork of logic rests while logic works, in proportion to what it worked itself, and not while
logic is idle."""

import os
import resource
import subprocess
import time

import pytest
from replica import wait_until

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
    """Use this much processor time."""
    until_ns = time.process_time_ns() + amount_ns
    while time.process_time_ns() < until_ns:
        pass


def test_a_rest_is_as_long_as_the_work_before_it_asks() -> None:
    """This process also counts as logic, so logic is busy."""
    rests = Throttle(os.getpid())
    compute(WORK_NS)

    assert PAUSE_SHARE * WORK_NS <= rests.due_ns() <= PAUSE_NS_MAX


def test_nobody_rests_for_a_logic_that_has_nothing_to_do() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as idle:
        rests = Throttle(idle.pid)

        def is_at_work() -> bool:
            compute(WORK_NS)
            return not rests.due_ns()

        wait_until(is_at_work, "the other process has started, and waits")
        assert cpu_time_ns(idle.pid) > 0


def test_a_child_rests_by_itself_while_the_process_that_forked_it_works() -> None:
    """To rest is to leave the core unasked, which the kernel counts; the child's work does so
    nowhere."""

    def left_the_core() -> int:
        before = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw
        compute(25 * WORK_NS)
        return min(99, resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw - before)

    child = ForkedChild("a resting child of a test")
    child.begin(left_the_core)
    while (times := child.ended()) is None:
        compute(WORK_NS)

    assert times > 0
