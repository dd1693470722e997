"""A replica whose log was damaged does not vote until its leader has sent it the lost entries
again.

It once acknowledged entries that it cannot read any more. Its vote could elect a leader that lacks
them.
"""

from typing import Any

import pytest
from attrs import evolve
from simulated_raft.cluster import SimulatedCluster
from simulated_raft.samples import ELECTION_TICKS, append, entry, lead, raft_with, take

from leftfold.raft import (
    OWN_DISK_TIMEOUTS,
    AppendEntriesReply,
    Change,
    Config,
    Damage,
    HardState,
    Heartbeat,
    HeartbeatReply,
    Log,
    Message,
    Raft,
    Refused,
    RequestVote,
    RequestVoteReply,
    Role,
    StateLost,
    TimeoutNow,
)

DAMAGE = Damage(first=3, last=6, last_term=1)


def damaged(*, term: int = 1, damage: Damage = DAMAGE, **more: Any) -> Raft:
    """Replica 1 of 3, which had entries 1 … 6, all committed, and can read two of them."""
    return raft_with([1, 1], term=term, commit=6, damage=damage, **more)


def test_entries_before_the_damage_are_kept_and_applied() -> None:
    raft = Raft(
        Config(id=1, voters=[1, 2, 3]),
        HardState(1, 0, 6),
        Log(1, 2, 1, [(1, 1)]),
        damage=DAMAGE,
    )

    assert raft.is_damaged and raft.commit == 2
    assert raft.ready().apply == (1, 2)


def test_a_damaged_replica_does_not_vote() -> None:
    raft = damaged()

    raft.step(RequestVote(2, 1, 5, 99, 4, pre_vote=True))
    raft.step(RequestVote(2, 1, 5, 99, 4))

    assert take(raft) == [
        RequestVote(1, 2, 2, 0, 0, pre_vote=True),  # It has no log to offer (doubt.py).
        RequestVoteReply(1, 2, 1, False, pre_vote=True),
        RequestVoteReply(1, 2, 5, False),
    ]
    assert raft.voted_for == 0


def test_a_damaged_replica_does_not_campaign() -> None:
    raft = damaged()
    for _ in range(10 * ELECTION_TICKS):
        raft.tick()
    assert raft.role is Role.FOLLOWER and take(raft) == []

    raft.step(Heartbeat(2, 1, 1, 0))
    raft.step(TimeoutNow(2, 1, 1))

    assert raft.role is Role.FOLLOWER


def test_a_damaged_replica_reports_repairing_until_its_lost_entries_are_durable() -> None:
    raft = damaged()

    raft.step(append(1, 6, 1, commit=6))
    refused = take(raft)
    raft.step(append(1, 2, 1, entry(3, 1), entry(4, 1), entry(5, 1), commit=6))
    partial = take(raft)
    raft.step(append(1, 5, 1, entry(6, 1), commit=6))
    ready = raft.ready()
    assert not ready.repaired and ready.persist is not None, "it is not durable yet"
    raft.persisted(ready.persist.sequence)
    complete = raft.ready()

    assert refused == [AppendEntriesReply(1, 2, 1, False, 6, 2, 1, repairing=True)]
    assert partial == [AppendEntriesReply(1, 2, 1, True, 5, repairing=True)]
    assert complete.repaired and not raft.is_damaged
    assert complete.send_after_persist[-1] == AppendEntriesReply(1, 2, 1, True, 6)
    assert not raft.ready().repaired, "reported only once"


def test_a_damaged_replica_with_a_later_leader_needs_the_first_entry_of_its_term() -> None:
    """The entries that the replica once acknowledged are in that leader's log, before the first
    entry of its term. That entry may have a lower index than the damaged log's last one."""
    raft = damaged(damage=Damage(3, 60, 1))

    raft.step(append(2, 2, 1, entry(3, 1), entry(4, 1), commit=4))
    take(raft)
    before = raft.is_damaged
    raft.step(append(2, 4, 1, entry(5, 2), commit=4))
    take(raft)

    assert before and not raft.is_damaged


def test_an_entry_of_an_earlier_leader_does_not_repair_the_replica() -> None:
    """The term has risen, and no leader of the new term has sent its log yet."""
    raft = damaged(term=2, damage=Damage(3, 3, 1))
    raft.step(append(2, 2, 1, entry(3, 2)))
    ready = raft.ready()
    assert ready.persist is not None
    raft.step(RequestVote(3, 1, 3, 99, 2, transfer=True))

    raft.persisted(ready.persist.sequence)

    assert raft.is_damaged


def test_a_repaired_replica_votes_and_campaigns_again() -> None:
    raft = damaged()
    raft.step(append(1, 2, 1, *[entry(n, 1) for n in range(3, 7)]))
    take(raft)
    for _ in range(3 * ELECTION_TICKS):
        raft.tick()

    assert raft.role is Role.PRE_CANDIDATE
    raft.step(RequestVote(3, 1, 7, 6, 1))
    assert raft.voted_for == 3


def test_the_leader_sends_lost_entries_again_and_counts_them_only_when_acknowledged() -> None:
    """This is the only case in which `match` decreases within a term."""
    raft = raft_with([], size=3)
    lead(raft, 2, 3)
    take(raft)
    for _ in range(3):
        raft.propose(0, b"x", 9)
    take(raft)
    raft.step(AppendEntriesReply(2, 1, 1, True, 4))
    assert raft.commit == 4
    raft.propose(0, b"y", 9)
    take(raft)

    raft.step(AppendEntriesReply(2, 1, 1, False, 4, 1, 1, repairing=True))
    [resent] = [m for m in take(raft) if m.target == 2]
    assert resent.prev_index == 1  # pyright: ignore[reportAttributeAccessIssue]
    raft.step(AppendEntriesReply(2, 1, 1, True, 5, repairing=True))
    assert raft.commit == 4, "not counted"
    assert not raft.transfer(2)
    raft.step(AppendEntriesReply(2, 1, 1, True, 5))

    assert raft.commit == 5
    assert raft.transfer(2)


def test_leadership_is_not_transferred_to_a_replica_under_repair() -> None:
    """Such a replica would refuse, and no other would take over."""
    raft = raft_with([], size=3)
    lead(raft, 2, 3)
    take(raft)
    raft.propose(0, b"x", 9)
    hung = raft.ready()  # This write never completes.
    assert hung.persist is not None
    for peer in (2, 3):
        raft.step(AppendEntriesReply(peer, 1, 1, True, 2))
    assert raft.commit == 2 and raft.best_transfer_target() == 2, "a tie goes to the first peer"

    raft.step(AppendEntriesReply(2, 1, 1, True, 2, repairing=True))
    sent: list[Message] = []
    for _ in range(OWN_DISK_TIMEOUTS * ELECTION_TICKS + 1):
        raft.tick()
        for peer in (2, 3):
            raft.step(HeartbeatReply(peer, 1, 1))
        sent += raft.ready().send_now

    assert raft.best_transfer_target() == 3 and raft.best_transfer_target(frozenset({3})) == 0
    assert [message for message in sent if isinstance(message, TimeoutNow)] == [TimeoutNow(1, 3, 1)]


def test_leadership_is_transferred_to_a_connected_voter_rather_than_one_with_more_entries() -> None:
    raft = raft_with([], size=3)
    lead(raft, 2, 3)
    take(raft)
    raft.step(AppendEntriesReply(2, 1, 1, True, 1))
    assert raft.best_transfer_target() == 2
    for _ in range(ELECTION_TICKS):
        raft.tick()
        raft.step(HeartbeatReply(3, 1, 1))
    assert raft.best_transfer_target() == 3


def test_a_heartbeat_reveals_that_acknowledged_entries_were_lost() -> None:
    raft = raft_with([1, 1], term=1)
    raft.step(Heartbeat(2, 1, 1, 3))

    assert take(raft)[-1] == AppendEntriesReply(1, 2, 1, False, 3, 2, 1, repairing=True)
    assert raft.is_damaged and raft.commit == 0

    raft.step(append(1, 2, 1, entry(3, 1), commit=3))
    assert take(raft)[-1] == AppendEntriesReply(1, 2, 1, True, 3)
    assert not raft.is_damaged and raft.commit == 3


def test_the_leader_hears_of_such_a_loss_only_when_it_is_on_record() -> None:
    """It will not remind the replica again."""
    raft = raft_with([1, 1], term=1)
    raft.step(Heartbeat(2, 1, 1, 3))
    raft.step(append(1, 3, 1))

    ready = raft.ready()
    assert ready.persist is not None and ready.persist.damage == Damage(3, 3, 1)
    assert ready.send_now + ready.send_after_persist == (HeartbeatReply(1, 2, 1),)
    raft.persisted(ready.persist.sequence)
    assert take(raft) == [AppendEntriesReply(1, 2, 1, False, 3, 2, 1, repairing=True)] * 2


def test_after_a_restart_a_heartbeat_commits_old_entries_only_once_they_are_compared() -> None:
    """A dropped batch may have overwritten them. If it has not, the replica loses no vote."""
    raft = raft_with([1, 1, 1], term=2, commit=1)
    raft.step(Heartbeat(2, 1, 2, 2))

    assert AppendEntriesReply(1, 2, 2, False, 4, 3, 1, repairing=True) in take(raft)
    assert raft.commit == 1 and not raft.is_damaged

    raft.step(append(2, 2, 1))
    raft.step(Heartbeat(2, 1, 2, 2))
    assert raft.commit == 2
    raft.step(Heartbeat(2, 1, 2, 3))
    assert raft.commit == 2


@pytest.mark.parametrize("campaigns", [False, True])
def test_a_comparison_does_not_outlast_its_term(campaigns: bool) -> None:
    raft = raft_with([1, 1, 1], term=2, commit=1)
    raft.step(append(2, 3, 1))
    if campaigns:
        raft.step(TimeoutNow(2, 1, 2))
    raft.step(Heartbeat(3, 1, 3, 2))
    assert raft.commit == 1


def test_a_leader_resends_lost_entries_that_no_heartbeat_commits() -> None:
    """It cannot commit before this follower has the first entry of its term."""
    raft = raft_with([1, 1, 1])
    lead(raft, 2)
    take(raft)
    raft.step(AppendEntriesReply(2, 1, 2, True, 3))
    take(raft)

    for refused in (4, 3):
        raft.step(AppendEntriesReply(2, 1, 2, False, refused, 1, 1))
        ready = raft.ready()
    assert [fetch.first for fetch in ready.fetch] == [2]


@pytest.mark.parametrize("match", [0, 1])
def test_the_answer_to_a_message_of_an_earlier_term_says_nothing_about_the_log(match: int) -> None:
    """The same replica led then, and its message was delayed. The peer has lost its disk."""
    raft = raft_with([], term=1)
    lead(raft, 2)
    take(raft)
    if match:
        raft.step(AppendEntriesReply(2, 1, 2, True, match, repairing=True))
    before = evolve(raft.progress[2], active=True, spoken=True)

    raft.step(AppendEntriesReply(2, 1, 2, False, 0))

    assert raft.progress[2] == before
    raft.persisted(1)
    assert raft.commit == 0


def test_the_end_of_one_repair_does_not_erase_the_record_of_the_next() -> None:
    raft = raft_with([1, 1], term=1, damage=Damage(3, 2, 1))
    raft.step(append(1, 2, 1))
    raft.step(Heartbeat(2, 1, 1, 3))

    ready = raft.ready()
    assert ready.persist is not None and ready.persist.damage == Damage(3, 3, 1)
    assert not ready.repaired


def test_a_heartbeat_does_not_commit_the_rest_of_a_damaged_log() -> None:
    """The leader still counts entries that were acknowledged before the damage; the remaining ones
    may have been replaced since."""
    raft = Raft(
        Config(id=1, voters=[1, 2, 3]),
        HardState(3, 0, 1),
        Log(1, 4, 1, [(1, 1)]),
        damage=Damage(first=5, last=7, last_term=3),
    )
    raft.ready()

    for commit in (7, 3):
        raft.step(Heartbeat(2, 1, 3, commit))
        assert take(raft) == [
            AppendEntriesReply(1, 2, 3, False, 5, 4, 1, repairing=True),
            HeartbeatReply(1, 2, 3, 0),
        ]
    assert raft.commit == 1

    raft.step(append(3, 1, 1, entry(2, 2), entry(3, 2), commit=3))
    take(raft)
    assert raft.commit == 3


def test_the_leader_replaces_entries_that_reappeared_in_a_damaged_log() -> None:
    """The record that once replaced the end of the log is lost, so the old end is there again."""
    leader = raft_with([])
    leader.step(append(2, 0, 0, entry(1, 1), *[entry(n, 2) for n in range(2, 7)]))
    take(leader)
    follower = Raft(
        Config(id=2, voters=[1, 2, 3]),
        HardState(3, 0, 1),
        Log(1, 4, 1, [(1, 1)]),
        damage=Damage(first=5, last=7, last_term=3),
    )
    lead(leader, 2, 3)
    take(leader)
    term = leader.term
    leader.step(AppendEntriesReply(2, 1, term, True, 7))  # Before it was damaged.
    leader.step(AppendEntriesReply(3, 1, term, True, 7))
    take(leader)

    for _ in range(20):
        leader.tick()
        for message in take(leader):
            if message.target == 2:
                follower.step(message)
        for message in take(follower):
            leader.step(message)

    assert not follower.is_damaged
    assert follower.log.boundaries == leader.log.boundaries
    assert (leader.progress[2].match, leader.progress[2].repairing) == (7, False)


def test_voters_are_not_removed_while_the_rest_is_being_repaired() -> None:
    raft = raft_with([], size=3)
    lead(raft, 2, 3)
    take(raft)
    for peer in (2, 3):
        raft.step(AppendEntriesReply(peer, 1, 1, True, 1))
        raft.step(HeartbeatReply(peer, 1, 1))
    raft.step(AppendEntriesReply(2, 1, 1, False, 1, 0, 0, repairing=True))

    refused = raft.change(Change(remove=[3]))

    assert isinstance(refused, Refused) and "cannot reach a majority" in refused.sentence


def test_a_damaged_log_that_names_no_other_voter_never_leads() -> None:
    raft = Raft(
        Config(id=1, voters=[1]), HardState(1, 1, 0), Log(1, 2, 1, [(1, 1)]), damage=Damage(3, 3, 1)
    )

    for _ in range(10 * raft.config.election_ticks):
        raft.tick()
        take(raft)

    assert (raft.role, raft.term, raft.is_damaged) == (Role.FOLLOWER, 1, True)


def test_a_sole_voter_that_may_have_lost_its_disk_cannot_start() -> None:
    with pytest.raises(StateLost, match="there is no other voter"):
        Raft(Config(id=1, voters=[1]), HardState(0, 0, 0), Log(1, 0, 0, []), damage=Damage(1))


def test_a_term_known_only_from_the_damaged_tail_is_not_reused() -> None:
    raft = damaged(damage=Damage(3, 6, 4))

    assert (raft.term, raft.voted_for) == (4, 0)


def test_two_intact_replicas_continue_and_repair_the_third() -> None:
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    for n in range(6):
        cluster.propose(1, b"%d" % n)
        cluster.settle()
    cluster.crash(2)
    cluster.damage_entry(2, 3)
    cluster.restart(2)

    cluster.tick(1)
    cluster.settle()

    assert cluster.counts["repaired logs"] == 1
    assert cluster.replicas[2].disk.last == 7
    cluster.crash(1)
    for _ in range(10 * ELECTION_TICKS):
        for id in (2, 3):
            cluster.tick(id)
        cluster.settle()
    assert cluster.leader in (2, 3), "the election needs both of them"


def test_an_entry_is_not_lost_though_only_a_damaged_and_a_stopped_replica_had_it() -> None:
    """Committed on 1 and 2; 1 is damaged, 2 is down, 3 lacks the entry: no replica is elected until
    2 is back."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.crash(3)
    cluster.propose(1, b"kept")
    cluster.settle(frozenset({1, 2}))
    assert cluster.raft(1).commit == 2
    cluster.crash(2)
    cluster.crash(1)
    cluster.damage_entry(1, 2)
    cluster.restart(1)
    cluster.restart(3)

    for _ in range(10 * ELECTION_TICKS):
        for id in (1, 3):
            cluster.tick(id)
        cluster.settle()
    assert cluster.leader is None
    cluster.restart(2)
    cluster.elect(2)
    for _ in range(3):
        cluster.tick(2)
        cluster.settle()

    assert cluster.counts["repaired logs"] == 1
    assert [entry.body for entry in cluster.replicas[3].applied] == [b"", b"kept", b""]


def test_replaced_entries_that_reappear_after_damage_are_not_committed() -> None:
    """1 led alone for a while; the record that replaced its entries of that time is the damaged
    one."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    for _ in range(3):
        cluster.propose(1, b"replaced")
        cluster.settle(frozenset({1}))
    cluster.elect(2, frozenset({2, 3}))
    for n in range(3):
        cluster.propose(2, b"%d" % n)
        cluster.settle()
    cluster.tick(2)
    cluster.settle()
    assert cluster.raft(2).progress[1].match == 5
    cluster.crash(1)
    cluster.damage_entry(1, cluster.replicas[1].disk.replaced_from)
    cluster.restart(1)
    assert cluster.raft(1).log.last == 4, "the replaced entries have reappeared"

    for _ in range(3):
        cluster.tick(2)
        cluster.settle()

    assert cluster.counts["repaired logs"] == 1
    assert cluster.replicas[1].applied == cluster.replicas[2].applied
