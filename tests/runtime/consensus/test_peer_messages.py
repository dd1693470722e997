"""A peer's invalid messages are reported, at a limited rate, and change nothing."""

from pathlib import Path

import attrs
from harnesses.consensus_rings import EMPTY, ConsensusRings

from leftfold.raft import AppendEntries, Entry, Heartbeat
from leftfold.runtime.protocol.raft_messages import encode

PAUSE_NS = 2_000_000_000


def test_an_invalid_message_is_reported_and_ignored(tmp_path: Path) -> None:
    rings = ConsensusRings(tmp_path / "one")
    decreasing_terms = Entry(1, 5, 1, 0, b""), Entry(2, 3, 2, 0, b"")
    assert rings.put("receive", encode(Heartbeat(2, 1, 5, 0)))
    for invalid in (Heartbeat(3, 1, 5, 0), AppendEntries(2, 1, 5, 0, 0, decreasing_terms, 0)):
        rings.clock.now_ns += PAUSE_NS
        assert rings.put("receive", encode(invalid))
        rings.shell.work()

    warnings = [report["warning"] for report in rings.reports if "warning" in report]
    last = rings.shell.raft.log.last
    rings.end()
    assert warnings == [
        "Term 5 has two leaders, 2 and 3. The message was ignored.",
        "Replica 2 sent entry 2 of term 3 after entry 1 of term 5, in term 5. The message was ignored.",
    ]
    assert last == 0


def test_a_follower_with_a_full_disk_does_not_mistake_the_end_of_the_leaders_log(
    tmp_path: Path,
) -> None:
    """An emptied replica would otherwise vote too early, since it waits for the end of its leader's
    log (raft/repair.py)."""
    rings = ConsensusRings(tmp_path / "one", recovered=attrs.evolve(EMPTY, damage=(0, 0)))
    raft, entry = rings.shell.raft, Entry(1, 1, 1, 0, b"")
    rings.shell.peers.disk_low = True
    assert rings.put("receive", encode(AppendEntries(2, 1, 1, 0, 0, (entry,), 1)))
    rings.shell.work()
    seen = [(raft.log.last, raft.waits_to_count)]
    assert rings.put("receive", encode(AppendEntries(2, 1, 1, 0, 0, (), 0)))
    rings.shell.work()
    seen.append((raft.log.last, raft.waits_to_count))
    rings.end()
    assert seen == [(0, False), (0, True)]
