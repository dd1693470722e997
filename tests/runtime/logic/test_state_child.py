"""The digest child computes the state's digest, and is not pinned to logic's core."""

import os

import pytest
from processes.replica import wait_until
from test_snapshot_child import app

from leftfold.actors.machine.machine import Machine
from leftfold.runtime.logic.digest_child import DigestChild
from leftfold.runtime.logic.forked_child import ForkedChild

pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")


def test_the_child_computes_the_digest_on_any_core_while_logic_is_pinned() -> None:
    machine = Machine(app)
    cores = os.sched_getaffinity(0)
    child = DigestChild(ForkedChild("state digest of a test"))
    os.sched_setaffinity(0, {min(cores)})
    try:
        child.begin(machine)
        pid = child.pid
        wait_until(
            lambda: os.sched_getaffinity(pid) == cores, "the child is not pinned to one core"
        )
    finally:
        os.sched_setaffinity(0, cores)
    results: list[tuple[int, int]] = []

    def ended() -> bool:
        results.extend(filter(None, [child.ended()]))
        return bool(results)

    wait_until(ended, "the child reports its digest")
    assert results == [(0, int.from_bytes(machine.state_digest()[:7], "little"))]
    assert child.pid == 0 and child.ended() is None


def test_the_child_works_when_its_original_cores_are_gone() -> None:
    """The kernel refuses the cores, as it does after the container's cpuset changes."""
    child = ForkedChild("a child of a test", cores=frozenset({100_000}))
    child.begin(lambda: 42)

    assert wait_until(child.ended, "the child exits") == 42
