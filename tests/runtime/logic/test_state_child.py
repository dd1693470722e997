"""The digest child computes the state's digest, and is not pinned to logic's core."""

import os

import pytest
from harnesses.logic_rings import LogicRings
from processes.replica import wait_until
from test_snapshot_child import app

from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.logic.digest_child import DigestChild
from leftfold.runtime.logic.forked_child import ForkedChild
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.digests import NO_STATE_DIGEST

pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")


@pytest.mark.long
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


@pytest.mark.long
def test_the_child_works_when_its_original_cores_are_gone() -> None:
    """The kernel refuses the cores, as it does after the container's cpuset changes."""
    child = ForkedChild("a child of a test", cores=frozenset({100_000}))
    child.begin(lambda: 42)

    assert wait_until(child.ended, "the child exits") == 42


@pytest.mark.later_cases_long
@pytest.mark.parametrize("failing", [(os, "fork"), (Machine, "comparable_digest")])
def test_consensus_learns_that_there_will_be_no_digest(tmp_path, monkeypatch, failing) -> None:
    """Otherwise a leader would wait for its own digest, and never repeat the CHECK."""

    def fail(*arguments):
        raise OSError("out of memory")

    rings = LogicRings(tmp_path / "logic")
    monkeypatch.setattr(*failing, fail)
    assert rings.apply.write(slots.pack_entry_header(1, 1, 0, EntryKind.CHECK, 0))

    def is_reported() -> bool:
        rings.logic.work()
        rings.take()
        applied = slots.slots_of(memoryview(rings.taken["applied"]))
        return any(slot == NO_STATE_DIGEST for _, _, slot in applied)

    try:
        wait_until(is_reported, "logic reports the failure")
    finally:
        rings.end()
