"""A replica is ready once it has applied all that was committed when it started. The simulator checks
that at every start; these are the starts at which it is hardest to know."""

import pytest
from counting import Add, Read
from simulated_cluster import MS, Cluster, loaded, tallies


def ready_at(replica):
    return [report["ready"]["index"] for report in replica.reports if "ready" in report][-1]


def start_behind_a_slow_link(cluster, build):
    """Start a follower that needs a snapshot, which its link can carry in two seconds."""
    leader, absent = cluster.leader(), cluster.followers()[0]
    cluster.stop(absent)
    cluster.ask(100, build.Ballast.fill(400_000))
    cluster.compact_past(absent)
    cluster.network.bytes_per_s[leader.id, absent.id] = 200_000
    absent.start()
    return absent


@pytest.mark.long
def test_a_follower_is_not_ready_while_its_snapshot_is_arriving():
    build = tallies()
    with loaded(build=build, election_ms=2000, pause_s=0.5) as (cluster, _):
        absent = start_behind_a_slow_link(cluster, build)
        committed, began_s = cluster.checks.committed, cluster.now_s
        cluster.wait_until_ready(absent)

        assert absent.said("has been received and verified") and cluster.now_s > began_s + 1
        assert ready_at(absent) >= committed


@pytest.mark.long
def test_a_snapshot_crosses_a_slow_link_at_the_speed_of_that_link():
    """Each chunk takes several heartbeats, which must not count as its loss."""
    with loaded(pause_s=1) as (cluster, _):
        absent = start_behind_a_slow_link(cluster, tallies())
        cluster.run_until(lambda: absent.said("has been received"), "the snapshot", within_s=2.5)


@pytest.mark.long
def test_a_follower_is_not_ready_while_entries_are_on_their_way():
    with loaded(election_ms=2000) as (cluster, _):
        leader, absent = cluster.leader(), cluster.followers()[0]
        absent.kill()
        cluster.run(1)
        committed = cluster.checks.committed
        cluster.network.slow[leader.id, absent.id] = 300 * MS
        absent.start()
        cluster.wait_until_ready(absent)
        assert ready_at(absent) >= committed
        cluster.heal()


@pytest.mark.long
def test_a_follower_with_a_full_disk_takes_snapshots_but_is_not_ready():
    with loaded() as (cluster, _):
        full = cluster.followers()[0]
        full.kill()
        cluster.run(0.5)
        full.disk.is_nearly_full = True
        cluster.partition(full)  # Or it might catch up before its journal has looked at the disk.
        full.start()
        cluster.run_until(lambda: full.said("disk is nearly full"))
        cluster.heal()
        cluster.run_until(lambda: full.counter("snapshot_index"), "a snapshot to make room")
        cluster.run(1)
        assert not full.is_ready
        full.disk.is_nearly_full = False
        cluster.wait_until_ready(full)


@pytest.mark.long
def test_a_follower_does_not_believe_a_leader_that_has_been_replaced():
    with loaded(5, election_ms=1000, heartbeat_ms=100, pause_s=0.3) as (cluster, load):
        old, restarted = cluster.leader(), cluster.followers()[0]
        restarted.kill()
        old.pause()
        cluster.partition(old, restarted)
        load.wait_until_served()
        restarted.start()
        old.resume()
        cluster.run(2)
        assert not restarted.is_ready
        cluster.heal()


@pytest.mark.long
def test_a_joining_member_is_ready_only_when_it_has_caught_up():
    with loaded(pause_s=0.02) as (cluster, _):
        cluster.run(0.5)
        committed = cluster.checks.committed
        cluster.wait_until_ready(new := cluster.join())
        assert ready_at(new) > committed


@pytest.mark.long
def test_a_follower_with_a_slower_disk_becomes_ready_while_clients_write():
    with loaded(pause_s=0.02) as (cluster, _):
        slow = cluster.followers()[0]
        cluster.stop(slow)
        slow.disk.sync_ns = 100 * MS
        slow.start()
        cluster.run_until(lambda: slow.is_ready, "it is ready", within_s=3)
        assert slow.applied < cluster.checks.committed


@pytest.mark.parametrize("loss", ["damage_journal", "empty_disk"])
def test_a_repaired_replica_that_was_ready_still_votes_after_a_power_cut(loss):
    """The operator has gone on to the next disk. Two replicas under repair could elect nobody."""
    with Cluster("counting:app") as cluster:
        for _ in range(20):
            cluster.ask("a", Add(1))
        cluster.converge()
        first, second = cluster.followers()
        getattr(first, loss)()
        first.disk.sync_ns = 100 * MS
        first.start()
        cluster.wait_until_ready(first)

        for replica in cluster:
            replica.cut_power()
        second.empty_disk()
        for replica in cluster:
            replica.start()
        cluster.converge()
        assert cluster.query("a", Read()).value == 20
