"""A cluster stays correct under load when its network fails, and serves whenever a majority can."""

import pytest
from simulated_cluster import MS, loaded

from leftfold.raft import Role


def wait_until_all_follow(cluster):
    leader = cluster.leader()
    cluster.run_until(lambda: {replica.counter("leader") for replica in cluster} == {leader.id})


@pytest.mark.campaign
@pytest.mark.parametrize("clients", [False, True], ids=["clients reach it", "clients do not"])
def test_an_isolated_leader_is_replaced_and_gives_no_stale_answers(clients):
    with loaded() as (cluster, load):
        old = cluster.leader()
        cluster.partition(old, clients=clients)
        cluster.leader(other_than=old)
        load.wait_until_served()
        cluster.run_until(lambda: not old.is_leader, "it steps down", within_s=0.5)
        cluster.heal()
        wait_until_all_follow(cluster)
        load.wait_until_served()


@pytest.mark.campaign
def test_an_isolated_follower_delays_no_commands_and_rejoins_without_disruption():
    """Pre-vote keeps it from starting a new term alone, so no leader has to step down."""
    with loaded() as (cluster, load):
        leader = cluster.leader()
        term = leader.counter("term")
        for isolated in cluster.followers():
            cluster.partition(isolated)
            cluster.run(1.2)
            assert isolated.consensus.raft.role is Role.PRE_CANDIDATE
            cluster.heal()
            wait_until_all_follow(cluster)
            assert isolated.counter("term") == term and cluster.leader() is leader
        assert load.longest_wait_s() < 0.1


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("cuts", "is_available"),
    [
        pytest.param(["la", "lb"], True, id="from the leader"),
        pytest.param(["al", "bl"], True, id="to the leader"),
        pytest.param(["la"], True, id="to one follower"),
        pytest.param(["al"], True, id="from one follower"),
        pytest.param(["lb", "ba", "al"], False, id="in a ring"),
    ],
)
def test_a_network_that_loses_messages_in_one_direction(cuts, is_available):
    """Clients are served during the fault if any two replicas can exchange messages."""
    with loaded(pause_s=0.3) as (cluster, load):
        named = dict(zip("lab", (cluster.leader(), *cluster.followers()), strict=True))
        for source, target in cuts:
            cluster.cut(named[source].id, named[target].id)
        cluster.run(2.5)  # The links close after 2 s of silence.
        if is_available:
            load.wait_until_served()
        cluster.heal()
        wait_until_all_follow(cluster)
        load.wait_until_served()


@pytest.mark.campaign
def test_a_flapping_network():
    """First the link between the leader and a follower fails, then all links of the leader."""
    with loaded(pause_s=0.3) as (cluster, load):
        for round in range(8):
            leader = cluster.leader()
            for follower in cluster.followers()[: 1 if round < 4 else 2]:
                cluster.cut(leader.id, follower.id)
                cluster.cut(follower.id, leader.id)
            cluster.run(0.1 * (1 + round % 4))
            cluster.heal()
            cluster.run(0.3)
        load.wait_until_served()


@pytest.mark.campaign
def test_a_network_that_loses_one_packet_in_five():
    with loaded() as (cluster, load):
        cluster.network.loss = 0.2
        load.wait_until_served(within_s=60)
        cluster.run(4)
        cluster.heal()
        load.wait_until_served()


@pytest.mark.campaign
def test_a_network_with_long_and_varying_delays():
    """The first delay only makes the cluster slow. The second is longer than an election takes."""
    with loaded() as (cluster, load):
        usual_ns, cluster.network.delay_ns = cluster.network.delay_ns, 30 * MS
        load.wait_until_served()
        cluster.network.delay_ns = 400 * MS
        cluster.run(4)
        cluster.network.delay_ns = usual_ns
        cluster.run(1)
        wait_until_all_follow(cluster)
        load.wait_until_served()
