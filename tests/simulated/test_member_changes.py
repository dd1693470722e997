"""Members are added and removed under load."""

import pytest
from simulated_cluster import MS, loaded


def settled_members(cluster):
    """Run until no change is under way, and return the kind of each member."""
    while not (listed := cluster.control(cluster.leader(), "members"))["settled"]:
        cluster.run(0.1)
    return {member["id"]: member["kind"] for member in listed["members"]}


def test_a_wiped_replica_is_replaced_by_one_with_a_new_id():
    with loaded() as (cluster, load):
        gone = cluster.followers()[0]
        gone.empty_disk()
        cluster.control(cluster.leader(), "members", operation="remove", id=gone.id)
        settled_members(cluster)
        cluster.join()
        assert settled_members(cluster) == dict.fromkeys({1, 2, 3, 4} - {gone.id}, "voter")
        load.wait_until_served()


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
