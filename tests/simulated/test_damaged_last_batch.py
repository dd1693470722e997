"""The last batch of a journal has the newest term and vote, and no later batch repeats them. If a mark
follows it, damage is recognized, and the member must be replaced. If none does, it looks like a write
that a crash interrupted, and is dropped."""

import pytest
from counting import Add, Read
from simulated_cluster import CLIENTS, Cluster


def damage_last_batch(replica):
    """Returns whether the batch was marked as synced."""
    is_marked = not replica.may_drop_last_batch
    replica.damage_last_batch()
    return is_marked


@pytest.mark.parametrize("remedy", ["a new member", "an empty directory"])
def test_a_member_whose_marked_batch_is_damaged_does_not_start(remedy):
    with Cluster("counting:app") as cluster:
        cluster.ask("a", Add(1))
        cluster.run(1)
        damaged = cluster.followers()[0]
        assert damage_last_batch(damaged)
        damaged.start()
        cluster.run_until(lambda: damaged.state == "failed", "it refuses to start")
        assert damaged.failure.startswith("The journal is damaged")
        assert "replace this member" in damaged.failure
        assert cluster.ask("a", Add(1)).value == 2

        if remedy == "a new member":
            cluster.control(cluster.leader(), "members", operation="remove", id=damaged.id)
            cluster.run(1)
            cluster.join()
        else:
            damaged.empty_disk()
            damaged.start()
        cluster.converge()
        assert len(cluster.running) == 3 and cluster.query("a", Read()).value == 2


@pytest.mark.parametrize("fast_path", [True, False])
@pytest.mark.parametrize("is_idle", [True, False])
@pytest.mark.parametrize("role", ["follower", "leader"])
def test_an_unmarked_batch_that_was_acknowledged_comes_back_from_the_others(
    role, is_idle, fast_path
):
    with Cluster("counting:app", fast_path=fast_path, idle_digest_ms=0) as cluster:
        damaged = cluster.leader() if role == "leader" else cluster.followers()[0]
        total = cluster.ask("a", Add(1)).value
        cluster.run(0.002)
        assert not damage_last_batch(damaged)
        damaged.start()
        for _ in range(0 if is_idle else 30):
            total = cluster.ask("a", Add(1)).value
        cluster.converge()
        cluster.run(0.5)

        assert damaged.said("The end of the journal was torn")
        assert role == "leader" or damaged.said("have been recovered")
        next(replica for replica in cluster if replica is not damaged).kill()
        assert cluster.ask("a", Add(1)).value == total + 1


def test_entries_that_the_dropped_batch_had_overwritten_are_not_applied():
    with Cluster("counting:app", fast_path=False, idle_digest_ms=0) as cluster:
        client = cluster.open_client(deposed := cluster.leader())
        cluster.partition(deposed)
        for _ in range(10):
            cluster.spawn(client.ask("never committed", Add(1)))
            cluster.run(0.005)
        cluster.network.cuts |= (no_clients := {(CLIENTS, replica.id) for replica in cluster})
        leader = cluster.leader(other_than=deposed).consensus.raft
        cluster.network.cuts = no_clients
        cluster.network.release()
        cluster.run_until(lambda: leader.progress[deposed.id].match)
        assert not damage_last_batch(deposed)
        deposed.start()
        cluster.run_until(lambda: deposed.consensus)
        assert deposed.consensus.raft.log.last > leader.log.last
        cluster.converge()


@pytest.mark.parametrize("restarts", [0, 2])
def test_a_follower_that_learns_of_its_loss_elects_nobody_who_lacks_the_entry(restarts):
    """Only the leader has it then."""
    with Cluster("counting:app", idle_digest_ms=0) as cluster:
        leader, (damaged, behind) = cluster.leader(), cluster.followers()
        cluster.ask("a", Add(1))
        behind.kill()
        cluster.ask("a", Add(10))
        assert not damage_last_batch(damaged)
        damaged.start()
        cluster.run_until(lambda: damaged.consensus and damaged.consensus.raft.is_damaged)
        leader.kill()
        for _ in range(restarts):
            cluster.run(0.1)
            damaged.cut_power()
            damaged.start()
        behind.start()
        cluster.run(3)
        assert cluster.current_leader() is None

        leader.start()
        cluster.converge()
        assert cluster.query("a", Read()).value == 11
