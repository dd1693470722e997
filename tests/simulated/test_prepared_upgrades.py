"""Replicas prepare their state before a build takes effect, and agree whatever happens to them
meanwhile."""

import random

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.slow_preparation import one_slice_per_request

from leftfold.actors.releases.converting import preparation
from leftfold.actors.system_messages.operator_requests import (
    Attribution,
    Correct,
    PrepareCorrection,
)
from leftfold.actors.system_messages.system_requests import NO_KEY
from leftfold.runtime.consensus import preparations
from leftfold.runtime.consensus.admission import memory_room
from leftfold.runtime.logic import preparer

FIRST = """
from leftfold import Actor, App, Fields, command, index, query, upcast

class Tally(Actor[int]):
    count: int = index(0, ordered=True)
    # fields

    @command
    def add(self) -> int:
        self.count += 1
        return self.count

    @command
    def fill(self, count: int) -> None:
        for key in range(count):
            Tally.at(key).count += 1

    @command
    def leave(self) -> None:
        self.context.delete()

app = App(actors=[Tally])
"""
SECOND = FIRST.replace("[int])", "[int], version=1)").replace(
    "# fields",
    """share: int = index(0)

    @query
    def alike(self) -> list[int]:
        return [tally.key for tally in Tally.find(count=self.count, share=self.share)]

    @upcast(from_version=0)
    @staticmethod
    def with_share(fields: Fields) -> Fields:
        return {**fields, "share": 1_000 // (fields["count"] - 50)}""",
)
ACTORS = 120


@pytest.fixture(autouse=True)
def slow_preparation(monkeypatch):
    """One slice for each request of the leader, so that a preparation takes simulated time."""
    monkeypatch.setattr(preparation, "SMALL_ACTORS", 10)
    monkeypatch.setattr(preparer, "SLICE_ACTORS", 8)
    one_slice_per_request(monkeypatch)


def roll_out(cluster):
    cluster.ask(0, build_of(FIRST).Tally.fill(ACTORS))
    second = cluster.build = build_of(SECOND)
    for replica in [*cluster.followers(), cluster.leader()]:
        cluster.restart(replica, second)
    return second


def is_active(cluster, build):
    return all(r.is_ready and r.machine.app.written is build.app for r in cluster.running)


def members(cluster):
    return cluster.control(cluster.leader(), "members")


@pytest.mark.long
def test_the_old_build_serves_until_a_majority_is_prepared():
    first = build_of(FIRST)
    with Cluster(first) as cluster:
        second = roll_out(cluster)
        cluster.run(1)
        assert cluster.ask(5, first.Tally.add()) == 2 and is_active(cluster, first)
        for member in members(cluster)["members"]:
            assert member["preparation"]["stage"] == "preparing"
            assert 0 < member["preparation"]["percent"] < 100
        copies = {
            r.machine.preparation.copies[r.machine.app.actor_type(first.Tally).id] for r in cluster
        }

        cluster.run_until(lambda: is_active(cluster, second))

        cluster.converge()
        used = [next(iter(replica.machine.state.actors.values())) for replica in cluster]
        assert {id(table) for table in used} == {id(copy.instances) for copy in copies}
        assert [member["preparation"] for member in members(cluster)["members"]] == [None] * 3


@pytest.mark.long
def test_a_build_that_cannot_read_the_state_waits_for_an_operator():
    first = build_of(FIRST)
    with Cluster(first) as cluster:
        for _ in range(49):
            cluster.ask(3, first.Tally.add())
        second = roll_out(cluster)
        cluster.run_until(lambda: all(replica.machine.refused_build for replica in cluster))
        assert cluster.leader().said("is not activated") and is_active(cluster, first)
        assert cluster.leader().said("with corrected code")
        assert all("ZeroDivisionError" in replica.machine.refused_build for replica in cluster)

        cluster.ask(3, first.Tally.add())
        for replica in [*cluster.followers(), cluster.leader()]:
            cluster.restart(replica, second)
        cluster.run(5)
        assert is_active(cluster, first)
        assert "refused earlier" in cluster.control(cluster.leader(), "status")["build_refusal"]
        assert all(replica.counter("build_refused", "logic") for replica in cluster)

        cluster.control(cluster.leader(), "upgrade", operation="now")

        cluster.run_until(lambda: is_active(cluster, second))
        cluster.converge()


@pytest.mark.long
def test_a_strict_release_counts_what_it_drops_at_the_switch():
    noting = FIRST.replace("# fields", "note: int = 0").replace("self.count += 1", "self.note = 1")
    named = FIRST.replace("[int])", "[int], removed=['note'])")
    first = build_of(noting)
    second = build_of(named.replace("[Tally]", "[Tally], strict_releases=True"))
    with Cluster(first) as cluster:
        cluster.ask(0, first.Tally.fill(ACTORS))
        cluster.ask(0, first.Tally.add())
        for replica in [*cluster.followers(), cluster.leader()]:
            cluster.restart(replica, second)
        cluster.run_until(lambda: all(replica.machine.preparation for replica in cluster))
        cluster.ask(0, first.Tally.leave())
        cluster.ask(1, first.Tally.add())
        cluster.ask(2, first.Tally.add())

        cluster.run_until(lambda: is_active(cluster, second))

        cluster.converge()
        assert all(replica.said("drops Tally.note, in 2 Tally actors") for replica in cluster)


@pytest.mark.long
def test_the_copy_is_freed_when_a_voter_goes_back():
    first = build_of(FIRST)
    with Cluster(first) as cluster:
        roll_out(cluster)
        cluster.run_until(lambda: all(replica.machine.preparation for replica in cluster))
        cluster.restart(cluster.followers()[0], first)

        cluster.run(preparations.UNASKED_NS / 1e9 + 1)

        assert not any(replica.machine.preparation for replica in cluster)
        assert is_active(cluster, first)


@pytest.mark.long
def test_without_memory_the_state_is_converted_at_the_switch(monkeypatch):
    monkeypatch.setattr(preparations, "ROOMY", memory_room.NO_ROOM_TO_DOUBLE)
    with Cluster(build_of(FIRST)) as cluster:
        second = roll_out(cluster)
        cluster.run_until(lambda: is_active(cluster, second), within_s=1)
        assert cluster.leader().said("no memory to prepare")


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.campaign) for seed in range(1, 8))]
)
def test_replicas_that_are_killed_while_they_prepare_agree(seed):
    first, rng = build_of(FIRST), random.Random(seed)
    with Cluster(first, seed=seed) as cluster:
        second = roll_out(cluster)
        for victim in rng.sample(list(cluster), 3)[: rng.randint(1, 3)]:
            cluster.run_until(lambda victim=victim: victim.is_ready and victim.machine.preparation)
            for _ in range(5):
                command = rng.choice([first.Tally.add, first.Tally.leave])
                cluster.ask(rng.randrange(ACTORS), command())
                cluster.run(0.1)
            rng.choice([victim.kill, victim.cut_power])()
            cluster.run(rng.random())
            victim.start(second)
            if is_active(cluster, second) or any(
                r.machine.app.written is second.app for r in cluster.running if r.is_ready
            ):
                break

        cluster.run_until(lambda: is_active(cluster, second))

        cluster.ask(1, second.Tally.add())
        cluster.converge()


@pytest.mark.long
def test_a_correction_during_the_preparation_reaches_the_new_build_and_its_indexes():
    first = build_of(FIRST)
    with Cluster(first) as cluster:
        second = roll_out(cluster)
        cluster.run(1)
        assert all(replica.machine.preparation for replica in cluster)

        for key in 0, ACTORS - 1:  # The first was copied already, and the last was not.
            prepared = cluster.query(NO_KEY, PrepareCorrection("Tally", f"{key}", ["count=60"], []))
            why = Attribution("set Tally", "ann@desk", "miscounted")
            cluster.ask(NO_KEY, Correct(why, prepared.changes, prepared.key, prepared.type_id))
        assert is_active(cluster, first)
        cluster.run_until(lambda: is_active(cluster, second))

        cluster.converge()
        assert cluster.query(0, second.Tally.alike()) == [0, ACTORS - 1]
