"""A follower reports its progress until it serves, including entries that its own log lacked."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from harnesses.consensus_rings import ConsensusRings

from leftfold.raft import TERM_START, AppendEntries, Entry
from leftfold.runtime.consensus.readiness import CATCH_UP_SILENT_NS, REPORT_NS
from leftfold.runtime.protocol import raft_messages, slots
from leftfold.runtime.replica.running_command import INDEX, RunningCommand

LEADER, TERM = 2, 1


@pytest.fixture
def follower(tmp_path: Path) -> Iterator[ConsensusRings]:
    rings = ConsensusRings(tmp_path / "replica")
    rings.link(LEADER)
    yield rings
    rings.end()


def commit(follower: ConsensusRings, last: int) -> None:
    """Have the leader commit all entries up to `last`, and the journal store them."""
    previous = follower.shell.raft.log.last
    entries = tuple(
        Entry(index, TERM, index, TERM_START if index == 1 else 0, b"build")
        for index in range(previous + 1, last + 1)
    )
    message = AppendEntries(LEADER, 1, TERM, previous, TERM if previous else 0, entries, last)
    assert follower.put("receive", raft_messages.encode(message))
    follower.shell.work()
    follower.take("persist")
    written = follower.outputs["persist"].position
    assert follower.put("persisted", slots.pack_persisted(TERM, last, written))
    follower.shell.work()


def apply(follower: ConsensusRings, index: int, after_ns: int) -> None:
    follower.clock.now_ns += after_ns
    assert follower.put("applied", slots.pack_applied(index, 0, None))
    follower.shell.work()


def progress(follower: ConsensusRings) -> list[tuple[int, int]]:
    return [(each["replayed"], each["of"]) for each in follower.reports if "replayed" in each]


def test_the_goal_grows_with_the_committed_entries(follower: ConsensusRings) -> None:
    commit(follower, 10)
    apply(follower, 4, CATCH_UP_SILENT_NS)
    commit(follower, 20)
    follower.hear_of_commit(LEADER, 20)
    apply(follower, 12, REPORT_NS)
    assert not follower.shell.lifecycle.serving

    apply(follower, 20, REPORT_NS)
    assert progress(follower) == [(4, 10), (12, 20)] and follower.shell.lifecycle.serving


def test_progress_shows_within_a_long_run_of_entries(
    follower: ConsensusRings, tmp_path: Path
) -> None:
    logic = follower.shell.readiness.running = RunningCommand.create(tmp_path / "running")
    commit(follower, 900)
    apply(follower, 4, CATCH_UP_SILENT_NS)

    logic.words[INDEX] = 500
    apply(follower, 4, REPORT_NS)

    assert progress(follower) == [(4, 900), (499, 900)]


@pytest.mark.parametrize("waited_ns", [0, 10 * CATCH_UP_SILENT_NS])
def test_a_quick_catch_up_reports_no_progress(follower: ConsensusRings, waited_ns: int) -> None:
    follower.clock.now_ns += waited_ns  # For the other members to start.
    commit(follower, 10)
    follower.hear_of_commit(LEADER, 10)
    apply(follower, 4, REPORT_NS)
    apply(follower, 10, REPORT_NS)

    assert progress(follower) == [] and follower.shell.lifecycle.serving
