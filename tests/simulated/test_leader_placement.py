"""The lead returns to the highest priority, or near to a quorum, and then stays there."""

import pytest
from simulated_cluster import MS, tallies
from simulated_cluster.regions import apart, term_of

from leftfold.runtime.consensus.leadership import leader_placement

FAR = 1
"""The lowest id campaigns first."""


def near_leader(cluster, within_s=20):
    cluster.run_until(
        lambda: cluster.current_leader() not in (None, cluster[FAR]), within_s=within_s
    )
    return cluster.current_leader()


def prefer(cluster, replica):
    cluster.restart(replica, priority=1)
    cluster.run_until(lambda: cluster.current_leader() is replica, within_s=20)


@pytest.mark.campaign
def test_a_leader_that_stops_hands_over_to_a_near_replica():
    with apart(70, far=FAR) as cluster:
        leader = near_leader(cluster)
        cluster.run(3)
        cluster.stop(leader)
        assert cluster.leader().id != FAR


@pytest.mark.long
@pytest.mark.parametrize("round_trip_ms", [70, 300])
def test_the_leader_is_near_again_within_20_s_of_each_crash(round_trip_ms):
    with apart(round_trip_ms, far=FAR) as cluster:
        for _ in range(3):
            leader = near_leader(cluster)
            cluster.run(1)
            leader.kill()
            assert cluster.leader().id == FAR
            leader.start()
            began_s = cluster.now_s
            near_leader(cluster)
            print(f"{cluster.now_s - began_s:.1f} s")
        assert cluster[FAR].said("takes over as the leader: it reaches a quorum in")


@pytest.mark.long
def test_a_priority_counts_for_more_than_distance():
    with apart(70, far=FAR) as cluster:
        prefer(cluster, cluster[FAR])
        term = term_of(cluster)
        cluster.run(15)
        assert term_of(cluster) == term


@pytest.mark.campaign
def test_a_leader_whose_memory_is_full_hands_over_to_a_higher_priority():
    with apart(1, build := tallies()) as cluster:
        full, roomy = cluster.leader(), cluster.followers()[0]
        full.consensus.memory.refusal = "Memory is full."
        prefer(cluster, roomy)
        assert full.said("takes over as the leader: it has a higher priority")
        cluster.ask(100, build.Ballast.fill(1))


@pytest.mark.long
def test_full_memory_alone_does_not_move_the_lead():
    """A leader with more room would accept commands for which this replica has none."""
    with apart(1) as cluster:
        term = term_of(cluster)
        cluster.leader().consensus.memory.refusal = "Memory is full."
        cluster.run(9)
        assert term_of(cluster) == term


@pytest.mark.long
@pytest.mark.parametrize("ends_by", ["time", "a restart of the former leader"])
def test_an_operators_choice_stands_for_a_while(ends_by, monkeypatch):
    monkeypatch.setattr(leader_placement, "TENURE_NS", 25_000 * MS)
    with apart(70, far=FAR) as cluster:
        former = near_leader(cluster)
        cluster.transfer(cluster[FAR])
        cluster.run(12)
        assert cluster.leader().id == FAR
        if ends_by == "time":
            near_leader(cluster)
        else:
            cluster.restart(former)
            near_leader(cluster, within_s=10)


@pytest.mark.long
def test_an_operators_choice_outlasts_a_broken_link_to_the_former_leader():
    with apart(1) as cluster:
        prefer(cluster, cluster[2])
        cluster.transfer(cluster[1])
        cluster.run(1)
        cluster.partition(cluster[2])
        cluster.run(8)
        cluster.heal()
        cluster.run(15)
        assert cluster.leader().id == 1


@pytest.mark.long
def test_a_preferred_member_that_keeps_losing_the_lead_gets_it_ever_more_rarely():
    with apart(1) as cluster:
        prefer(cluster, flaky := cluster[2])
        for pause_s in (10, 20):
            cluster.run(1)
            cluster.partition(flaky)
            cluster.run(1)
            cluster.heal()
            began_s = cluster.now_s
            cluster.run_until(lambda: cluster.current_leader() is flaky, within_s=pause_s + 10)
            assert cluster.now_s - began_s > pause_s


@pytest.mark.long
@pytest.mark.parametrize("obstacle", ["a slow disk", "a full disk", "full memory"])
def test_the_lead_does_not_go_to_a_member_that_could_not_keep_it(obstacle):
    build = tallies()
    with apart(1, build) as cluster:
        unfit = cluster.followers()[0]
        term = term_of(cluster)
        cluster.restart(unfit, priority=1)
        cluster.run(1)
        unfit.disk.is_nearly_full = obstacle == "a full disk"
        if obstacle == "a slow disk":
            unfit.disk.sync_ns = 200 * MS
        if obstacle == "full memory":
            unfit.consensus.memory.refusal = "Memory is full."
        cluster.ask(100, build.Ballast.fill(1))
        cluster.run(9)
        assert term_of(cluster) == term
