"""Members are added, moved and removed under load."""

import pytest
from simulated_cluster import MS, loaded


def settled_members(cluster):
    """Run until no change is under way, and return the kind of each member."""
    while not (listed := cluster.control(cluster.leader(), "members"))["settled"]:
        cluster.run(0.1)
    return {member["id"]: member["kind"] for member in listed["members"]}


@pytest.mark.campaign
def test_a_wiped_replica_is_replaced_by_one_with_a_new_id():
    with loaded() as (cluster, load):
        gone = cluster.followers()[0]
        gone.empty_disk()
        cluster.control(cluster.leader(), "members", operation="remove", id=gone.id)
        settled_members(cluster)
        cluster.join()
        assert settled_members(cluster) == dict.fromkeys({1, 2, 3, 4} - {gone.id}, "voter")
        load.wait_until_served()


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("delay_ms", [1, 100])
def test_a_leader_removes_itself(delay_ms):
    """On a slow network it still leads for a while, though it is no longer a voter."""
    with loaded(election_ms=2000, pause_s=0.3) as (cluster, load):
        old = cluster.leader()
        cluster.network.delay_ns = delay_ms * MS
        cluster.control(old, "members", operation="remove", id=old.id)
        cluster.run_until(lambda: not old.is_up, "it stops")
        assert "is no longer a member" in old.failure or "was removed" in old.failure
        cluster.network.delay_ns = MS
        load.wait_until_served()
        assert old.id not in settled_members(cluster)


@pytest.mark.long
def test_members_rejoin_at_new_addresses_and_the_others_learn_them():
    """First they move one at a time, without the operator's help. Then they all move at once, and
    the operator supplies the addresses. Finally one is removed while it is down."""

    def assert_all_know_the_addresses():
        cluster.wait_until_ready()
        load.wait_until_served()
        cluster.run(1)
        actual = {replica.id: replica.config.peer_address for replica in cluster}
        for replica in cluster:
            members = cluster.control(replica, "members")["members"]
            assert {member["id"]: member["address"] for member in members} == actual

    with loaded(pause_s=0.5) as (cluster, load):
        for moved in (cluster[1], cluster[3]):
            moved.kill()
            moved.start(peer_address=f"127.0.0.{moved.id}:7801")
            assert_all_know_the_addresses()

        addresses = {replica.id: f"127.0.0.{replica.id}:7901" for replica in cluster}
        for replica in cluster:
            replica.kill()
        for replica in cluster:
            replica.start(peer_address=addresses[replica.id], members=addresses)
        assert_all_know_the_addresses()

        (absent := cluster.followers()[0]).kill()
        cluster.control(cluster.leader(), "members", operation="remove", id=absent.id)
        settled_members(cluster)
        cluster.run(1)  # Until then, the leader would still send it the change.
        absent.start()
        cluster.run_until(lambda: absent.state == "failed", "it stops")
        assert f"{absent.id} was removed from the cluster: remove its directory" in absent.failure
