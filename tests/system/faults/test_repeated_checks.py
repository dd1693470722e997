"""A difference of states is found even if a replica skips a CHECK entry, or takes long for one."""

from types import SimpleNamespace

import pytest
from test_divergence import leader_monitor, new_leader, packed

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.snapshot.comparison import GROUPS, Group
from leftfold.runtime.consensus.divergence.check_timer import PATIENCE_NS_MIN
from leftfold.runtime.protocol.digests import (
    NO_STATE_DIGEST,
    AskCulprit,
    Difference,
    Digests,
    Diverged,
    OrdinalDigests,
    StateDigest,
    pack_ask_culprit,
    pack_settled,
    pack_state_digest,
)
from leftfold.runtime.replica.config import NS_PER_S

PATIENCE_S = PATIENCE_NS_MIN // NS_PER_S
PLAIN, TABLE = b"", Group().encode()


class Leader:
    """The monitor of replica 1, leader of three, whose replicas apply each entry at once."""

    def __init__(self) -> None:
        self.sent = []
        self.monitor = leader_monitor(new_leader(2, 3), self.sent)
        self.serving = {2, 3}
        self.now_s = 0
        self.last = 1

    def append(self) -> int:
        raft, outputs = self.monitor.raft, self.monitor.output_checks
        self.last = raft._applied = raft.propose(EntryKind.CHECK, b"", 0)
        outputs.applied(self.last, packed(0))
        for peer in self.serving:
            outputs.received(Digests(peer, 1, 1, self.last, packed(0)))
        return self.last

    def snapshot(self) -> int:
        """Begin a snapshot, and return the index of its CHECK."""
        self.monitor.checked(self.append, self.last, self.now_s * NS_PER_S)
        self.monitor.snapshots.last_requested = self.last
        return self.last

    def digests(self, index: int, digests: dict[int, int]) -> None:
        for id, digest in digests.items():
            if id == 1:
                slot = memoryview(pack_state_digest(index, digest))
                self.monitor.take_state_digest(slot, self.now_s * NS_PER_S)
            else:
                self.monitor.state_checks.received(StateDigest(id, 1, 1, index, digest))

    def wait(self, seconds: int) -> list[bytes]:
        """Let time pass, and return the bodies of the CHECK entries that were proposed."""
        settlement, bodies = self.monitor.settlement, []
        for _ in range(seconds):
            self.now_s += 1
            self.monitor.compare(self.now_s * NS_PER_S)
            if settlement.entries:
                kind, body = settlement.entries[0]
                assert kind == EntryKind.CHECK
                bodies.append(body)
                settlement.proposed(self.append(), self.now_s * NS_PER_S)
        return bodies


@pytest.mark.parametrize("busy", [{1}, {2}, {2, 3}, {1, 2, 3}])
def test_a_check_that_a_busy_replica_skipped_is_repeated_once(busy) -> None:
    leader = Leader()
    first, second = leader.snapshot(), leader.snapshot()
    leader.digests(first, {1: 5, 2: 5, 3: 5})
    leader.digests(second, dict.fromkeys({1, 2, 3} - busy, 6))

    assert leader.wait(PATIENCE_S) == [PLAIN]
    leader.digests(leader.last, {1: 7, 2: 7, 3: 7})
    assert leader.wait(1_000) == []


def test_a_check_is_repeated_if_the_leaders_own_fork_fails() -> None:
    leader = Leader()
    leader.digests(leader.snapshot(), {2: 5, 3: 5})
    leader.monitor.take_state_digest(memoryview(NO_STATE_DIGEST), 0)

    assert leader.wait(PATIENCE_S) == [PLAIN]


def test_a_check_is_not_repeated_for_a_replica_that_is_down() -> None:
    leader = Leader()
    leader.append()
    leader.serving = {2}
    leader.digests(leader.snapshot(), {1: 5, 2: 5})

    assert leader.wait(1_000) == []


def test_a_check_is_not_repeated_while_the_disk_is_full() -> None:
    leader = Leader()
    leader.digests(leader.snapshot(), {1: 5, 2: 5})
    leader.monitor.peers.disk_low = True
    assert leader.wait(1_000) == []

    leader.monitor.peers.disk_low = False
    assert leader.wait(1) == [PLAIN]


def test_a_replica_that_never_has_a_digest_is_asked_less_and_less_often() -> None:
    leader = Leader()
    leader.snapshot()
    for repetition in range(5):
        leader.digests(leader.last, {1: 5, 2: 5})
        assert leader.wait((PATIENCE_S << repetition) - 1) == []
        assert leader.wait(1) == [PLAIN]


def test_the_replicas_get_the_time_that_a_large_state_needs() -> None:
    leader = Leader()
    leader.snapshot()
    for expected in ([TABLE], []):
        assert leader.wait(60) == []
        leader.digests(leader.last, {1: 5})
        assert leader.wait(60) == []
        leader.digests(leader.last, {2: 6, 3: 6})
        assert leader.wait(1) == expected
    assert leader.monitor.settlement.asks_ordinals


def test_a_table_that_a_replica_skipped_is_asked_for_again() -> None:
    leader = Leader()
    leader.digests(leader.snapshot(), {1: 5, 2: 6, 3: 6})
    assert leader.wait(1) == [TABLE]
    late = leader.last
    leader.digests(late, {1: 5, 2: 6})
    assert leader.wait(PATIENCE_S) == [TABLE]

    leader.digests(leader.last, {1: 5, 2: 6})
    leader.digests(late, {3: 6})
    assert leader.wait(2 * PATIENCE_S) == [TABLE], "replicas 1 and 2 have replaced that table"


def test_a_table_that_a_snapshots_check_has_replaced_stops_no_replica() -> None:
    leader = Leader()
    to_logic = []
    leader.monitor.settlement.apply = SimpleNamespace(write=lambda slot: not to_logic.append(slot))
    leader.digests(leader.snapshot(), {1: 5, 2: 5, 3: 6})
    assert leader.wait(1) == [TABLE]
    index = leader.last
    leader.digests(index, {1: 5, 2: 5, 3: 6})
    leader.snapshot()
    leader.wait(1)
    for id, values in ((1, b""), (3, packed(*range(1, GROUPS + 2)))):
        answer = OrdinalDigests(id, 1, 1, index, 0, True, True, values)
        leader.monitor.first_difference.received(answer)
    leader.wait(1)

    assert not any(isinstance(message, Diverged) for message in leader.sent)
    assert to_logic == [pack_ask_culprit(AskCulprit(Difference.UNKNOWN, index, 0))]


def test_the_search_ends_with_a_warning_if_no_actor_differs_any_longer() -> None:
    leader = Leader()
    leader.digests(leader.snapshot(), {1: 5, 2: 6, 3: 6})
    assert leader.wait(1) == [TABLE]
    leader.digests(leader.last, {1: 7, 2: 7, 3: 7})

    assert leader.wait(1_000) == [] and not leader.monitor.urgent
    [report] = leader.sent
    assert "differed at entry 2, but a later comparison found no actor" in report["warning"]


def test_digests_from_before_a_quarantine_are_ignored_even_if_they_arrive_after_it() -> None:
    leader = Leader()
    stale = leader.snapshot()
    leader.monitor.settlement.settled(memoryview(pack_settled(leader.append())))
    assert leader.wait(1) == [PLAIN]
    leader.digests(stale, {1: 5, 2: 6, 3: 7})

    assert leader.wait(PATIENCE_S) == [PLAIN], "all replicas were busy, and skipped the first"
