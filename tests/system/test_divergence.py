"""Replicas whose outputs or states differ: an actor's difference costs the actor, and any other one a
replica. Under the rules of older logs, the replica that differs from the majority always stops."""

import asyncio
import os
import re
import signal
import struct
from array import array
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
from apps.straying import Seen, Step
from cluster import Cluster, cluster
from replica import wait_until
from test_cluster import ask

from leftfold.actors.protocol.rules import DIFFERENCES_SETTLED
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
from leftfold.runtime.client import Client, Quarantined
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
from leftfold.runtime.consensus.snapshot_schedule import SnapshotSchedule
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.digests import (
    DIGESTS_MAX,
    PART,
    Difference,
    Digests,
    Diverged,
    OrdinalDigests,
    Source,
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
    CONTROL_SNAPSHOT,
    CONTROL_TRANSFER,
    NOT_TAKEN,
    SnapshotState,
    TakeSnapshot,
    slots_of,
)
from leftfold.runtime.replica.config import SLOT_SHARE, TransportLimits
from leftfold.shm import Producer
from leftfold.tools.history.log_reader import open_history


def leading(*heard: int) -> Raft:
    """Replica 1, newly elected leader of three, which has heard from these peers."""
    raft = Raft(Config(id=1, voters={1, 2, 3}, election_spread_ticks=1), HardState(), Log())
    for _ in range(10):
        raft.tick()
    _drain(raft)
    for voter, pre_vote in ((2, True), (3, True), (2, False)):  # A new cluster needs all founders.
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


def run(*values: int) -> bytes:
    return struct.pack(f"<{len(values)}I", *values)


def test_a_slot_of_digests_is_decoded_as_it_was_encoded() -> None:
    slot = pack_digests(7, array("I", [1, 2, 3]))

    assert len(slot) % 8 == 0
    length = struct.unpack_from("<I", slot)[0]
    assert unpack_digests(memoryview(slot)[:length]) == (7, run(1, 2, 3))


def test_the_longest_slot_of_digests_fits_the_smallest_rings() -> None:
    """A follower that catches up sends slots of this length."""
    limits = TransportLimits.smallest()
    told = encode(Digests(2, 1, 1, 1, bytes(4 * DIGESTS_MAX)))
    digests = array("I", bytes(4 * PART))

    assert len(told) <= limits.send_bytes // SLOT_SHARE
    for slot in (pack_digests(1, digests), *pack_ordinals(1, digests)):
        assert len(slot) <= limits.applied_bytes // SLOT_SHARE


def test_equal_digests_cause_no_verdict_however_they_are_split() -> None:
    found = OutputChecks(leading(2, 3))
    found.received(Digests(2, 1, 1, 1, run(10, 20)))
    found.applied(1, run(10))
    assert found.poll() is None, "the second is not applied here yet"
    found.applied(2, run(20, 30))
    found.received(Digests(3, 1, 1, 2, run(20, 30)))
    assert found.poll() is None
    assert found.agreed == {2: 2, 3: 3}


def test_a_follower_that_differs_from_the_leader_and_the_other_follower_is_wrong() -> None:
    found = OutputChecks(leading(2, 3))
    found.applied(1, run(10, 20, 30))
    found.received(Digests(2, 1, 1, 1, run(10, 21, 31)))
    assert found.poll() is None, "the third has not said anything"
    found.received(Digests(3, 1, 1, 1, run(10, 20, 30)))
    verdict = found.poll()

    assert verdict is not None
    assert (verdict.index, verdict.expected, verdict.divergent) == (2, 20, frozenset({2}))
    told = notice_for(found.raft, verdict, 2)
    assert (told.target, told.index, told.actual, told.expected) == (2, 2, 21, 20)
    assert (
        "by the end of entry 2: its digest there is 00000015, theirs 00000014"
        in divergence_message(told)
    )


def test_a_leader_that_differs_from_both_followers_is_wrong() -> None:
    found = OutputChecks(leading(2, 3))
    found.applied(1, run(10, 99))
    found.received(Digests(2, 1, 1, 1, run(10, 20)))
    found.received(Digests(3, 1, 1, 1, run(10, 20)))
    verdict = found.poll()

    assert verdict is not None
    assert (verdict.index, verdict.expected, verdict.divergent) == (2, 20, frozenset({1}))


def test_without_a_majority_all_replicas_count_as_wrong() -> None:
    found = OutputChecks(leading(2, 3))
    found.applied(1, run(1))
    found.received(Digests(2, 1, 1, 1, run(2)))
    found.received(Digests(3, 1, 1, 1, run(3)))
    verdict = found.poll()

    assert verdict is not None
    assert (verdict.expected, verdict.divergent) == (None, frozenset({1, 2, 3}))


def test_a_new_leader_waits_for_the_digests_of_a_silent_replica_for_a_limited_time() -> None:
    """It gives its verdict without a replica that has been silent for long."""
    found = OutputChecks(leading(2))
    found.applied(1, run(10, 20))
    found.received(Digests(2, 1, 1, 1, run(10, 21)))
    assert found.poll() is None, "the third has not spoken yet, and is the majority"
    for _ in range(SILENT_TIMEOUTS * found.raft.config.election_ticks):
        assert found.poll() is None
        found.raft.tick()
        found.raft.step(HeartbeatReply(2, 1, 1))
    silent = found.poll()
    found.received(Digests(3, 1, 1, 1, run(10, 20)))
    told = found.poll()

    assert silent is not None and (silent.expected, silent.divergent) == (None, frozenset({1, 2}))
    assert told is not None and (told.expected, told.divergent) == (20, frozenset({2}))


def test_a_replica_that_stopped_does_not_hide_a_later_difference() -> None:
    """This holds for outputs and states. The third replica differs after the second has stopped, so
    only two are left to compare."""
    raft = leading(2, 3)
    outputs, state_checks = OutputChecks(raft), StateChecks(raft)
    for index in range(1, 4):
        assert raft.start_term(0) if index == 1 else raft.propose(0, b"", 0)
        state_checks.digested(index, 10)
        state_checks.received(StateDigest(2, 1, 1, index, 11))
        state_checks.received(StateDigest(3, 1, 1, index, 10 if index < 3 else 12))
    outputs.applied(1, run(10, 20, 30))
    outputs.received(Digests(2, 1, 1, 1, run(11)))
    outputs.received(Digests(3, 1, 1, 1, run(10, 20, 31)))
    for found in (outputs, state_checks):
        first = found.poll()
        assert first is not None and (first.index, first.divergent) == (1, {2})
    for _ in range(SILENT_TIMEOUTS * raft.config.election_ticks):
        raft.tick()
        raft.step(HeartbeatReply(3, 1, 1))

    for found in (outputs, state_checks):
        second = found.poll()
        assert second is not None and (second.index, second.expected) == (3, None)
        assert {1, 3} <= second.divergent


def test_missing_digests_of_a_peer_are_not_taken_for_a_difference() -> None:
    """The leader is wrong from entry 10 on. Replica 3 had sent its digest of that entry to the
    earlier leader, or the message was lost."""
    found = OutputChecks(leading(2, 3))
    found.applied(1, run(*range(1, 10), 999, 1000, 1001))
    found.received(Digests(2, 1, 1, 1, run(*range(1, 13))))
    found.received(Digests(3, 1, 1, 11, run(11, 12)))

    verdict = found.poll()

    assert verdict is not None and (verdict.index, verdict.divergent) == (11, {1})


def follower(id: int, leader: int) -> Raft:
    """The attributes of a follower's core that the checks read."""
    return cast("Raft", SimpleNamespace(id=id, leader_id=leader, term=1, role=Role.FOLLOWER))


def test_a_new_leader_that_is_wrong_finds_its_own_earlier_difference() -> None:
    """All replicas had sent their digests of the entry to the earlier leader, which ended before it
    compared them."""
    values = {1: [*range(1, 10), 999], 2: [*range(1, 11)], 3: [*range(1, 11)]}
    found = {id: OutputChecks(follower(id, 4)) for id in values}
    for id, each in found.items():
        each.applied(1, run(*values[id]))
        assert each.next_unsent() is not None
    found[1].raft = leading(2, 3)
    for id, each in found.items():
        each.forget()
        each.applied(11, run(1000 if id == 1 else 11))
    for id in (2, 3):
        found[id].raft = follower(id, 1)
        told = found[id].next_unsent()
        assert told is not None
        found[1].received(told)

    verdict = found[1].poll()

    assert verdict is not None and (verdict.index, verdict.divergent) == (10, {1})


def test_the_newest_digest_is_sent_again_when_there_are_no_new_entries() -> None:
    """Its only message is lost. Without a second one, a leader that is wrong would answer queries
    for ever."""
    third = OutputChecks(follower(3, 1))
    third.applied(1, run(10, 20))
    assert third.next_unsent() is not None, "this one is lost"
    found = OutputChecks(leading(2, 3))
    found.applied(1, run(10, 99))
    found.received(Digests(2, 1, 1, 1, run(10, 20)))
    assert found.poll() is None
    again = [told for _ in range(REPEAT_AFTER_POLLS) if (told := third.next_unsent()) is not None]
    for told in again:
        found.received(told)

    verdict = found.poll()

    assert len(again) == 1
    assert verdict is not None and (verdict.index, verdict.divergent) == (2, {1})


def test_a_difference_is_forgotten_when_it_is_older_than_the_window() -> None:
    found = OutputChecks(leading(2, 3))
    found.applied(1, run(10))
    found.received(Digests(2, 1, 1, 1, run(11)))
    found.received(Digests(3, 1, 1, 1, run(10)))
    verdict = found.poll()
    assert verdict is not None and verdict.divergent == {2}
    for first in range(2, WINDOW + 1024, DIGESTS_MAX):
        found.applied(first, bytes(4 * DIGESTS_MAX))
        found.received(Digests(2, 1, 1, first, bytes(4 * DIGESTS_MAX)))
        last = found.poll()
    assert found.base > 1 and last is None
    assert sum(len(kept) for _, kept in found.differs.values()) <= 4 * WINDOW


def test_invalid_runs_of_digests_are_ignored() -> None:
    found = OutputChecks(leading(2, 3))
    for run_bytes in (b"", b"abc", bytes(4 * DIGESTS_MAX + 4)):
        found.received(Digests(2, 1, 1, 5, run_bytes))
    assert not any(found.waiting.values())


def agreeing(raft: Raft, said: list[object]) -> DivergenceMonitor:
    """The monitor of a leader whose term has begun; the messages that it sends are appended to
    `said`."""
    assert raft.start_term(0) == 1
    peers = SimpleNamespace(divergence_notice=None, send_own=said.append, ordinals_wanted=0)
    return DivergenceMonitor(
        raft,
        OutputChecks(raft),
        StateChecks(raft),
        FirstDifference(raft),
        cast("PeerMessages", peers),
        SnapshotSchedule(1000),
        cast("Producer", SimpleNamespace(write=lambda slot: True)),
    )


def test_a_leader_that_is_wrong_accepts_no_more_commands() -> None:
    """It refuses them while the replicas search for the first command that differs."""
    divergence = agreeing(leading(2, 3), [])
    divergence.output_checks.applied(1, run(10, 99))
    divergence.compare(0)
    assert not divergence.suspect
    for peer in (2, 3):
        divergence.output_checks.received(Digests(peer, 1, 1, 1, run(10, 20)))

    divergence.compare(0)

    assert divergence.suspect and not divergence.hand_over_until_ns
    divergence.forget()
    assert not divergence.suspect


def parted(divergence: DivergenceMonitor, **told: int) -> None:
    """Let the leader have the digest 10 at entry 1, and the peers these; each also sends the digest
    of the entry's only command."""
    divergence.output_checks.applied(1, run(10))
    values = {int(peer[1:]): digest for peer, digest in told.items()}
    for peer, digest in values.items():
        divergence.output_checks.received(Digests(peer, 1, 1, 1, run(digest)))
    divergence.compare(0)
    for id, digest in {1: 10, **values}.items():
        divergence.first_difference.received(
            OrdinalDigests(id, 1, 1, 1, 0, True, True, run(digest))
        )


@pytest.mark.parametrize("ends", ["in time", "when it steps down"])
def test_without_a_majority_the_leader_stops_last(ends: str) -> None:
    """The leader first tells the others. A replica that missed the message would otherwise be left
    alone, and never learn of it."""
    said = list[object]()
    divergence = agreeing(leading(2, 3), said)
    parted(divergence, r2=20, r3=30)

    for now_ns in (1, 2, HAND_OVER_NS):
        said.clear()
        divergence.compare(now_ns)
        assert [told.target for told in said if isinstance(told, Diverged)] == [2, 3]
    with pytest.raises(OperatorError, match=r"at index 1, ordinal 0.*, so all of them stop"):
        if ends == "in time":
            divergence.compare(1 + HAND_OVER_NS)
        else:
            divergence.stepped_down()


def differing(source: int) -> tuple[DivergenceMonitor, list[object], list[bytes]]:
    """The monitor of a leader whose log has one command, at index 2, which all three replicas have
    answered otherwise; what it says to others, and asks its own logic."""
    said, asked = list[object](), list[bytes]()
    divergence = agreeing(leading(2, 3), said)
    divergence.rules = DIFFERENCES_SETTLED
    divergence.settlement.apply = cast(
        "Producer", SimpleNamespace(write=lambda slot: not asked.append(slot))
    )
    head = (COMMAND.size + 1, SlotType.COMMAND, 951, b"s" * 16, 1, 1, 1, 0)
    assert divergence.raft.propose(EntryKind.COMMANDS, padded(COMMAND.pack(*head) + b"d"), 0) == 2
    divergence.output_checks.applied(1, run(10, 0x100 | source))
    for peer in (2, 3):
        divergence.output_checks.received(Digests(peer, 1, 1, 1, run(10, peer << 16 | source)))
    divergence.compare(0)
    for id, digest in ((1, 0x100), (2, 2 << 16), (3, 3 << 16)):
        divergence.first_difference.received(
            OrdinalDigests(id, 1, 1, 2, 0, True, True, run(digest | source))
        )
    said.clear()
    asked.clear()
    divergence.compare(1)
    return divergence, said, asked


def test_an_actors_difference_becomes_an_entry_and_stops_nobody() -> None:
    divergence, said, asked = differing(Source.COMMAND)
    [slot] = asked
    question = unpack_ask_culprit(memoryview(slot)[: int.from_bytes(slot[:4], "little")])
    assert (question.difference, question.index, question.ordinal) == (Difference.OF_OUTPUT, 2, 0)
    assert question.command.endswith(b"d") and not divergence.suspect and not said

    body = bytes(5_000)
    for part in pack_culprit(EntryKind.QUARANTINE, body, 1_000):
        length = int.from_bytes(part[:4], "little")
        divergence.settlement.take(memoryview(part)[:length])
    assert list(divergence.settlement.entries) == [(EntryKind.QUARANTINE, body)]

    divergence.settlement.proposed(3)
    divergence.settlement.settled(memoryview(pack_settled(3)))
    divergence.output_checks.applied(3, run(77))
    for peer in (2, 3):
        divergence.output_checks.received(Digests(peer, 1, 1, 3, run(77)))
    assert divergence.output_checks.poll() is None


def test_of_three_replicas_whose_sessions_differ_one_stops() -> None:
    divergence, said, asked = differing(Source.NO_ACTOR)

    assert [told.target for told in said if isinstance(told, Diverged)] == [3]
    assert not asked and not divergence.suspect and not divergence.settlement.entries


def test_a_leader_continues_if_a_silent_replica_confirms_its_digest_in_time() -> None:
    raft = leading(2)
    divergence = agreeing(raft, [])
    for _ in range(SILENT_TIMEOUTS * raft.config.election_ticks):
        raft.tick()
        raft.step(HeartbeatReply(2, 1, 1))
    parted(divergence, r2=20)
    divergence.compare(1)
    assert divergence.divergent is not None

    divergence.output_checks.received(Digests(3, 1, 1, 1, run(10)))
    divergence.compare(2 + HAND_OVER_NS)

    assert not divergence.suspect
    divergence.stepped_down()


def test_states_are_compared_again_before_a_failed_snapshot_is_repeated() -> None:
    """The CHECK entry of the failed snapshot does not cover later entries."""
    raft = leading(2, 3)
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
    )

    def propose() -> int:
        index = raft.propose(EntryKind.CHECK, b"", 0)
        assert index is not None
        return index

    assert not divergence.checked(propose, fed=1) and state_checks.proposed == 2
    assert divergence.checked(propose, fed=2) and state_checks.proposed == 2
    snapshots.begun(TakeSnapshot(2, 1, BY_SCHEDULE), now_ns=0)
    snapshots.ended(SnapshotState(2, 0, 0, "the disk is full", NOT_TAKEN))

    assert not divergence.checked(propose, fed=2) and state_checks.proposed == 3
    assert divergence.checked(propose, fed=3) and state_checks.proposed == 3


def checks(index: int, own: int, **told: int) -> StateChecks:
    """The state checks of replica 1, leader of three, with the digests of its own and its peers'
    states at this index."""
    found = StateChecks(leading(2, 3))
    for at in range(index):
        assert found.raft.start_term(at) if not at else found.raft.propose(0, b"", at)
    found.digested(index, own)
    for peer, digest in told.items():
        found.received(StateDigest(int(peer[1:]), 1, 1, index, digest))
    return found


def test_a_replica_whose_state_differs_from_the_majority_is_wrong() -> None:
    assert checks(3, 10, r2=10, r3=10).poll() is None
    assert checks(3, 10, r2=11).poll() is None, "the third has not said anything"
    for found, odd, expected in (
        (checks(3, 10, r2=11, r3=10), {2}, 10),
        (checks(3, 99, r2=10, r3=10), {1}, 10),
        (checks(3, 1, r2=2, r3=3), {1, 2, 3}, None),
    ):
        verdict = found.poll()
        assert verdict is not None and verdict.of_state
        assert (verdict.index, verdict.divergent, verdict.expected) == (3, odd, expected)
        told = notice_for(leading(), verdict, min(odd))
        assert "at entry 3" in divergence_message(told) and "state" in divergence_message(told)


def test_a_replica_without_a_digest_of_one_state_is_compared_at_the_next() -> None:
    """Its snapshot child may have failed to start, or it restored a snapshot of that entry."""
    found = checks(4, 10, r2=11, r3=10)
    found.digested(3, 20)
    found.received(StateDigest(2, 1, 1, 3, 21))

    verdict = found.poll()

    assert verdict is not None and (verdict.index, verdict.divergent) == (4, {2})


def test_the_number_of_kept_state_digests_is_limited() -> None:
    found = checks(1, 10)
    for index in range(1, 3 * CHECKS_KEPT):
        found.received(StateDigest(2, 1, 1, index, 5))
        found.digested(index, 5)
    assert set(found.peers) == {1} and len(found.own) == CHECKS_KEPT


def keys_in(directory: Path, index: int) -> list[bytes]:
    """The keys of the commands in this entry, in the order of the log."""
    history = open_history(directory)
    [(_, body)] = history.entries(index, index)
    return [
        bytes(slot[COMMAND.size :][: COMMAND.unpack_from(slot)[6]])
        for _, _, slot in slots_of(memoryview(body))
    ]


async def step(client: Client) -> list[Seen]:
    """Send all commands at once, so that they become one entry."""
    return await asyncio.gather(*(client.ask(key, Step()) for key in "abcdefg"))


def quarantine_of(running: Cluster, key: str) -> str:
    """Why this actor is quarantined, when it is."""

    async def step(client: Client) -> str:
        try:
            await client.ask(key, Step())
        except Quarantined as error:
            return str(error)
        return ""

    return wait_until(lambda: ask(running, step), f"{key} is quarantined: {running.output()}")


async def others(client: Client) -> list[Seen]:
    return await asyncio.gather(*(client.ask(key, Step()) for key in "abcefg"))


def stray(running: Cluster, texts: dict[int, str]) -> None:
    """Make these replicas give other outputs in the middle of an entry, and check that all go on
    without the actor."""
    assert ask(running, step) == [Seen(value=1)] * 7
    running.agree()
    for id, text in texts.items():
        written = running.path(id) / "stray.new"
        written.write_text(text)
        written.rename(running.path(id) / "stray")
    assert [seen.value for seen in ask(running, step)][:3] == [2] * 3

    found = re.search(
        r"Walker\.step at index (\d+), ordinal (\d+): Step had", quarantine_of(running, "d")
    )
    assert found is not None
    index, ordinal = map(int, found.groups())
    assert keys_in(running.path(1), index)[ordinal] == b"d" and 0 < ordinal
    assert ask(running, others) == [Seen(value=3)] * 6
    assert all(running.alive(id) for id in running.replicas)
    running.agree()


@pytest.mark.parametrize("who", ["follower", "leader"])
def test_a_wrong_output_of_one_replica_costs_its_actor_alone(tmp_path: Path, who: str) -> None:
    """The handler of one replica gives the wrong output: once a follower, once the leader."""
    with cluster(tmp_path, "straying:app") as running:
        leader = running.leader()
        follower = next(id for id in running.replicas if id != leader)
        stray(running, {leader if who == "leader" else follower: "d"})


def test_where_no_two_replicas_agree_the_leaders_state_counts(tmp_path: Path) -> None:
    with cluster(tmp_path, "straying:app") as running:
        stray(running, {id: "d" * id for id in running.replicas})


@pytest.mark.campaign
@pytest.mark.parametrize("who", ["follower", "leader"])
def test_a_wrong_state_without_a_wrong_output_is_found_at_the_next_snapshot(
    tmp_path: Path, who: str
) -> None:
    """The leader's snapshot causes the comparison. One replica has restored its own snapshot, which
    must not count as a difference."""
    with cluster(tmp_path, "straying:app") as running:

        async def step(client: Client) -> Seen:
            return await client.ask("a", Step())

        ask(running, step)
        leader = running.leader()
        follower, restored = (id for id in running.replicas if id != leader)
        running.control(restored, CONTROL_SNAPSHOT)
        wait_until(lambda: running.counters(restored)["snapshot_index"], "a snapshot counts")
        running.kill(restored)
        running.start(restored)
        running.wait_ready(restored)
        running.control(leader, CONTROL_SNAPSHOT)
        wait_until(lambda: running.counters(leader)["snapshot_index"], "a snapshot of all alike")

        odd = leader if who == "leader" else follower
        (running.path(odd) / "drift").touch()
        ask(running, step)
        running.agree()  # Their outputs are equal.
        running.control(leader, CONTROL_SNAPSHOT)

        assert "its state differed between the replicas" in quarantine_of(running, "a")
        assert all(running.alive(id) for id in running.replicas)

        async def other(client: Client) -> Seen:
            return await client.ask("b", Step())

        assert ask(running, other) == Seen(value=1)


@pytest.mark.campaign
def test_a_wrong_output_is_found_even_if_that_replica_leads_afterwards(tmp_path: Path) -> None:
    """The old leader's logic is stopped, so it has not compared the entry when it transfers its
    leadership to the replica that is wrong."""
    with cluster(tmp_path, "straying:app") as running:
        leader = running.leader()
        wrong, third = sorted(set(running.replicas) - {leader})

        async def step(client: Client) -> Seen:
            return await client.ask("d", Step())

        assert ask(running, step) == Seen(value=1)
        running.agree()
        (running.path(wrong) / "stray").write_text("d")
        logic = running.replicas[leader].pid("logic")

        async def send(client: Client) -> None:
            before = running.counters(leader)["applied_index"]
            os.kill(logic, signal.SIGSTOP)
            try:
                asked = asyncio.create_task(step(client))
                while running.counters(wrong)["applied_index"] <= before:
                    await asyncio.sleep(0)
                running.control(leader, CONTROL_TRANSFER, to=wrong)
                while running.leader({wrong, third}) != wrong:
                    await asyncio.sleep(0)
            finally:
                os.kill(logic, signal.SIGCONT)
            await asked

        ask(running, send)

        assert "Step had different results" in quarantine_of(running, "d")
        assert all(running.alive(id) for id in running.replicas)
