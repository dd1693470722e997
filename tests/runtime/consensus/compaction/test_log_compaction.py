"""Snapshots shorten the log and never change who the members are."""

from pathlib import Path

import pytest
from harnesses.consensus_rings import ConsensusRings

from leftfold.runtime.protocol.transfer_slots import ReceivedSnapshot, pack_received


@pytest.mark.campaign
def test_a_received_snapshot_without_members_does_not_change_the_members(
    tmp_path: Path,
) -> None:
    """A restored backup has such a snapshot: it bootstrapped a new cluster, and another replica
    joins."""
    rings = ConsensusRings(tmp_path / "replica", replica=2)
    known = rings.shell.raft.membership

    rings.put("persisted", pack_received(ReceivedSnapshot(7, 3, 1_000, 100, 200, 8)))
    rings.shell.work()

    assert rings.shell.raft.commit == 7
    assert rings.shell.raft.membership == known
    rings.end()
