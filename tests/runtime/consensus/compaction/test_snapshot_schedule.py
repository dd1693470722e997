"""A snapshot is taken when the log is long enough, on request, and at a clean stop; never two at a
time."""

import pytest

from leftfold.runtime.consensus.compaction.snapshot_schedule import SnapshotSchedule
from leftfold.runtime.protocol import slots


def taken(snapshots: SnapshotSchedule, index: int, reason: int = slots.BY_SCHEDULE) -> None:
    snapshots.begun(slots.TakeSnapshot(index, 1, reason), now_ns=0)


def verified(snapshots: SnapshotSchedule, index: int, file_bytes: int = 10, keep_from: int = 0):
    return snapshots.ended(slots.SnapshotState(index, file_bytes, keep_from))


def test_a_snapshot_is_due_when_the_log_after_the_last_one_is_long_enough() -> None:
    snapshots = SnapshotSchedule(log_bytes=1000)

    snapshots.log_given(999)
    assert snapshots.due() is None
    snapshots.log_given(1)
    assert snapshots.due() == slots.BY_SCHEDULE
    taken(snapshots, 7)
    snapshots.log_given(400)
    assert verified(snapshots, 7) == slots.TakeSnapshot(7, 1, slots.BY_SCHEDULE)

    assert snapshots.taken == 7
    snapshots.log_given(599)
    assert snapshots.due() is None, "counted from the snapshot's start, not its end"
    snapshots.log_given(1)
    assert snapshots.due() == slots.BY_SCHEDULE


def test_a_leader_takes_its_snapshot_later_than_its_followers() -> None:
    snapshots = SnapshotSchedule(log_bytes=1000)

    snapshots.log_given(1499)
    assert snapshots.due() == slots.BY_SCHEDULE
    assert snapshots.due(share=1.5) is None
    snapshots.log_given(1)
    assert snapshots.due(share=1.5) == slots.BY_SCHEDULE


def test_a_large_state_is_written_only_after_as_many_bytes_of_log() -> None:
    snapshots = SnapshotSchedule(log_bytes=1000)
    taken(snapshots, 7)
    verified(snapshots, 7, file_bytes=5000)

    snapshots.log_given(4999)
    assert snapshots.due() is None
    snapshots.log_given(1)
    assert snapshots.due() == slots.BY_SCHEDULE


def test_a_snapshot_requested_during_another_one_is_taken_afterwards() -> None:
    snapshots = SnapshotSchedule(log_bytes=1000)
    taken(snapshots, 7)

    snapshots.want(slots.AT_STOP)
    snapshots.log_given(5000)

    assert snapshots.due() is None
    assert snapshots.busy
    verified(snapshots, 7)
    assert snapshots.due() == slots.AT_STOP
    taken(snapshots, 9, slots.AT_STOP)
    verified(snapshots, 9)
    assert not snapshots.busy


def test_a_failed_snapshot_is_retried_only_after_more_log() -> None:
    snapshots = SnapshotSchedule(log_bytes=1000, taken=5)
    snapshots.log_given(1000)
    taken(snapshots, 7)

    request = snapshots.ended(slots.SnapshotState(7, 0, 0, "it does not encode", slots.NOT_TAKEN))

    assert request is not None
    assert (snapshots.taken, snapshots.keep_from, snapshots.busy) == (5, 0, False)
    assert snapshots.due() is None
    snapshots.log_given(1000)
    assert snapshots.due() == slots.BY_SCHEDULE


def test_the_end_of_an_unknown_snapshot_is_ignored() -> None:
    """It may be a delayed report about a snapshot that was abandoned."""
    snapshots = SnapshotSchedule(log_bytes=1000)
    assert verified(snapshots, 7) is None
    taken(snapshots, 9)

    assert verified(snapshots, 7) is None

    assert snapshots.taken == 0 and snapshots.busy


@pytest.mark.campaign
def test_the_journal_decides_from_which_entry_the_log_is_kept() -> None:
    snapshots = SnapshotSchedule(log_bytes=1000)
    taken(snapshots, 7)
    verified(snapshots, 7, keep_from=0)
    assert snapshots.keep_from == 0
    taken(snapshots, 9)
    verified(snapshots, 9, keep_from=8)

    assert snapshots.keep_from == 8
