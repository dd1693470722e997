"""A leader's loop in C answers queries, but only while a quorum confirms that it still leads."""

import pytest
from simulated_cluster import Cluster, tallies
from simulated_cluster.checks import Checks, Violation
from simulated_cluster.planted import stale_read

from leftfold import TimedOut

TALLY = tallies().Tally


def read_at_a_replaced_leader(cluster):
    """The leader sleeps through an election and a command, and wakes up cut off from its peers."""
    old = cluster.leader()
    reader = cluster.open_client(old)
    assert cluster.complete(reader.ask(0, TALLY.add(1, b""))) == 1
    cluster.run(0.5)
    old.pause("consensus")
    cluster.partition(old)
    writer = cluster.open_client(cluster.leader(other_than=old))
    assert cluster.complete(writer.ask(0, TALLY.add(2, b""))) == 2
    old.resume()
    cluster.run(0.001)
    cluster.reached.clear()
    return cluster.complete(reader.query(0, TALLY.read(), deadline_s=0.1))


@pytest.mark.campaign
def test_a_replaced_leader_holds_a_query_in_c_and_never_answers_it():
    with Cluster(tallies()) as cluster:
        with pytest.raises(TimedOut):
            read_at_a_replaced_leader(cluster)
        assert cluster.reached["query held in C"]
        cluster.run(2)
        assert not any(replica.consensus.queries.waiting for replica in cluster)


@pytest.mark.campaign
def test_the_simulator_finds_a_planted_stale_read(monkeypatch):
    with stale_read():
        with pytest.raises(Violation, match="stale read"), Cluster(tallies()) as cluster:
            read_at_a_replaced_leader(cluster)
        monkeypatch.setattr(Checks, "_query_answered", lambda *_: None)
        with Cluster(tallies()) as cluster:
            assert read_at_a_replaced_leader(cluster) == 1, "the client sees it too"


@pytest.mark.campaign
def test_a_learner_does_not_confirm_a_query():
    with Cluster(tallies()) as cluster:
        learner = cluster.join(promote=False)
        cluster.wait_until_ready(learner)
        leader = cluster.leader()
        reader = cluster.open_client(leader)
        assert cluster.complete(reader.ask(0, TALLY.add(1, b""))) == 1
        cluster.run(0.5)
        cluster.partition(leader, learner)
        with pytest.raises(TimedOut):
            cluster.complete(reader.query(0, TALLY.read(), deadline_s=0.1))
        assert cluster.reached["query held in C"]


@pytest.mark.long
@pytest.mark.parametrize(("size", "dead"), [(3, 0), (3, 1), (5, 2)])
def test_commands_and_queries_stay_in_c(size, dead):
    with Cluster(tallies(), size) as cluster:
        for follower in cluster.followers()[:dead]:
            follower.kill()
        for total in range(1, 101):
            if total == 50:
                cluster.reached.clear()
            assert cluster.ask(0, TALLY.add(total, b"")) == cluster.query(0, TALLY.read()) == total
        assert cluster.reached["query held in C"] >= 50 and cluster.reached["leader in C"] < 10
