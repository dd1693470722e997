"""A replica that has dropped its last batch elects nobody who lacks it, until all voters have shown
their logs. The simulated cluster checks that every new leader has all committed entries."""

import random

import pytest
from attrs import evolve
from simulated_raft.cluster import SimulatedCluster

from leftfold.raft import RequestVote
from leftfold.raft.doubt import Doubt, LogEnd

TICKS = 150
"""Enough for several elections."""


def started(size, seed=0):
    cluster = SimulatedCluster(size, seed)
    cluster.elect(1)
    cluster.run_for(cluster.voters, 5)
    return cluster


@pytest.mark.campaign
@pytest.mark.parametrize("seed", range(30))
def test_one_intact_copy_is_enough_in_whatever_order_the_members_return(seed):
    rng = random.Random(seed)
    size = rng.choice((3, 4, 5))
    cluster = started(size, seed)
    holders = [1, *rng.sample(range(2, size + 1), size // 2)]
    index = cluster.acknowledge(*holders)
    for id in cluster.voters:
        cluster.crash(id)
    for id in rng.sample(holders, len(holders) - 1):
        cluster.replicas[id].disk.drop_last_batch(index, has_header=rng.random() < 0.5)

    running = []
    for id in rng.sample(sorted(cluster.voters), size):
        cluster.restart(id)
        running.append(id)
        cluster.run_for(running, TICKS)
    for replica in cluster.replicas.values():
        assert replica.applied[index - 1].body == b"told to a client"
        assert replica.disk.doubt is None


def test_a_member_under_repair_does_not_hold_up_the_decision():
    cluster = started(3)
    cluster.propose(1, b"torn")
    cluster.wire.clear()
    cluster.crash(1, torn=0)
    cluster.crash(3)
    cluster.damage_entry(3, cluster.replicas[3].disk.last)
    cluster.restart(1)
    cluster.restart(3)
    assert cluster.raft(1).is_in_doubt and cluster.raft(3).is_damaged
    cluster.run_for(cluster.voters, TICKS)
    assert cluster.leader is not None


@pytest.mark.parametrize("may_found", [True, False])
def test_a_member_with_an_empty_disk_does_not_hold_up_the_decision(may_found):
    cluster = started(3)
    cluster.propose(1, b"torn")
    cluster.wire.clear()
    cluster.crash(1, torn=0)
    cluster.empty(3)
    emptied = cluster.raft(3)
    emptied.retune(evolve(emptied.config, may_found=may_found))
    cluster.restart(1)
    assert cluster.raft(1).is_in_doubt
    cluster.run_for(cluster.voters, TICKS)
    assert cluster.leader is not None


def test_a_log_counts_only_once_its_owner_has_left_the_term_of_the_batch():
    doubt = Doubt(LogEnd(term=4, index=9))
    voters = frozenset({2, 3})
    doubt.compare(RequestVote(2, 1, 6, last_index=7, last_term=4, pre_vote=True), voters)
    doubt.compare(RequestVote(3, 1, 5, last_index=7, last_term=4, pre_vote=True), voters)
    assert doubt.end == LogEnd(4, 9)
    doubt.compare(RequestVote(3, 1, 6, last_index=8, last_term=4, pre_vote=True), voters)
    assert doubt.end == LogEnd(4, 8)
