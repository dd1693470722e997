"""The simulator's own promises, and an example of each thing that a scenario can do."""

import pytest
from plain_bank import Account
from simulated_cluster import Cluster, Violation, build_of

FIRST = """
from leftfold import Actor, App, command, query

class Tally(Actor[str]):
    count: int = 0

    @command
    def add(self) -> int:
        self.count += 1
        return self.count

app = App(actors=[Tally])
"""
SECOND = FIRST.replace("+= 1", "+= 10")


def failover(seed):
    with Cluster("plain_bank:app", seed=seed) as cluster:
        cluster.ask("alice", Account.deposit(5))
        leader = cluster.leader()
        cluster.partition(leader)
        cluster.leader(other_than=leader)
        assert cluster.ask("alice", Account.deposit(2)) == 7
        leader.cut_power()
        cluster.heal()
        leader.start()
        cluster.converge()
        assert cluster.query("alice", Account.balance()) == 7
        return cluster.timeline


@pytest.mark.long
def test_a_seed_repeats_exactly():
    first = failover(1)
    assert failover(1) == first != failover(2)


@pytest.mark.campaign
def test_a_replica_that_is_alone_recovers():
    with Cluster("plain_bank:app", size=1, peer_address="") as cluster:
        cluster.ask("alice", Account.deposit(5))
        cluster[1].cut_power()
        cluster[1].start()
        assert cluster.ask("alice", Account.deposit(2)) == 7


@pytest.mark.long
def test_an_upgrade_a_rollback_and_a_new_member():
    first = build_of(FIRST)
    with Cluster(first) as cluster:
        assert cluster.ask("a", first.Tally.add()) == 1
        second = cluster.upgrade(SECOND)
        assert cluster.ask("a", second.Tally.add()) == 11
        cluster.control(cluster.leader(), "upgrade", operation="back")
        assert cluster.ask("a", first.Tally.add()) == 12
        cluster.snapshot(cluster.leader())
        cluster.join()
        cluster.converge()


@pytest.mark.campaign
def test_a_failure_comes_with_a_timeline():
    cluster = Cluster("plain_bank:app", election_ms=2000, heartbeat_ms=500)
    with pytest.raises(Violation, match="a leader serves") as raised, cluster:
        cluster.leader().kill()
        cluster.running[0].kill()
        cluster.leader()
    assert "is killed" in raised.value.__notes__[-1]
