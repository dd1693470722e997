"""A member that began its cluster alone learns of the others from its log. If that is damaged before
they joined, the rest names it as the only voter. It must neither lead alone nor give up."""

import pytest
from counting import Add, Read
from simulated_cluster import Cluster
from simulated_cluster.bad_blocks import BLOCK_BYTES

ADDITIONS = 12


def grow(cluster, joiners):
    """Returns the founder, and the offsets of the ends of two batches from before anybody joined."""
    (founder,) = cluster
    ends = []
    for _ in range(2):
        for _ in range(ADDITIONS // 2):
            cluster.ask("a", Add(1))
        ends.append(founder.log_end[1])
        cluster.run(0.1)
    cluster.run(1)
    for _ in range(joiners):
        cluster.wait_until_ready(cluster.join())
        cluster.run(1)
    cluster.ask("b", Add(1))
    return founder, ends


def damage(replica, offset):
    replica.kill()
    path, _ = replica.log_end
    replica.flip_bit(path, offset)
    replica.cluster.checks.emptied(replica)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("is_first_record", [False, True])
def test_the_founder_gets_its_entries_back_from_those_who_joined_later(is_first_record):
    with Cluster("counting:app", size=1, idle_digest_ms=0) as cluster:
        founder, ends = grow(cluster, joiners=2)
        damage(founder, BLOCK_BYTES + 16 if is_first_record else ends[0] - 16)
        founder.start()
        cluster.converge()

        assert founder.said("are being fetched from the other replicas")
        cluster.leader(other_than=founder).kill()
        assert cluster.ask("a", Add(1)).value == ADDITIONS + 1


@pytest.mark.long
def test_the_founder_waits_for_the_others_through_restarts_and_more_damage():
    with Cluster("counting:app", size=1, idle_digest_ms=0) as cluster:
        founder, ends = grow(cluster, joiners=2)
        for replica in cluster:
            replica.kill()
        damage(founder, ends[1] - 16)
        for calls in range(1, 25):
            founder.crash_in_disk_call(calls)
            founder.start()
            cluster.run(0.2)
            assert founder.state != "failed" and cluster.current_leader() is None
            founder.kill()
        founder.disk.calls_left = None
        founder.flip_bit(min((founder.directory / "journal").glob("*.log")), ends[0] - 16)
        founder.start()
        cluster.run_until(lambda: founder.said("start the other members"))
        assert cluster.current_leader() is None

        for replica in cluster:
            if replica is not founder:
                replica.start()
        cluster.converge()
        assert cluster.query("a", Read()).value == ADDITIONS


def test_a_founder_that_nobody_has_joined_does_not_start():
    with Cluster("counting:app", size=1, idle_digest_ms=0) as cluster:
        founder, ends = grow(cluster, joiners=0)
        damage(founder, ends[0] - 16)
        for _ in range(2):
            founder.start()
            cluster.run_until(lambda: founder.state == "failed", "it refuses to start")
            assert founder.failure.startswith("The journal is damaged")
