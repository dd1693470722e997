"""Bootstrapping a cluster needs the consent of all initial members, so that an emptied disk cannot
bootstrap it a second time.

An initial member with an empty disk cannot tell whether the cluster is new or its disk was lost;
only all initial members together can.
"""

import pytest
from simulated_raft.cluster import SimulatedCluster
from simulated_raft.samples import (
    ELECTION_TICKS,
    append,
    entry,
    initial_member,
    raft_with,
    start_pre_vote,
    take,
)

from leftfold.raft import (
    AppendEntriesReply,
    Config,
    Damage,
    HardState,
    Heartbeat,
    Log,
    Raft,
    RequestVote,
    RequestVoteReply,
    Role,
    TimeoutNow,
)


def grant_pre_vote(raft: Raft, *voters: int) -> None:
    """Let these replicas grant the pre-vote."""
    for voter in voters:
        raft.step(RequestVoteReply(voter, 1, raft.term + 1, True, pre_vote=True))


def test_a_new_cluster_needs_the_consent_of_all_and_then_the_votes_of_a_majority() -> None:
    raft = initial_member()
    start_pre_vote(raft)
    grant_pre_vote(raft, 2)
    assert (raft.role, raft.term) == (Role.PRE_CANDIDATE, 0)

    grant_pre_vote(raft, 3)
    assert (raft.role, raft.term) == (Role.CANDIDATE, 1)
    ready = raft.ready()
    assert ready.persist is not None and raft.is_damaged
    raft.persisted(ready.persist.sequence)
    assert raft.ready().repaired, "its vote is durable: it has bootstrapped the cluster"

    raft.step(RequestVoteReply(2, 1, 1, True))
    assert raft.role is Role.LEADER


def test_a_member_that_may_not_found_the_cluster_lets_no_other_found_it() -> None:
    raft = Raft(
        Config(id=1, voters=[1, 2, 3], may_found=False), HardState(), Log(), damage=Damage(1)
    )
    for _ in range(10 * ELECTION_TICKS):
        raft.tick()
    assert raft.role is Role.FOLLOWER and raft.is_founding and not take(raft)

    raft.step(RequestVote(3, 1, 1, 0, 0, pre_vote=True))
    raft.step(RequestVote(3, 1, 1, 0, 0))
    assert [reply.granted for reply in take(raft)] == [False, False]


def test_a_replica_with_an_empty_log_needs_the_consent_of_all_too() -> None:
    """It voted when the cluster was bootstrapped, and has been stopped since. One replica whose
    disk was emptied must not be enough to elect it."""
    raft = raft_with([], term=1)
    start_pre_vote(raft)
    grant_pre_vote(raft, 2)
    assert raft.role is Role.PRE_CANDIDATE


def test_an_initial_member_votes_only_for_candidates_with_an_empty_log() -> None:
    raft = initial_member()
    raft.step(RequestVote(2, 1, 8, 5, 7, pre_vote=True))
    raft.step(RequestVote(2, 1, 8, 5, 7))
    assert take(raft) == [
        RequestVoteReply(1, 2, 0, False, pre_vote=True),
        RequestVoteReply(1, 2, 8, False),
    ]

    raft.step(RequestVote(3, 1, 9, 0, 0, pre_vote=True))
    raft.step(RequestVote(3, 1, 9, 0, 0))
    assert take(raft) == [
        RequestVoteReply(1, 3, 9, True, pre_vote=True),
        RequestVoteReply(1, 3, 9, True),
    ]
    assert not raft.is_damaged


def test_an_initial_member_that_crashed_after_voting_restarts_as_a_normal_member() -> None:
    """The crash came before the marker of the empty disk was removed."""
    assert initial_member(HardState(1, 0, 0)).is_damaged
    raft = initial_member(HardState(1, 2, 0))
    assert raft.ready().repaired and not raft.is_damaged


def test_an_emptied_member_with_all_entries_asks_its_leader_where_the_log_ends() -> None:
    """This happens after another restart in an idle cluster, where the leader has nothing left to
    send."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.propose(1, b"x")
    cluster.settle()
    cluster.crash(2)
    cluster.wipe(2)
    cluster.replicas[2].disk.entries = list(cluster.replicas[1].disk.entries)
    cluster.replicas[2].disk.hard_state = HardState(1, 0, 0)
    cluster.restart(2)
    assert cluster.raft(2).is_damaged

    for _ in range(3):
        cluster.tick(1)
        cluster.settle()

    assert not cluster.raft(2).is_damaged


def vote_and_sleep(cluster: SimulatedCluster, voter: int) -> None:
    """Replica 1 campaigns; this replica votes for it, and receives nothing more."""
    while cluster.raft(voter).voted_for != 1:
        if not cluster.wire:
            cluster.tick(1)
            cluster.sync(1)
        for message in cluster.wire[:]:
            cluster.wire.remove(message)
            cluster.deliver(message)
    cluster.sync(voter)


def test_a_new_cluster_outlasts_a_first_leader_that_loses_its_first_entry() -> None:
    """The entry reaches only replica 3, which has not voted, and so could not campaign with it."""
    cluster = SimulatedCluster(3)
    while cluster.raft(1).role is not Role.CANDIDATE:
        cluster.tick(1)
        cluster.settle(hung=1)
    cluster.sync(1)
    while cluster.leader != 1:
        message = cluster.wire.pop(0)
        if message.target != 3:
            cluster.deliver(message)
            cluster.sync(2)
    cluster.settle(frozenset({1, 3}), hung=1)
    assert cluster.raft(3).leader_id == 1

    cluster.crash(1)
    cluster.restart(1)
    assert cluster.raft(1).log.last == cluster.raft(2).log.last == 0
    cluster.run_for(cluster.replicas, 20 * ELECTION_TICKS)

    assert all(replica.applied for replica in cluster.replicas.values())


def test_an_initial_member_without_a_durable_vote_waits_for_the_first_commit() -> None:
    raft = initial_member()
    raft.step(RequestVote(2, 1, 1, 0, 0, pre_vote=True))
    raft.step(RequestVote(2, 1, 1, 0, 0))
    raft.step(append(1, 0, 0, entry(1, 1)))
    assert (raft.voted_for, raft.log.last) == (2, 0)

    raft.step(append(1, 0, 0, entry(1, 1), commit=1))
    assert raft.log.last == 1


@pytest.mark.parametrize("lag", ["partial log", "empty log"])
def test_an_entry_that_is_left_on_one_disk_only_is_not_lost(lag: str) -> None:
    """Committed on 1 and 2; 1 is emptied and starts as an initial member, 2 is down, 3 lacks the
    entry."""
    cluster = SimulatedCluster(3)
    if lag == "partial log":
        cluster.elect(1)
    else:
        vote_and_sleep(cluster, 3)
    cluster.crash(3)
    cluster.elect(1, frozenset({1, 2}))
    index = cluster.acknowledge(1, 2)
    assert cluster.replicas[3].disk.last == (0 if lag == "empty log" else 1)

    cluster.crash(1)
    cluster.crash(2)
    cluster.wipe(1)
    cluster.restart(1)
    cluster.restart(3)
    for _ in range(20 * ELECTION_TICKS):
        cluster.tick(1)
        cluster.tick(3)
        cluster.settle()
    assert cluster.leader is None, "neither can tell what 2 has"

    cluster.restart(2)
    for _ in range(20 * ELECTION_TICKS):
        for id in cluster.replicas:
            cluster.tick(id)
        cluster.settle()
    assert cluster.leader == 2
    assert len({tuple(replica.applied) for replica in cluster.replicas.values()}) == 1
    assert cluster.committed[index].body == b"told to a client"
    assert not cluster.raft(1).is_damaged


def test_an_emptied_replica_does_not_accept_a_leadership_transfer() -> None:
    """Its leader still counts what the replica acknowledged, and does not know yet that its disk
    was emptied."""
    raft = initial_member()
    raft.step(Heartbeat(2, 1, 1, 0))
    take(raft)
    raft.step(TimeoutNow(2, 1, 1))
    assert (raft.role, take(raft)) == (Role.FOLLOWER, [])


def test_consent_from_before_a_disk_was_emptied_cannot_bootstrap_a_second_cluster() -> None:
    """1 and 3 both have the consent to bootstrap the cluster, and the disk of 3 hangs. 1 bootstraps
    it with 2, whose disk is then emptied."""
    cluster = SimulatedCluster(3)
    for id in (1, 3):
        while cluster.raft(id).role is not Role.PRE_CANDIDATE:
            cluster.tick(id)
    for _ in range(2):
        wire, cluster.wire = cluster.wire, []
        for message in wire:
            cluster.deliver(message)
    assert cluster.raft(1).role is cluster.raft(3).role is Role.CANDIDATE
    cluster.settle(frozenset({1, 2}))
    cluster.acknowledge(1, 2)

    cluster.crash(1)
    cluster.empty(2)
    cluster.settle(frozenset({2, 3}))
    assert cluster.leader is None


def test_delayed_consent_does_not_bootstrap_a_cluster() -> None:
    """Since the consent was given, its sender may have received entries, and other disks may have
    been emptied."""
    raft = initial_member()
    start_pre_vote(raft)
    late = RequestVoteReply(2, 1, 1, True, pre_vote=True)
    for _ in range(2 * ELECTION_TICKS):
        raft.tick()
    (request, _) = [message for message in take(raft) if isinstance(message, RequestVote)][-2:]
    assert request.term > 1
    raft.step(late)
    raft.step(RequestVoteReply(3, 1, request.term, True, pre_vote=True))
    assert raft.role is Role.PRE_CANDIDATE

    raft.step(RequestVoteReply(2, 1, request.term, True, pre_vote=True))
    assert (raft.role, raft.term) == (Role.CANDIDATE, request.term)


def test_a_deposed_leader_cannot_repair_an_emptied_replica() -> None:
    """1 is stopped while 2 and 3 continue without it. Then one of these is down, and the disk of
    the other was emptied."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.elect(2, frozenset({2, 3}))
    index = cluster.acknowledge(2, 3)
    cluster.crash(2)
    cluster.empty(3)

    assert cluster.raft(1).role is Role.LEADER
    cluster.propose(1, b"nobody knows")
    assert cluster.read(1)
    for _ in range(ELECTION_TICKS - 1):
        cluster.tick(1)
        cluster.settle()
    assert cluster.raft(3).log.last == cluster.raft(1).log.last
    assert cluster.raft(3).is_damaged and not cluster.reads_answered

    cluster.restart(2)
    for _ in range(20 * ELECTION_TICKS):
        for id in cluster.replicas:
            cluster.tick(id)
        cluster.settle()
    assert not cluster.raft(3).is_damaged
    assert all(cluster.committed[index] in replica.applied for replica in cluster.replicas.values())


def test_an_initial_member_acknowledges_only_entries_that_its_leader_has_compared() -> None:
    """Its vote becomes durable after entries of an earlier term, which the next leader may lack."""
    raft = initial_member()
    start_pre_vote(raft)
    raft.step(RequestVote(2, 1, 1, 0, 0, pre_vote=True))
    raft.step(RequestVote(2, 1, 1, 0, 0))
    raft.step(append(1, 0, 0, entry(1, 1), entry(2, 1), commit=1))
    assert raft.log.last == 2
    persist = raft.ready().persist
    assert persist is not None
    raft.step(Heartbeat(2, 1, 2, 0))
    raft.persisted(persist.sequence)
    assert not raft.is_damaged
    assert not [
        message
        for message in take(raft)
        if isinstance(message, AppendEntriesReply) and message.success
    ]
