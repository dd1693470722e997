"""Snapshots are also due by the time that a replay would take, and those change nothing else."""

import pytest
from simulated_cluster import MS, SECOND, Cluster, Refused, build_of

from leftfold.runtime.consensus.admission import memory_room
from leftfold.runtime.journal.snapshot_store import list_snapshots
from leftfold.runtime.logic import invariant_check
from leftfold.runtime.protocol import slots

APP = build_of("""
from leftfold import Actor, App, command, invariant
from simulated_cluster.costs import spend

class Clerk(Actor[int]):
    mood: str = ""

    @command
    def file(self, duration_ns: int) -> None:
        spend(duration_ns)

    @command
    def become(self, mood: str) -> None:
        self.mood = mood

    @invariant
    def is_content(self) -> bool:
        while self.mood == "brooding":
            pass
        return self.mood != "angry"

app = App(actors=[Clerk])
""")
Clerk = APP.Clerk


def work(cluster, seconds):
    for _ in range(int(4 * seconds)):
        cluster.ask(0, Clerk.file(250 * MS))


def snapshots_of(replica):
    return [index for index, _ in list_snapshots(replica.directory / "snapshots")]


def verdicts(replica):
    return [replica.counter(f"{kind}_invariants", "logic") for kind in ("broken", "unchecked")]


def check(cluster, mood):
    cluster.ask(0, Clerk.become(mood))
    cluster.snapshot(cluster[1])
    cluster.run(0.5)
    return verdicts(cluster[1])


@pytest.fixture
def alone():
    with Cluster(APP, size=1, peer_address="") as cluster:
        yield cluster


def test_a_restart_is_short_and_takes_as_long_as_estimated(alone):
    replica = alone[1]
    work(alone, 38)
    alone.run(0.5)
    assert replica.counter("snapshots", "logic") == 4
    estimate_s = replica.counter("restart_estimate_ms") / 1000
    replica.cut_power()
    began_s = alone.now_s
    replica.start()
    alone.wait_until_ready()
    assert 5 < estimate_s < 10
    assert alone.now_s - began_s == pytest.approx(estimate_s - 1, abs=0.5)


def test_dear_snapshots_are_taken_less_often(alone):
    alone[1].snapshot_cpu_ns = 4 * SECOND
    work(alone, 27)
    assert alone[1].counter("snapshots", "logic") == 1
    work(alone, 3)
    assert alone[1].counter("snapshots", "logic") == 2


def test_none_is_taken_while_memory_is_short(alone):
    memory = alone[1].consensus.memory
    memory.level = memory_room.NO_ROOM_TO_DOUBLE
    work(alone, 12)
    assert not snapshots_of(alone[1])
    memory.level = memory_room.ROOMY
    alone.run_until(lambda: snapshots_of(alone[1]))


def test_the_log_and_its_starting_points_stay(alone):
    replica = alone[1]
    for _ in range(2):
        check(alone, "calm")
    regular = snapshots_of(replica)
    work(alone, 30)
    assert snapshots_of(replica) == [*regular, replica.counter("snapshot_index")]
    assert replica.counter("log_first_index") == regular[0] + 1
    assert not list(replica.directory.glob("kept/*/*.lfs"))
    check(alone, "calm")
    assert replica.counter("log_first_index") == regular[1] + 1


def test_a_slow_check_of_the_invariants_is_neither_ended_nor_waited_for(alone):
    replica = alone[1]
    replica.holds_children = True
    assert check(alone, "angry") == [0, 0]
    alone.ask(0, Clerk.become("calm"))
    work(alone, 20)
    assert replica.counter("snapshots", "logic") == 3 and replica.logic.snapshots.regular.pid
    replica.holds_children = False
    alone.run(1)
    assert verdicts(replica) == [1, 0]


def test_an_invariant_out_of_time_is_unchecked_and_keeps_its_last_verdict(alone, monkeypatch):
    monkeypatch.setattr(invariant_check, "BUDGET_S", 0.3)
    assert check(alone, "brooding") == [0, 1]
    assert alone[1].said("Clerk.is_content went unchecked") and not alone[1].said("broken")
    assert check(alone, "angry") == [1, 0]
    assert check(alone, "brooding") == [1, 1]
    assert check(alone, "calm") == [0, 0]


def test_an_operators_snapshot_goes_before_the_next_interim_one(alone):
    replica = alone[1]
    replica.child_step_ns = 2 * SECOND
    while not replica.consensus.snapshots.running:
        work(alone, 0.25)
    with pytest.raises(Refused, match=slots.AFTER_INTERIM):
        alone.control(replica, "snapshot")
    work(alone, 20)
    assert replica.counter("snapshots", "logic") == 1
    assert alone.control(replica, "snapshot")["new"]


def test_replicas_take_turns_and_an_absent_one_catches_up_from_the_log():
    with Cluster(APP, snapshot_replay_s=4) as cluster:
        absent = cluster.followers()[0]
        absent.kill()
        work(cluster, 12)
        assert len({replica.counter("snapshot_index") for replica in cluster.running}) == 2
        assert not cluster.leader().consensus.divergence.state_checks.own
        absent.start()
        cluster.converge(*cluster)
        assert not absent.said("leader's snapshot")
