"""Replicas whose outputs or states differ. A difference in an actor quarantines that actor, and any
other difference stops a replica. Under older cluster versions, the replica that differs from the
majority always stops."""

import struct
from array import array
from types import SimpleNamespace
from typing import cast

from leftfold.actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, padded
from leftfold.raft import (
    AppendEntriesReply,
    Config,
    HardState,
    HeartbeatReply,
    Log,
    Persist,
    Raft,
    RequestVoteReply,
    Role,
)
from leftfold.runtime.consensus.compaction.snapshot_schedule import SnapshotSchedule
from leftfold.runtime.consensus.divergence.first_difference import FirstDifference
from leftfold.runtime.consensus.divergence.monitor import HAND_OVER_NS, DivergenceMonitor
from leftfold.runtime.consensus.divergence.outputs import (
    REPEAT_AFTER_POLLS,
    SILENT_TIMEOUTS,
    WINDOW,
    OutputChecks,
    divergence_message,
    notice_for,
)
from leftfold.runtime.consensus.divergence.state import CHECKS_KEPT, StateChecks
from leftfold.runtime.consensus.peer_messages import PeerMessages
from leftfold.runtime.protocol.digests import (
    DIGESTS_MAX,
    PART,
    Difference,
    Digests,
    Diverged,
    OrdinalDigests,
    OutputOrigin,
    StateDigest,
    pack_culprit,
    pack_digests,
    pack_ordinals,
    pack_settled,
    unpack_ask_culprit,
    unpack_digests,
)
from leftfold.runtime.protocol.raft_messages import encode
from leftfold.runtime.protocol.slots import (
    BY_SCHEDULE,
    NOT_TAKEN,
    SnapshotState,
    TakeSnapshot,
)
from leftfold.runtime.replica.config import SLOT_SHARE, TransportLimits
from leftfold.shm import Producer


def new_leader(*heard: int) -> Raft:
    """Replica 1, newly elected leader of three, which has heard from these peers."""
    raft = Raft(Config(id=1, voters={1, 2, 3}, election_spread_ticks=1), HardState(), Log())
    for _ in range(10):
        raft.tick()
    _drain(raft)
    for voter, pre_vote in ((2, True), (3, True), (2, False)):  # Bootstrap needs every vote.
        raft.step(RequestVoteReply(voter, 1, 1, True, pre_vote))
        _drain(raft)
    assert raft.role is Role.LEADER
    for peer in heard:
        raft.step(HeartbeatReply(peer, 1, 1))
        raft.step(AppendEntriesReply(peer, 1, 1, True, 0))
    return raft


def _drain(raft: Raft) -> None:
    while ready := raft.ready():
        persist: Persist | None = ready.persist
        if persist is not None:
            raft.persisted(persist.sequence)
        if ready.term_to_start:
            return


def packed(*values: int) -> bytes:
    return struct.pack(f"<{len(values)}I", *values)


def test_a_slot_of_digests_round_trips() -> None:
    slot = pack_digests(7, array("I", [1, 2, 3]))

    assert len(slot) % 8 == 0
    length = struct.unpack_from("<I", slot)[0]
    assert unpack_digests(memoryview(slot)[:length]) == (7, packed(1, 2, 3))


def test_the_longest_slot_of_digests_fits_the_smallest_rings() -> None:
    """A follower that catches up sends slots of this length."""
    limits = TransportLimits.smallest()
    message = encode(Digests(2, 1, 1, 1, bytes(4 * DIGESTS_MAX)))
    digests = array("I", bytes(4 * PART))

    assert len(message) <= limits.send_bytes // SLOT_SHARE
    for slot in (pack_digests(1, digests), *pack_ordinals(1, digests)):
        assert len(slot) <= limits.applied_bytes // SLOT_SHARE


def test_equal_digests_cause_no_verdict_however_they_are_split() -> None:
    outputs = OutputChecks(new_leader(2, 3))
    outputs.received(Digests(2, 1, 1, 1, packed(10, 20)))
    outputs.applied(1, packed(10))
    assert outputs.poll() is None, "the second is not applied here yet"
    outputs.applied(2, packed(20, 30))
    outputs.received(Digests(3, 1, 1, 2, packed(20, 30)))
    assert outputs.poll() is None
    assert outputs.agreed == {2: 2, 3: 3}


def test_a_follower_that_differs_from_the_leader_and_the_other_follower_is_wrong() -> None:
    outputs = OutputChecks(new_leader(2, 3))
    outputs.applied(1, packed(10, 20, 30))
    outputs.received(Digests(2, 1, 1, 1, packed(10, 21, 31)))
    assert outputs.poll() is None, "replica 3 has not reported yet"
    outputs.received(Digests(3, 1, 1, 1, packed(10, 20, 30)))
    verdict = outputs.poll()

    assert verdict is not None
    assert (verdict.index, verdict.expected, verdict.divergent) == (2, 20, frozenset({2}))
    notice = notice_for(outputs.raft, verdict, 2)
    assert (notice.target, notice.index, notice.actual, notice.expected) == (2, 2, 21, 20)
    assert (
        "by the end of entry 2: its digest there is 00000015, theirs 00000014"
        in divergence_message(notice)
    )


def test_a_leader_that_differs_from_both_followers_is_wrong() -> None:
    outputs = OutputChecks(new_leader(2, 3))
    outputs.applied(1, packed(10, 99))
    outputs.received(Digests(2, 1, 1, 1, packed(10, 20)))
    outputs.received(Digests(3, 1, 1, 1, packed(10, 20)))
    verdict = outputs.poll()

    assert verdict is not None
    assert (verdict.index, verdict.expected, verdict.divergent) == (2, 20, frozenset({1}))


def test_without_a_majority_all_replicas_count_as_wrong() -> None:
    outputs = OutputChecks(new_leader(2, 3))
    outputs.applied(1, packed(1))
    outputs.received(Digests(2, 1, 1, 1, packed(2)))
    outputs.received(Digests(3, 1, 1, 1, packed(3)))
    verdict = outputs.poll()

    assert verdict is not None
    assert (verdict.expected, verdict.divergent) == (None, frozenset({1, 2, 3}))


def test_a_new_leader_waits_for_the_digests_of_a_silent_replica_for_a_limited_time() -> None:
    """After a long silence it reaches a verdict without that replica."""
    outputs = OutputChecks(new_leader(2))
    outputs.applied(1, packed(10, 20))
    outputs.received(Digests(2, 1, 1, 1, packed(10, 21)))
    assert outputs.poll() is None, "replica 3 decides the majority, and has not reported yet"
    for _ in range(SILENT_TIMEOUTS * outputs.raft.config.election_ticks):
        assert outputs.poll() is None
        outputs.raft.tick()
        outputs.raft.step(HeartbeatReply(2, 1, 1))
    without_third = outputs.poll()
    outputs.received(Digests(3, 1, 1, 1, packed(10, 20)))
    with_third = outputs.poll()

    assert without_third is not None and (without_third.expected, without_third.divergent) == (
        None,
        frozenset({1, 2}),
    )
    assert with_third is not None and (with_third.expected, with_third.divergent) == (
        20,
        frozenset({2}),
    )


def test_a_replica_that_stopped_does_not_hide_a_later_difference() -> None:
    """This holds for outputs and states. The third replica differs after the second has stopped, so
    only two are left to compare."""
    raft = new_leader(2, 3)
    outputs, state_checks = OutputChecks(raft), StateChecks(raft)
    for index in range(1, 4):
        assert raft.start_term(0) if index == 1 else raft.propose(0, b"", 0)
        state_checks.digested(index, 10)
        state_checks.received(StateDigest(2, 1, 1, index, 11))
        state_checks.received(StateDigest(3, 1, 1, index, 10 if index < 3 else 12))
    outputs.applied(1, packed(10, 20, 30))
    outputs.received(Digests(2, 1, 1, 1, packed(11)))
    outputs.received(Digests(3, 1, 1, 1, packed(10, 20, 31)))
    for checker in (outputs, state_checks):
        first = checker.poll()
        assert first is not None and (first.index, first.divergent) == (1, {2})
    for _ in range(SILENT_TIMEOUTS * raft.config.election_ticks):
        raft.tick()
        raft.step(HeartbeatReply(3, 1, 1))

    for checker in (outputs, state_checks):
        second = checker.poll()
        assert second is not None and (second.index, second.expected) == (3, None)
        assert {1, 3} <= second.divergent


def test_missing_digests_of_a_peer_are_not_mistaken_for_a_difference() -> None:
    """The leader is wrong from entry 10 on. Replica 3 sent its digest of that entry to the previous
    leader, or the message was lost."""
    outputs = OutputChecks(new_leader(2, 3))
    outputs.applied(1, packed(*range(1, 10), 999, 1000, 1001))
    outputs.received(Digests(2, 1, 1, 1, packed(*range(1, 13))))
    outputs.received(Digests(3, 1, 1, 11, packed(11, 12)))

    verdict = outputs.poll()

    assert verdict is not None and (verdict.index, verdict.divergent) == (11, {1})


def follower(id: int, leader: int) -> Raft:
    """The attributes of a follower's core that the checks read."""
    return cast("Raft", SimpleNamespace(id=id, leader_id=leader, term=1, role=Role.FOLLOWER))


def test_a_new_leader_that_is_wrong_finds_its_own_earlier_difference() -> None:
    """All replicas sent their digests of the entry to the previous leader, which stopped before it
    compared them."""
    values = {1: [*range(1, 10), 999], 2: [*range(1, 11)], 3: [*range(1, 11)]}
    outputs = {id: OutputChecks(follower(id, 4)) for id in values}
    for id, checker in outputs.items():
        checker.applied(1, packed(*values[id]))
        assert checker.next_unsent() is not None
    outputs[1].raft = new_leader(2, 3)
    for id, checker in outputs.items():
        checker.forget()
        checker.applied(11, packed(1000 if id == 1 else 11))
    for id in (2, 3):
        outputs[id].raft = follower(id, 1)
        message = outputs[id].next_unsent()
        assert message is not None
        outputs[1].received(message)

    verdict = outputs[1].poll()

    assert verdict is not None and (verdict.index, verdict.divergent) == (10, {1})


def test_the_newest_digest_is_sent_again_when_there_are_no_new_entries() -> None:
    """The first message is lost. Without a resend, a divergent leader would answer queries
    forever."""
    third = OutputChecks(follower(3, 1))
    third.applied(1, packed(10, 20))
    assert third.next_unsent() is not None, "this one is lost"
    outputs = OutputChecks(new_leader(2, 3))
    outputs.applied(1, packed(10, 99))
    outputs.received(Digests(2, 1, 1, 1, packed(10, 20)))
    assert outputs.poll() is None
    resent = [
        message for _ in range(REPEAT_AFTER_POLLS) if (message := third.next_unsent()) is not None
    ]
    for message in resent:
        outputs.received(message)

    verdict = outputs.poll()

    assert len(resent) == 1
    assert verdict is not None and (verdict.index, verdict.divergent) == (2, {1})


def test_a_difference_is_forgotten_when_it_is_older_than_the_window() -> None:
    outputs = OutputChecks(new_leader(2, 3))
    outputs.applied(1, packed(10))
    outputs.received(Digests(2, 1, 1, 1, packed(11)))
    outputs.received(Digests(3, 1, 1, 1, packed(10)))
    verdict = outputs.poll()
    assert verdict is not None and verdict.divergent == {2}
    for first in range(2, WINDOW + 1024, DIGESTS_MAX):
        outputs.applied(first, bytes(4 * DIGESTS_MAX))
        outputs.received(Digests(2, 1, 1, first, bytes(4 * DIGESTS_MAX)))
        last = outputs.poll()
    assert outputs.base > 1 and last is None
    assert sum(len(kept) for _, kept in outputs.differs.values()) <= 4 * WINDOW


def test_invalid_runs_of_digests_are_ignored() -> None:
    outputs = OutputChecks(new_leader(2, 3))
    for run_bytes in (b"", b"abc", bytes(4 * DIGESTS_MAX + 4)):
        outputs.received(Digests(2, 1, 1, 5, run_bytes))
    assert not any(outputs.waiting.values())


def leader_monitor(raft: Raft, sent: list[object]) -> DivergenceMonitor:
    """The monitor of a leader whose term has begun. Its messages and reports are appended to
    `sent`."""
    assert raft.start_term(0) == 1
    peers = SimpleNamespace(
        divergence_notice=None, send_own=sent.append, ordinals_wanted=0, disk_low=False
    )
    return DivergenceMonitor(
        raft,
        OutputChecks(raft),
        StateChecks(raft),
        FirstDifference(raft),
        cast("PeerMessages", peers),
        SnapshotSchedule(1000),
        cast("Producer", SimpleNamespace(write=lambda slot: True)),
        sent.append,
    )


def test_a_leader_that_is_wrong_accepts_no_more_commands() -> None:
    divergence = leader_monitor(new_leader(2, 3), [])
    assert not divergence.suspect
    diverge(divergence, r2=20, r3=20)

    divergence.compare(1)

    assert divergence.suspect
    divergence.forget()
    assert not divergence.suspect


def diverge(divergence: DivergenceMonitor, **peer_digests: int) -> None:
    """Give the leader digest 10 at entry 1, and the peers these digests. Each replica also sends
    the digest of the entry's only output, which no actor has caused."""
    divergence.output_checks.applied(1, packed(10))
    values = {int(peer[1:]): digest for peer, digest in peer_digests.items()}
    for peer, digest in values.items():
        divergence.output_checks.received(Digests(peer, 1, 1, 1, packed(digest)))
    divergence.compare(0)
    for id, digest in {1: 10, **values}.items():
        divergence.first_difference.received(
            OrdinalDigests(id, 1, 1, 1, 0, True, True, packed(digest << 8 | OutputOrigin.NO_ACTOR))
        )


def differing(source: int) -> tuple[DivergenceMonitor, list[object], list[bytes]]:
    """Build the monitor of a leader whose log has one command, at index 2, which each replica
    answered differently. Return it with the messages to its peers and the slots to its own
    logic."""
    sent, to_logic = list[object](), list[bytes]()
    divergence = leader_monitor(new_leader(2, 3), sent)
    divergence.settlement.apply = cast(
        "Producer", SimpleNamespace(write=lambda slot: not to_logic.append(slot))
    )
    head = (COMMAND.size + 1, SlotType.COMMAND, 951, b"s" * 16, 1, 1, 1, 0)
    assert divergence.raft.propose(EntryKind.COMMANDS, padded(COMMAND.pack(*head) + b"d"), 0) == 2
    divergence.output_checks.applied(1, packed(10, 0x100 | source))
    for peer in (2, 3):
        divergence.output_checks.received(Digests(peer, 1, 1, 1, packed(10, peer << 16 | source)))
    divergence.compare(0)
    for id, digest in ((1, 0x100), (2, 2 << 16), (3, 3 << 16)):
        divergence.first_difference.received(
            OrdinalDigests(id, 1, 1, 2, 0, True, True, packed(digest | source))
        )
    sent.clear()
    to_logic.clear()
    divergence.compare(1)
    return divergence, sent, to_logic


def test_a_difference_in_an_actor_becomes_an_entry_and_stops_no_replica() -> None:
    divergence, sent, to_logic = differing(OutputOrigin.COMMAND)
    [slot] = to_logic
    question = unpack_ask_culprit(memoryview(slot)[: int.from_bytes(slot[:4], "little")])
    assert (question.difference, question.index, question.ordinal) == (Difference.OF_OUTPUT, 2, 0)
    assert question.command.endswith(b"d") and not divergence.suspect and not sent

    body = bytes(5_000)
    for part in pack_culprit(EntryKind.QUARANTINE, body, 1_000):
        length = int.from_bytes(part[:4], "little")
        divergence.settlement.take(memoryview(part)[:length])
    assert list(divergence.settlement.entries) == [(EntryKind.QUARANTINE, body)]

    divergence.settlement.proposed(3, now_ns=1)
    divergence.settlement.settled(memoryview(pack_settled(3)))
    divergence.output_checks.applied(3, packed(77))
    for peer in (2, 3):
        divergence.output_checks.received(Digests(peer, 1, 1, 3, packed(77)))
    assert divergence.output_checks.poll() is None


def test_one_replica_stops_when_the_sessions_of_all_three_differ() -> None:
    divergence, sent, to_logic = differing(OutputOrigin.NO_ACTOR)

    assert [message.target for message in sent if isinstance(message, Diverged)] == [3]
    assert not to_logic and not divergence.suspect and not divergence.settlement.entries


def test_a_leader_continues_until_a_silent_replica_confirms_its_digest() -> None:
    raft = new_leader(2)
    divergence = leader_monitor(raft, [])
    for _ in range(SILENT_TIMEOUTS * raft.config.election_ticks):
        raft.tick()
        raft.step(HeartbeatReply(2, 1, 1))
    diverge(divergence, r2=20)
    divergence.compare(1)
    assert not divergence.suspect, "stopping either replica would cost the quorum"

    divergence.output_checks.received(Digests(3, 1, 1, 1, packed(10)))
    divergence.compare(2 + HAND_OVER_NS)

    assert not divergence.suspect
    divergence.stepped_down()


def test_states_are_compared_again_before_a_failed_snapshot_is_repeated() -> None:
    """The CHECK entry of the failed snapshot does not cover later entries."""
    raft = new_leader(2, 3)
    assert raft.start_term(0) == 1
    state_checks, snapshots = StateChecks(raft), SnapshotSchedule(1000)
    divergence = DivergenceMonitor(
        raft,
        OutputChecks(raft),
        state_checks,
        FirstDifference(raft),
        cast("PeerMessages", None),
        snapshots,
        cast("Producer", None),
        print,
    )

    def propose() -> int:
        index = raft.propose(EntryKind.CHECK, b"", 0)
        assert index is not None
        return index

    assert not divergence.checked(propose, fed=1, now_ns=0) and state_checks.proposed == 2
    assert divergence.checked(propose, fed=2, now_ns=0) and state_checks.proposed == 2
    snapshots.begun(TakeSnapshot(2, 1, BY_SCHEDULE), now_ns=0)
    snapshots.ended(SnapshotState(2, 0, 0, "the disk is full", NOT_TAKEN))

    assert not divergence.checked(propose, fed=2, now_ns=0) and state_checks.proposed == 3
    assert divergence.checked(propose, fed=3, now_ns=0) and state_checks.proposed == 3


def state_checks_at(index: int, own: int, **peer_digests: int) -> StateChecks:
    """The state checks of replica 1, leader of three, with the digests of its own and its peers'
    states at this index."""
    checker = StateChecks(new_leader(2, 3))
    for number in range(index):
        assert (
            checker.raft.start_term(number) if not number else checker.raft.propose(0, b"", number)
        )
    checker.digested(index, own)
    for peer, digest in peer_digests.items():
        checker.received(StateDigest(int(peer[1:]), 1, 1, index, digest))
    return checker


def test_a_replica_whose_state_differs_from_the_majority_is_wrong() -> None:
    assert state_checks_at(3, 10, r2=10, r3=10).poll() is None
    assert state_checks_at(3, 10, r2=11).poll() is None, "replica 3 has not reported yet"
    for checker, divergent, expected in (
        (state_checks_at(3, 10, r2=11, r3=10), {2}, 10),
        (state_checks_at(3, 99, r2=10, r3=10), {1}, 10),
        (state_checks_at(3, 1, r2=2, r3=3), {1, 2, 3}, None),
    ):
        verdict = checker.poll()
        assert verdict is not None and verdict.of_state
        assert (verdict.index, verdict.divergent, verdict.expected) == (3, divergent, expected)
        if expected is not None:
            message = divergence_message(notice_for(new_leader(), verdict, min(divergent)))
            assert "at entry 3" in message and "state" in message


def test_a_replica_without_a_digest_of_one_state_is_compared_at_the_next() -> None:
    """Its snapshot child may have failed to start, or it restored a snapshot of that entry."""
    checker = state_checks_at(4, 10, r2=11, r3=10)
    checker.digested(3, 20)
    checker.received(StateDigest(2, 1, 1, 3, 21))

    verdict = checker.poll()

    assert verdict is not None and (verdict.index, verdict.divergent) == (4, {2})


def test_the_number_of_kept_state_digests_is_limited() -> None:
    checker = state_checks_at(1, 10)
    for index in range(1, 3 * CHECKS_KEPT):
        checker.received(StateDigest(2, 1, 1, index, 5))
        checker.digested(index, 5)
    assert set(checker.peers) == {1} and len(checker.own) == CHECKS_KEPT
