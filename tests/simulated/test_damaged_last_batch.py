"""If a mark follows the last batch of a journal, damage to it is recognized, and the member must be
replaced. If none does, it looks like a write that a crash interrupted: the batch is dropped, and the
peers decide whether anything depends on it."""

from unittest import mock

import pytest
from counting import Add, Read
from simulated_cluster import CLIENTS, Cluster
from simulated_cluster.bad_blocks import BLOCK_BYTES, BadBlock

from leftfold.tools.commands.survivors import survivors
from leftfold.tools.replicas import find_leader


def damage_last_batch(replica):
    """Returns whether the batch was marked as synced."""
    is_marked = not replica.may_drop_last_batch
    replica.damage_last_batch()
    return is_marked


@pytest.mark.campaign
@pytest.mark.later_cases_long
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


@pytest.mark.campaign
@pytest.mark.later_cases_long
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
        # The batch must not also change the term.
        cluster.network.cuts = no_clients | {(leader.id, deposed.id)}
        cluster.network.release()
        cluster.run_until(lambda: deposed.consensus.raft.term == leader.term)
        cluster.run(0.01)
        cluster.network.cuts = no_clients
        cluster.network.release()
        cluster.run_until(lambda: leader.progress[deposed.id].match)
        assert not damage_last_batch(deposed)
        deposed.start()
        cluster.run_until(lambda: deposed.consensus)
        assert deposed.consensus.raft.log.last > leader.log.last
        cluster.converge()


@pytest.mark.campaign
@pytest.mark.later_cases_long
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


@pytest.mark.long
@pytest.mark.parametrize("in_header", [False, True])
def test_the_cluster_waits_for_the_member_with_the_only_intact_copy(in_header):
    with Cluster("counting:app", idle_digest_ms=0) as cluster:
        leader = cluster.leader()
        damaged, behind = cluster.followers()
        cluster.ask("a", Add(1))
        behind.kill()
        cluster.ask("a", Add(10))
        leader.kill()
        damaged.damage_last_batch(in_header=in_header)
        damaged.start()
        cluster.run(0.5)
        damaged.cut_power()  # The next start finds an intact journal.
        damaged.start()
        behind.start()
        cluster.run_until(lambda: damaged.said(f"intact copy may be on replica {leader.id},"))
        assert damaged.said("Quorum loss") and cluster.current_leader() is None

        leader.start()
        cluster.converge()
        assert cluster.query("a", Read()).value == 11
        cluster.run_until(lambda: not damaged.is_in_doubt)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["garbled", "zeroed", "unreadable"])
def test_the_cluster_waits_for_the_only_intact_copy_of_a_block(kind):
    """The member that is behind has the first batch of that block, but not the others."""
    with Cluster("counting:app", idle_digest_ms=0) as cluster:
        leader, (damaged, behind) = cluster.leader(), cluster.followers()
        cluster.ask("a", Add(1))
        while damaged.log_end[1] % BLOCK_BYTES > 64:
            cluster.ask("a", Add(1))
            cluster.run(0.01)
        behind.cut_power()
        totals = [cluster.ask("a", Add(1)).value for _ in range(8)]
        leader.cut_power()
        damaged.cut_power()
        path, end = damaged.log_end
        damaged.damage_block(BadBlock.draw(cluster.rng, path, kind, BLOCK_BYTES, end))
        damaged.start()
        behind.start()
        cluster.run(3)
        assert damaged.is_up and cluster.current_leader() is None

        leader.start()
        cluster.converge()
        assert cluster.query("a", Read()).value == totals[-1]


@pytest.mark.long
def test_the_operator_learns_whom_the_cluster_waits_for_and_which_survivor_is_better(capsys):
    with Cluster("counting:app", idle_digest_ms=0) as cluster:
        lost = cluster.leader()
        damaged, intact = cluster.followers()
        cluster.ask("a", Add(1))
        cluster.run(0.002)
        lost.kill()
        intact.kill()
        damaged.damage_last_batch(in_header=True)
        damaged.start()
        intact.start()
        cluster.run_until(lambda: damaged.said("Quorum loss") and intact.said("Quorum loss"))

        advice = f"the one to restore from is replica {intact.id},"
        assert damaged.said(advice) and intact.said(advice)
        own, peers = (cluster.control(each, "members") for each in (intact, damaged))
        with mock.patch.object(find_leader, "ask", return_value=peers):
            waiting = find_leader.damaged_batch(own)
        assert f"intact copy may be on replica {lost.id}," in waiting
        assert survivors(str(damaged.directory), str(intact.directory)) == 0
        assert f"Use {intact.directory} " in capsys.readouterr().out


@pytest.mark.campaign
def test_a_founder_that_has_lost_the_joining_of_others_does_not_lead_alone():
    with Cluster("counting:app", size=1, idle_digest_ms=0) as cluster:
        (founder,) = cluster
        cluster.ask("a", Add(1))
        while founder.log_end[1] % BLOCK_BYTES > 256:
            cluster.ask("a", Add(1))
        cluster.wait_until_ready(cluster.join())
        cluster.run(1)
        founder.cut_power()
        path, end = founder.log_end
        founder.damage_block(BadBlock.draw(cluster.rng, path, "garbled", BLOCK_BYTES, end))
        founder.start()
        cluster.run_until(lambda: founder.state == "failed", "it refuses to start")
        assert "a later change of members" in founder.failure


def test_a_sole_replica_does_not_serve_without_a_batch_that_it_has_applied():
    with Cluster("counting:app", size=1, idle_digest_ms=0) as cluster:
        (replica,) = cluster
        cluster.ask("a", Add(1))
        assert not damage_last_batch(replica)
        replica.start()
        cluster.run_until(lambda: replica.state == "failed", "it refuses to start")
        assert "were applied" in replica.failure


@pytest.mark.campaign
def test_a_member_that_has_the_batch_is_elected_while_the_leader_is_down():
    with Cluster("counting:app", idle_digest_ms=0) as cluster:
        leader = cluster.leader()
        damaged, _ = cluster.followers()
        cluster.ask("a", Add(1))
        cluster.run(0.002)
        leader.kill()
        assert not damage_last_batch(damaged)
        damaged.start()
        assert cluster.ask("a", Add(1)).value == 2


@pytest.mark.campaign
def test_a_batch_of_unknown_extent_is_decided_by_a_leader_that_stays():
    with Cluster("counting:app", idle_digest_ms=0) as cluster:
        leader = cluster.leader()
        damaged, _ = cluster.followers()
        cluster.ask("a", Add(1))
        cluster.run(0.002)
        damaged.damage_last_batch(in_header=True)
        damaged.start()
        cluster.converge()
        assert cluster.leader() is leader
        leader.kill()
        assert cluster.ask("a", Add(1)).value == 2


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("size", [1, 2, 3, 5])
@pytest.mark.parametrize("in_header", [False, True])
def test_a_cluster_starts_by_itself_after_a_power_cut_has_torn_every_journal(size, in_header):
    with Cluster("counting:app", size, idle_digest_ms=0) as cluster:
        client = cluster.open_client()
        cluster.complete(client.ask("a", Add(1)))
        cluster.run(0.1)
        leader = cluster.leader()
        leader.pause("journal")
        for follower in cluster.followers():
            cluster.cut(follower.id, leader.id)
        unanswered = cluster.spawn(client.ask("a", Add(10)))
        cluster.run(0.001)
        leader.resume()
        leader.pause("consensus")
        cluster.run(0.002)
        for replica in cluster:
            replica.damage_last_batch(in_header=in_header)
        assert not unanswered.done()

        cluster.heal()
        for replica in cluster:
            replica.start()
        assert cluster.complete(unanswered, within_s=5).value == 11
        assert all(replica.said("was torn") for replica in cluster)


def test_a_vote_survives_damage_to_the_last_batch():
    with Cluster("counting:app", fast_path=False) as cluster:
        followers = cluster.followers()
        cluster.leader().kill()
        (winner,) = cluster.run_until(
            lambda: [r for r in followers if r.consensus.lifecycle.leader]
        )
        (voter,) = (replica for replica in followers if replica is not winner)
        term = winner.consensus.raft.term
        winner.kill()
        assert not damage_last_batch(voter)
        voter.start()
        raft = cluster.run_until(lambda: voter.consensus).raft
        assert (raft.term, raft.voted_for) == (term, winner.id)
