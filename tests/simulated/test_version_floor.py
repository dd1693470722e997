"""No cluster serves under a version below the floor, whatever its log and its voters' builds are."""

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.builds import Loader

from leftfold.actors.protocol.rules import NEWEST, OLDEST_LIVE

SOURCE = """
from leftfold import App, Command, actor, handler, message

@message(id=2)
class Total:
    number: int

@message(id=1)
class Add(Command[Total]):
    number: int

@actor(id=1, key=str)
class Sum:
    total: {total} = {zero}

    @handler
    def add(self, command: Add, context) -> Total:
        self.total += command.number * {factor}
        return Total(self.total)

app = App(actors=[Sum], scratch=[])
"""


def summing(factor=1):
    return build_of(SOURCE.format(total="int", zero=0, factor=factor))


def refused():
    """It cannot read the stored totals."""
    return build_of(SOURCE.format(total="list[str]", zero="[]", factor=1))


def add(cluster, number):
    return cluster.ask("a", summing().Add(number)).number


def versions(cluster):
    return {replica.machine.active_rules.version for replica in cluster.running}


def store_old_data(cluster):
    assert add(cluster, 5) == 5
    cluster.converge()
    for replica in cluster:
        replica.kill()


def test_founders_with_different_code_serve_nothing_until_they_agree():
    with Cluster(summing(), start=False) as cluster:
        for replica, factor in zip(cluster, (1, 1, 2), strict=True):
            replica.start(summing(factor))
        leader = cluster.leader()
        waiting = cluster.spawn(cluster.client().__aenter__())
        cluster.run(1)

        (warning,) = leader.said("serves no requests until all voters")
        assert warning.count("has build") == 3
        assert leader.counter("commands") == 0

        cluster.restart(cluster[3], summing())
        cluster.complete(waiting)
        assert add(cluster, 5) == 5
        cluster.converge()
        assert versions(cluster) == {NEWEST}


@pytest.mark.parametrize("rules", [2, 5, 9, 14])
@pytest.mark.parametrize("size", [1, 3])
def test_old_data_comes_up_to_the_newest_version_by_itself(rules, size):
    with Cluster(summing().with_rules(rules), size) as cluster:
        store_old_data(cluster)
        for replica in cluster:
            replica.start(summing())
        cluster.wait_until_ready()

        assert add(cluster, 1) == 6
        cluster.converge()
        assert versions(cluster) == {NEWEST}


@pytest.mark.parametrize("obstacle", ["differ", "absent", "refused"])
def test_the_active_build_moves_to_the_floor_if_no_other_can_take_over(obstacle):
    builds = {
        "differ": [summing(2), summing(2), summing(3)],
        "absent": [summing(2), summing(2)],
        "refused": [refused()] * 3,
    }[obstacle]
    with Cluster(summing().with_rules(5)) as cluster:
        store_old_data(cluster)
        for replica, build in zip(cluster, builds, strict=False):
            replica.start(build)
        cluster.wait_until_ready()

        assert add(cluster, 1) == 6
        cluster.converge()
        assert versions(cluster) == {OLDEST_LIVE}


def test_a_rollback_to_old_code_keeps_the_version():
    with Cluster(summing().with_rules(5)) as cluster:
        store_old_data(cluster)
        for replica in cluster:
            replica.start(summing(10))
        cluster.wait_until_ready()
        assert add(cluster, 1) == 15

        cluster.control(cluster.leader(), "upgrade", operation="back")

        assert add(cluster, 1) == 16
        cluster.converge()
        assert versions(cluster) == {NEWEST}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(12))
def test_crashes_during_the_first_entries_on_old_data_lose_nothing(seed):
    rules = (2, 5, 6, 8, 11, 14)[seed % 6]
    with Cluster(summing().with_rules(rules), seed=seed) as cluster:
        store_old_data(cluster)
        cluster[3].build = summing(2) if seed % 2 else summing()
        cluster[1].build = cluster[2].build = summing()
        for replica in cluster:
            replica.start()
        rng = cluster.rng
        for _ in range(4):
            victim = rng.choice(list(cluster))
            victim.crash_in_disk_call(rng.randrange(6), power=rng.random() < 0.5)
            cluster.run(rng.uniform(0.1, 0.6))
            victim.disk.calls_left = None
            if not victim.is_up:
                victim.start()
        cluster.wait_until_ready()

        assert add(cluster, 1) == 6
        reached = {OLDEST_LIVE if seed % 2 else NEWEST}
        cluster.run_until(lambda: versions(cluster) == reached, "the version has risen")
        cluster.converge()


def test_old_code_that_cannot_reach_the_floor_waits_for_corrected_code(monkeypatch):
    load = Loader.load

    def load_with_new_meaning(loader, record):
        app = load(loader, record)
        return refused().app if app is summing().app and record.rules >= OLDEST_LIVE else app

    monkeypatch.setattr(Loader, "load", load_with_new_meaning)
    with Cluster(summing().with_rules(5)) as cluster:
        store_old_data(cluster)
        for replica in cluster:
            replica.start(summing())
        leader = cluster.leader()
        cluster.run(2)
        last_index = leader.machine.state.index
        cluster.run(2)

        (warning,) = leader.said(f"cannot move from cluster version 5 to {OLDEST_LIVE}")
        assert "total" in warning
        assert versions(cluster) == {5}
        assert leader.machine.state.index == last_index

        for replica in list(cluster):
            cluster.restart(replica, summing(2))
        cluster.wait_until_ready()
        assert add(cluster, 1) == 7
        cluster.converge()
        assert versions(cluster) == {NEWEST}
