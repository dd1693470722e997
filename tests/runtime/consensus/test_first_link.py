"""After a restart, the first link to another replica shortens the election timeout, once."""

import pytest
from harnesses.consensus_rings import ConsensusRings

from leftfold.raft import Raft
from leftfold.runtime.protocol import slots


@pytest.mark.parametrize("has_log", [True, False])
def test_only_the_first_link_of_a_replica_with_a_log_shortens_the_timeout(
    tmp_path, monkeypatch, has_log
):
    log = slots.Recovered(1, 0, 0, 1, 1, 1, 1, ((1, 1),), ())
    rings = ConsensusRings(tmp_path / "replica", **({"recovered": log} if has_log else {}))
    try:
        rings.shell.work()
        ticks = []
        monkeypatch.setattr(Raft, "tick", lambda raft: ticks.append(1))
        for replica in (2, 3):
            assert rings.put("receive", slots.pack_link(replica, "127.0.0.1:1", up=True))
            rings.shell.work()
            assert len(ticks) == has_log * rings.shell.raft.config.election_ticks
    finally:
        rings.end()
