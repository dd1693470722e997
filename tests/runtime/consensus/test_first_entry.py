"""A member of a new cluster stores its first entry only once its disk no longer counts as wiped."""

import attrs
from harnesses.consensus_rings import EMPTY, ConsensusRings

from leftfold.raft import AppendEntries, Entry, RequestVote
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.raft_messages import encode


def test_the_end_of_the_repair_reaches_the_journal_before_the_entry(tmp_path):
    """The entry comes with a new term, which erases the vote. After a crash between the two writes,
    the member could otherwise hold the entry's only copy, and be unable to campaign."""
    rings = ConsensusRings(tmp_path / "one", recovered=attrs.evolve(EMPTY, damage=(0, 0)))
    for pre_vote in (True, False):
        assert rings.put("receive", encode(RequestVote(2, 1, 1, 0, 0, pre_vote=pre_vote)))
        rings.shell.work()
    rings.take("persist")

    assert rings.put("persisted", slots.pack_persisted(0, 0, rings.shell.journal.handed_bytes))
    assert rings.put("receive", encode(AppendEntries(3, 1, 2, 0, 0, (Entry(1, 2, 1, 0, b""),), 0)))
    rings.shell.work()
    written = [kind for kind, _, _ in rings.take("persist")]
    rings.end()

    assert written == [slots.REPAIRED, slots.HARD_STATE, slots.ENTRY, slots.HARD_STATE]
