"""What a leader has begun without a quorum leaves no trace, and a vote outlasts its leader."""

import pytest
from apps.betting import Market
from simulated_cluster import Cluster, tallies

from leftfold.raft import Membership, RequestVote
from leftfold.runtime.journal.snapshot_store import list_snapshots
from leftfold.runtime.protocol.snapshot_file import read_header


def test_a_snapshot_leaves_out_a_change_of_members_that_is_not_committed():
    with Cluster(tallies()) as cluster:
        cluster.ask(0, tallies().Tally.add(1, b""))
        leader = cluster.leader()
        before = leader.consensus.raft.membership
        cluster.partition(leader)
        cluster.control(leader, "members", operation="remove", id=cluster.followers()[0].id)
        assert leader.consensus.raft.membership.voters != before.voters

        cluster.snapshot(leader)

        _, path = list_snapshots(leader.directory / "snapshots")[-1]
        assert Membership.decode(read_header(path).membership).quorum == before.quorum


@pytest.mark.long
def test_a_leader_that_returns_does_not_wait_for_its_lost_batch():
    with Cluster("apps.betting:app") as cluster:
        leader = cluster.leader()
        cluster.ask("cup", Market.place(0, 9_000))
        cluster.ask("cup", Market.settle("home"))
        for replica in cluster:
            replica.consensus.memory.refusal = "Memory is full."  # This holds the job back.
        cluster.run(0.1)

        cluster.partition(leader)
        last = leader.consensus.raft.log.last
        leader.consensus.memory.refusal = ""
        cluster.run_until(lambda: leader.consensus.raft.log.last > last, "a batch is proposed")
        leader.consensus.memory.refusal = "Memory is full."
        cluster.leader(other_than=leader)
        cluster.heal()
        cluster.converge()
        cluster.transfer(leader)
        assert leader.machine.state.jobs.running
        leader.consensus.memory.refusal = ""

        cluster.run_until(lambda: not leader.machine.state.jobs.running, "the job ends", 5)


def test_a_follower_that_gives_way_to_a_candidate_keeps_its_vote():
    with Cluster(tallies()) as cluster:
        leader = cluster.leader()
        rafts = [replica.consensus.raft for replica in cluster.followers()]
        voter, rival = sorted(rafts, key=lambda raft: raft.voted_for != leader.id)
        term = voter.term
        log_end = rival.log.last, term
        voter.suspect_leader()

        voter.step(RequestVote(rival.id, voter.id, term + 1, *log_end, pre_vote=True))
        voter.step(RequestVote(rival.id, voter.id, term, *log_end, pre_vote=False))  # It is late.

        assert (voter.term, voter.voted_for) == (term, leader.id)
