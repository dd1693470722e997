"""Jobs on whole replicas: through faults and upgrades, and while they have to wait."""

import random
from pathlib import Path

import pytest
from apps import betting
from apps.betting import Bet, Market
from simulated_cluster import Cluster, build_of

from leftfold.actors.system_messages.system_requests import NO_KEY, KeepHold, ReleaseHold

SOURCE = Path(betting.__file__).read_text()


def payments(replica):
    machine = replica.machine
    id = next(id for id, actor in machine.app.actor_types.items() if actor.name == "Bet")
    return [bet.payments for bet in machine.state.actors[id].values()]


def progress(replica):
    return [job.progress() for job in replica.machine.state.jobs]


@pytest.mark.campaign
@pytest.mark.parametrize("seed", range(2))
def test_each_bet_is_paid_once_through_faults_snapshots_and_an_upgrade(seed, monkeypatch):
    monkeypatch.setattr("leftfold.actors.machine.jobs.pacing.PACE_MAX", 3)
    rng, first, bets = random.Random(seed), build_of(SOURCE), 6_000
    with Cluster(first, seed=seed) as cluster:
        cluster.ask("cup", first.Market.place(0, bets))
        cluster.ask("cup", first.Market.settle("home"))
        for _ in range(4):
            cluster.run(rng.uniform(0, 0.03))
            leader = cluster.leader()
            rng.choice([leader.kill, leader.cut_power])()
            cluster.snapshot(cluster.leader())
            leader.start()
        second = cluster.upgrade(SOURCE.replace("2 * self.cents", "3 * self.cents"))
        assert progress(cluster.leader())[0].left, "the faults came too late"
        monkeypatch.undo()

        cluster.run_until(lambda: not cluster[1].machine.state.jobs.running, within_s=300)
        cluster.converge()

        assert cluster.query("cup", second.Market.ended()) == [(bets, 0, 0, 0, 0)]
        assert all(payments(replica) == [1] * bets for replica in cluster)


def test_clients_are_served_between_batches_and_an_idle_cluster_writes_none():
    with Cluster("apps.betting:app") as cluster:
        cluster.ask("cup", Market.place(0, 9_000))
        cluster.ask("cup", Market.settle("home"))
        cluster.ask("league", Market.place(9_000, 1))
        leader = cluster.leader()
        assert 0 < progress(leader)[0].left

        # Each batch follows the last at once, without waiting for a tick or a client.
        cluster.run_until(lambda: not leader.machine.state.jobs.running, within_s=0.2)
        cluster.run(10)
        applied = leader.applied
        cluster.run(5)

        assert leader.applied == applied
        assert leader.counter("jobs_running", "logic") == 0


def test_a_job_waits_for_an_exporter():
    with Cluster("apps.betting:app") as cluster:
        cluster.ask("cup", Market.place(0, 5_000))
        cluster.ask(NO_KEY, KeepHold("slow", (1, 0, 0), True, None, 100_000, 10**15))
        cluster.ask("cup", Market.settle("home"))
        cluster.run(5)
        leader = cluster.leader()
        assert 0 < progress(leader)[0].done < 1_000
        assert not leader.machine.state.streams.holds["slow"].dropped
        assert leader.counter("job_visits_left", "logic") == progress(leader)[0].left

        cancelled = cluster.ask("cup", Market.settle("away"))
        cluster.ask("cup", Market.stop())
        cluster.run_until(lambda: cancelled in leader.machine.state.jobs.ended)
        cluster.ask(NO_KEY, ReleaseHold("slow"))

        cluster.run_until(lambda: max(job.done for job in progress(leader)) == 5_000)


def test_only_a_job_that_frees_memory_runs_while_that_is_full():
    with Cluster("apps.betting:app") as cluster:
        cluster.ask("cup", Market.place(0, 9_000))
        cluster.ask("old", Market.place(9_000, 100))
        cluster.ask("cup", Market.settle("home"))
        leader = cluster.leader()
        leader.consensus.memory.refusal = "Memory is full."
        cluster.ask("old", Market.clear())
        cluster.run(2)
        paying, clearing = sorted(progress(leader), key=lambda job: job.id)
        assert paying.left and not clearing.left

        leader.consensus.memory.refusal = ""

        cluster.run_until(lambda: not leader.machine.state.jobs.running)
        assert cluster.query(0, Bet.paid()) == 1


def test_a_job_waits_while_the_disk_is_full():
    with Cluster("apps.betting:app", size=1, peer_address="") as cluster:
        cluster.ask("cup", Market.place(0, 9_000))
        cluster.ask("cup", Market.settle("home"))
        compaction = cluster[1].consensus.compaction
        compaction.refusal = b"The disk is full."
        cluster.run(2)
        assert progress(cluster[1])[0].left

        compaction.refusal = None

        cluster.run_until(lambda: not progress(cluster[1])[0].left)
