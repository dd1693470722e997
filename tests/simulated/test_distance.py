"""A cluster whose replicas are far apart works with default settings, and says when it cannot."""

from itertools import combinations
from statistics import median

import pytest
from counting import Add
from simulated_cluster import MS, Cluster, loaded
from simulated_cluster.regions import SYNC_MS, apart, term_of

ROUND_TRIPS_MS = [1, 10, 70, 300]


def command_ms(cluster):
    began_s = cluster.now_s
    cluster.ask("a", Add(1))
    return 1000 * (cluster.now_s - began_s)


def warnings(cluster):
    return [report for replica in cluster for report in replica.reports if "warning" in report]


@pytest.mark.long
@pytest.mark.parametrize("round_trip_ms", ROUND_TRIPS_MS)
@pytest.mark.parametrize("seconds", [8, pytest.param(120, marks=pytest.mark.long)])
def test_a_quiet_cluster_has_no_election(round_trip_ms, seconds):
    with apart(round_trip_ms) as cluster:
        term = term_of(cluster)
        cluster.run(seconds)
        assert term_of(cluster) == term and not warnings(cluster)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("round_trip_ms", ROUND_TRIPS_MS[1:])
def test_a_command_takes_one_round_trip_and_one_sync(round_trip_ms):
    with apart(round_trip_ms) as cluster:
        took_ms = median(command_ms(cluster) for _ in range(15))
        print(f"{took_ms:.1f} ms")
        assert took_ms <= 1.2 * (round_trip_ms + SYNC_MS)


@pytest.mark.long
def test_commands_that_overlap_take_no_longer():
    """Each has its own entry, so that there are more in flight than a short link allows."""
    with apart(300) as cluster:
        client = cluster.open_client(cluster.leader())
        cluster.complete(client.ask("a", Add(1)))

        async def timed_ms():
            began_s = cluster.now_s
            await client.ask("a", Add(1))
            return 1000 * (cluster.now_s - began_s)

        commands = []
        for _ in range(200):
            commands.append(cluster.spawn(timed_ms()))
            cluster.run(0.002)
        assert max(map(cluster.complete, commands)) <= 1.05 * (300 + SYNC_MS)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(("round_trip_ms", "election_ms"), [(1, 240), (70, 300), (300, 1260)])
def test_the_members_are_listed_with_their_measurements(round_trip_ms, election_ms):
    with apart(round_trip_ms) as cluster:
        cluster.run(4)
        listed = cluster.control(cluster.leader(), "members", operation="list")
        assert (listed["election_ms"], listed["is_election_set"]) == (election_ms, False)
        for member in listed["members"]:
            if member["id"] != listed["leader"]:
                assert member["round_trip_ms"] == pytest.approx(round_trip_ms, abs=1)
            assert member["sync_ms"] == pytest.approx(SYNC_MS, rel=0.5)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(("fault", "wait_ms"), [("kill", 1800), ("cut_power", 4500)])
@pytest.mark.parametrize("seed", range(3))
def test_a_far_cluster_replaces_its_leader_in_one_term(fault, wait_ms, seed):
    with apart(300, seed=seed) as cluster:
        term = term_of(cluster)
        cluster.ask("a", Add(1))
        getattr(cluster.leader(), fault)()
        assert command_ms(cluster) < wait_ms and term_of(cluster) == term + 1


@pytest.mark.campaign
def test_disks_that_are_slower_than_the_shortest_timeout_still_elect_a_leader():
    with apart(1, waits=False) as cluster:
        for replica in cluster:
            replica.disk.sync_ns = 400 * MS
        cluster.wait_until_ready()
        cluster.leader().cut_power()
        assert command_ms(cluster) < 10_000


@pytest.mark.campaign
def test_the_timeout_follows_a_network_that_changes():
    with apart(1) as cluster:
        for round_trip_ms, election_ms in ((300, 1260), (1, 240)):
            for pair in combinations(cluster.replicas, 2):
                cluster.network.link(*pair, round_trip_ns=round_trip_ms * MS)
            cluster.run_until(
                lambda ms=election_ms: all(r.counter("election_timeout_ms") == ms for r in cluster),
                within_s=12,
            )
            assert command_ms(cluster) < 5000


@pytest.mark.campaign
def test_a_timeout_that_is_set_too_short_is_reported_with_the_value_to_use():
    with apart(300, waits=False, election_ms=240) as cluster:
        for problem in ("of 240 ms is too short", "Elections keep failing"):
            cluster.run_until(lambda problem=problem: cluster[1].said(problem), problem)
        assert all("--election-ms 1260," in str(said) for said in cluster[1].said("farthest voter"))

        for replica in cluster:
            replica.kill()
            replica.start(election_ms=1260)
        cluster.wait_until_ready()


@pytest.mark.long
def test_the_leader_warns_of_a_member_that_is_cut_off():
    with Cluster("counting:app") as cluster:
        cut_off = cluster.followers()[0]
        cluster.partition(cut_off)
        cluster.run(32)
        assert cluster.leader().said(f"Replica {cut_off.id} does not answer the leader")


@pytest.mark.long
def test_the_leader_warns_of_a_member_that_keeps_falling_behind_but_not_of_a_slow_one():
    with loaded(5, pause_s=1) as (cluster, _):
        leader = cluster.leader()
        falling, slow, *_ = cluster.followers()
        slow.disk.sync_ns = 100 * MS
        falling.pause("logic")
        cluster.run(42)
        assert leader.said(f"Replica {falling.id} keeps falling")
        assert not leader.said(f"Replica {slow.id} keeps falling")
        falling.resume()
