"""Snapshots are also due by the time that a replay would take, and those change nothing else."""

import json
from types import SimpleNamespace

import pytest
from simulated_cluster import MS, SECOND, Cluster, Refused, build_of

from leftfold.runtime.consensus.admission import memory_room
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.journal.snapshot_store import list_snapshots
from leftfold.runtime.logic import invariant_check
from leftfold.runtime.protocol import slots
from leftfold.tools.replicas import snapshot_request

APP = build_of("""
from leftfold import Actor, App, command, invariant
from simulated_cluster.costs import spend

class Clerk(Actor[int]):
    mood: str = ""
    papers: list[bytes] = []

    @command
    def keep(self, paper: bytes) -> None:
        self.papers.append(paper)

    @command
    def file(self, duration_ns: int) -> None:
        spend(duration_ns)

    @command
    def become(self, mood: str) -> None:
        self.mood = mood

    @command
    def confide(self) -> str:
        return self.mood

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


def grow(cluster, papers):
    for _ in range(papers):
        cluster.ask(0, Clerk.keep(cluster.rng.randbytes(12_000)))


def work_until(cluster, condition):
    for _ in range(1_000):
        if condition():
            return
        cluster.ask(0, Clerk.file(50 * MS))
    pytest.fail("The condition never held.")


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


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize("costs_ns", [(2 * SECOND, 0), (500 * MS, 1500 * MS)])
def test_expensive_snapshots_take_a_tenth_of_the_time(alone, costs_ns):
    alone[1].snapshot_cpu_ns, alone[1].copying_ns = costs_ns
    work(alone, 27)
    assert alone[1].counter("snapshots", "logic") == 1
    work(alone, 3)
    assert alone[1].counter("snapshots", "logic") == 2


@pytest.mark.campaign
def test_none_is_taken_while_memory_is_short(alone):
    memory = alone[1].consensus.memory
    memory.level = memory_room.NO_ROOM_TO_DOUBLE
    work(alone, 12)
    assert not snapshots_of(alone[1])
    memory.level = memory_room.ROOMY
    alone.run_until(lambda: snapshots_of(alone[1]))


@pytest.mark.long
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


@pytest.mark.long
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


@pytest.mark.long
def test_an_invariant_out_of_time_is_unchecked_and_keeps_its_last_verdict(alone, monkeypatch):
    monkeypatch.setattr(invariant_check, "BUDGET_S", 0.3)
    assert check(alone, "brooding") == [0, 1]
    assert alone[1].said("Clerk.is_content went unchecked") and not alone[1].said("broken")
    assert check(alone, "angry") == [1, 0]
    assert check(alone, "brooding") == [1, 1]
    assert check(alone, "calm") == [0, 0]


@pytest.mark.campaign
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


@pytest.mark.long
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


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("has_ended", [False, True])
def test_the_snapshot_command_waits_for_a_regular_snapshot(alone, monkeypatch, has_ended):
    def control(operation):
        name = "snapshot" if operation == slots.CONTROL_SNAPSHOT else "status"
        try:
            return SimpleNamespace(body=json.dumps(alone.control(alone[1], name)))
        except Refused as refusal:
            raise OperatorError(str(refusal)) from None

    clock = SimpleNamespace(sleep=alone.run, monotonic=lambda: alone.now_s)
    monkeypatch.setattr(snapshot_request, "time", clock)
    snapshots, alone[1].child_step_ns = alone[1].consensus.snapshots, SECOND
    snapshots.hold_interim(alone[1].monotonic_ns())
    work(alone, 9)
    alone.run_until(lambda: snapshots.is_interim if has_ended else snapshots.running)

    taken = snapshot_request.take_snapshot(SimpleNamespace(control=control), None)

    assert not snapshots.running and not snapshots.is_interim
    assert snapshots_of(alone[1]) == [taken["index"]]


@pytest.mark.long
@pytest.mark.parametrize("has_interim", [False, True])
def test_they_leave_room_on_disk_for_the_next_regular_one(has_interim):
    def sizes():
        return [path.stat().st_size for path in (replica.directory / "snapshots").iterdir()]

    with Cluster(APP, size=1, peer_address="", disk_reserve_bytes=0) as cluster:
        replica = cluster[1]
        grow(cluster, 100)
        for _ in range(2):
            check(cluster, "calm")
        work(cluster, 10 * has_interim)
        disk_bytes = int(3.7 * max(sizes()))
        replica.disk.snapshot_room = lambda: disk_bytes - sum(sizes())
        work(cluster, 20)
        check(cluster, "calm")
        assert not replica.said("There is no snapshot") and len(snapshots_of(replica)) == 2

        replica.disk.snapshot_room = None
        work(cluster, 10)
        assert len(snapshots_of(replica)) == 3


@pytest.mark.long
def test_a_damaged_one_costs_only_a_longer_replay(alone):
    check(alone, "calm")
    alone.ask(0, Clerk.become("glad"))
    work(alone, 20)
    alone[1].damage_snapshot()
    alone[1].start()
    alone.wait_until_ready()
    assert alone[1].said("A snapshot is damaged") and alone.ask(0, Clerk.confide()) == "glad"


@pytest.mark.long
@pytest.mark.parametrize("calls", range(9))
def test_power_may_fail_while_one_replaces_another(alone, calls):
    replica = alone[1]
    work(alone, 10)
    alone.ask(0, Clerk.become("glad"))
    replica.consensus.snapshots.hold_interim(replica.monotonic_ns())
    work(alone, 9)
    alone.run_until(lambda: replica.consensus.snapshots.running)
    replica.crash_in_disk_call(calls)
    alone.run(1)
    if replica.is_up:
        replica.disk.calls_left = None
        replica.cut_power()
    replica.start()
    alone.wait_until_ready()
    assert replica.counter("snapshot_index") and alone.ask(0, Clerk.confide()) == "glad"


@pytest.mark.long
def test_none_outlives_the_period_of_forgetting():
    settings = {"forget_after_s": 20, "snapshot_replay_s": 0.02}
    with Cluster(APP, size=1, peer_address="", **settings) as cluster:
        replica = cluster[1]
        replica.child_step_ns = 200 * MS
        work(cluster, 5)
        early = {path.name for path in replica.directory.rglob("*.lfs")}
        for _ in range(20):
            work(cluster, 1)
            assert not cluster.control(replica, "status")["forgetting"]["overdue"]
        assert early and early.isdisjoint(path.name for path in replica.directory.rglob("*.lfs"))


@pytest.mark.long
@pytest.mark.parametrize("is_repair", [False, True])
def test_a_transfer_ends_although_it_takes_longer_than_their_interval(is_repair):
    with Cluster(APP, snapshot_replay_s=0.3) as cluster:
        slow = cluster.followers()[0]
        if not is_repair:
            slow.kill()
        grow(cluster, 50)
        for _ in range(2):
            work(cluster, 1)
            for replica in cluster.running:
                cluster.snapshot(replica)
        work(cluster, 1)
        for replica in cluster:
            cluster.network.bytes_per_s[replica.id, slow.id] = 150_000
        if is_repair:
            slow.consensus.repair.begin(cluster.loop.now_ns)
        else:
            slow.start()
        began_s = cluster.now_s
        work_until(cluster, lambda: slow.said("Restarting from" if is_repair else "been received"))
        assert 3 < cluster.now_s - began_s < 15
        cluster.converge(*cluster)
