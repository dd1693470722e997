"""A dead leader is replaced within a few ticks, and no slow disk or bad link starts a storm."""

import statistics

import pytest
from simulated_cluster import MS, Cluster, loaded, tallies


def term_of(cluster):
    return max(replica.counter("term") for replica in cluster.running)


def wait_after_killing_the_leader_s(cluster):
    add = tallies().Tally.add(1, b"")
    cluster.ask(0, add)
    cluster.run(cluster.rng.uniform(0.1, 0.2))
    (leader := cluster.leader()).kill()
    began_s = cluster.now_s
    cluster.ask(0, add)
    wait_s = cluster.now_s - began_s
    leader.start()
    cluster.wait_until_ready(leader)
    cluster.run(0.5)
    return wait_s


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("size", [3, 5])
def test_a_client_waits_for_a_few_ticks_after_the_leader_is_killed(size):
    with Cluster(tallies(), size) as cluster:
        cluster.leader()
        term = term_of(cluster)
        waits_s = [wait_after_killing_the_leader_s(cluster) for _ in range(10)]
        assert statistics.median(waits_s) < 0.025 and max(waits_s) < 0.07, waits_s
        assert term_of(cluster) == term + 10


@pytest.mark.long
@pytest.mark.parametrize(("sync_ms", "delay_ms"), [(80, 0.2), (0.3, 40)])
def test_one_election_is_enough_with_slow_disks_or_slow_links(sync_ms, delay_ms):
    with Cluster(tallies(), election_ms=500) as cluster:
        cluster.leader()
        term, cluster.network.delay_ns = term_of(cluster), int(delay_ms * MS)
        for replica in cluster:
            replica.disk.sync_ns = int(sync_ms * MS)
        for _ in range(5):
            wait_after_killing_the_leader_s(cluster)
        assert term_of(cluster) == term + 5


@pytest.mark.campaign
def test_the_longer_log_wins_as_soon_as_the_other_voter_misses_the_leader_too():
    with Cluster(tallies(), election_ms=3000) as cluster:
        leader = cluster.leader()
        ahead, behind = cluster.followers()
        cluster.cut(leader.id, behind.id)
        cluster.ask(0, tallies().Tally.add(1, b""))
        leader.kill()
        cluster.run(0.5)  # The early pre-votes are all ignored.

        behind.generation.gateway._unlink(leader.id)

        cluster.run_until(lambda: ahead.is_leader, within_s=0.5)


@pytest.mark.campaign
def test_pre_votes_that_cross_after_a_stall_do_not_split_the_vote():
    with Cluster(tallies(), election_ms=3000) as cluster:
        leader = cluster.leader()
        first, second = cluster.followers()
        cluster.converge()
        term = term_of(cluster)
        cluster.network.link(first.id, second.id, round_trip_ns=600 * MS)

        leader.kill()

        cluster.leader(other_than=leader)
        assert term_of(cluster) == term + 1


@pytest.mark.campaign
def test_a_follower_whose_link_keeps_closing_deposes_nobody():
    with Cluster(tallies()) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        term = term_of(cluster)
        for _ in range(20):
            cluster.run_until(lambda: follower.consensus.raft.leader_id == leader.id)
            follower.generation.gateway._unlink(leader.id)
            cluster.run(0.2)
        assert cluster.leader() is leader and term_of(cluster) == term


@pytest.mark.long
def test_a_leader_with_a_full_disk_refuses_queries_in_the_step_that_deposes_it():
    with loaded(pause_s=0.02) as (cluster, load):
        (leader := cluster.leader()).pause("consensus")
        leader.disk.is_nearly_full = True
        cluster.leader(other_than=leader)
        cluster.run(1)
        leader.resume()
        cluster.run(1)
        leader.disk.is_nearly_full = False
        load.wait_until_served()
