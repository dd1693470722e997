"""`leftfold upgrade --back` and `--now` have the replicas prepare their state. The command itself runs
here, against a simulated cluster."""

import random
from types import SimpleNamespace

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.cluster import Refused
from simulated_cluster.slow_preparation import one_slice_per_request

from leftfold.actors.protocol.error_texts import values_dropped
from leftfold.actors.releases.converting import preparation
from leftfold.runtime.consensus import preparations
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.logic import preparer
from leftfold.runtime.protocol.slots import CONTROL_STATUS, CONTROL_UPGRADE
from leftfold.tools.commands import upgrade as command

FIRST = """
from datetime import timedelta
from leftfold import Actor, App, command, index, timer

class Tally(Actor[int]):
    count: int = index(0, ordered=True)
    seat: int | None = index(None, unique=True)
    # more

    @command
    def add(self) -> int:
        self.count += 1
        return self.count

    @command
    def sit(self, seat: int) -> None:
        self.seat = seat

    @command
    def fill(self, count: int) -> None:
        for key in range(count):
            Tally.at(key).count += 1

app = App(actors=[Tally])
"""
SECOND = FIRST.replace(", unique=True", "").replace(
    "# more",
    """stars: int = 0

    @command
    def star(self) -> None:
        self.stars += 1
        self.context.set_timer(Tally.fade(), after=timedelta(days=1))

    @command
    def rate(self, stars: int) -> None:
        self.stars = stars

    @timer
    def fade(self) -> None:
        self.stars -= 1""",
)
ACTORS = 120

pytestmark = pytest.mark.campaign


class Operator:
    """Runs the command. `meanwhile` is called whenever it sleeps."""

    def __init__(self, cluster):
        self.cluster, self.meanwhile, self.slept_s = cluster, lambda: None, 0
        self.unprepared = []
        """For each switch that was requested, how many actors the leader had left to convert."""

    def ask(self, replica, control, **body):
        if "operation" in body:
            begun = replica.machine.preparation
            self.unprepared.append(begun.backlog if begun else ACTORS)
        name = {CONTROL_STATUS: "status", CONTROL_UPGRADE: "upgrade"}[control]
        try:
            return self.cluster.control(replica, name, **body)
        except (Refused, OSError) as error:
            raise OperatorError(str(error)) from error

    def find_leader(self, addresses=()):
        leader = self.cluster.leader()
        return leader, self.cluster.control(leader, "members")

    def sleep(self, seconds):
        self.slept_s += seconds
        self.cluster.run(seconds)
        self.meanwhile()

    def switch(self, operation, drop_values=False, drop_actors=None):
        return command._switch([], *self.find_leader(), operation, drop_values, drop_actors)[1]


@pytest.fixture
def operator(request, monkeypatch):
    """The second build is active, and each request of the leader lets logic do one slice."""
    with Cluster(build_of(FIRST), seed=getattr(request, "param", 0)) as cluster:
        operator = Operator(cluster)
        operator.first, operator.second = build_of(FIRST), cluster.upgrade(SECOND)
        cluster.ask(0, operator.second.Tally.fill(ACTORS))
        cluster.converge()
        monkeypatch.setattr(preparation, "SMALL_ACTORS", 10)
        monkeypatch.setattr(preparer, "SLICE_ACTORS", 8)
        one_slice_per_request(monkeypatch)
        monkeypatch.setattr(command, "ask", operator.ask)
        monkeypatch.setattr(command, "find_leader", operator.find_leader)
        clock = SimpleNamespace(sleep=operator.sleep, monotonic=lambda: operator.slept_s)
        monkeypatch.setattr(command, "time", clock)
        yield operator
        cluster.converge()


def is_active(cluster, build):
    cluster.converge()
    return all(replica.machine.app.written is build.app for replica in cluster)


@pytest.mark.long
def test_a_rollback_and_its_return_use_the_prepared_copies(operator):
    cluster, copies = operator.cluster, {}

    def note_copies():
        for begun in filter(None, (replica.machine.preparation for replica in cluster)):
            copies.update({id(copy.instances): copy for copy in begun.copies.values()})

    operator.meanwhile = note_copies
    for operation, build in ("back", operator.first), ("now", operator.second):
        copies.clear()
        members = operator.switch(operation)

        assert is_active(cluster, build) and not command._preparing(members)
        assert {id(table) for r in cluster for table in r.machine.state.actors.values()} == {
            *copies
        }
    assert operator.unprepared == [0, 0]


@pytest.mark.long
def test_the_verdict_on_lost_values_is_that_of_the_direct_conversion(operator):
    cluster = operator.cluster
    cluster.ask(3, operator.second.Tally.star())
    cluster.control(cluster.leader(), "upgrade", operation="back")
    cluster.run_until(lambda: all(replica.machine.refused_build for replica in cluster))
    cluster.converge()
    direct = cluster.leader().machine.refused_build

    with pytest.raises(
        OperatorError, match=r"stars is gone.*fade.*--back --drop-values"
    ) as refusal:
        operator.switch("back")
    assert values_dropped(direct) in str(refusal.value)
    assert not operator.unprepared and cluster.leader().machine.preparation.backlog > ACTORS // 2
    assert is_active(cluster, operator.second)

    operator.switch("back", drop_values=True)
    assert is_active(cluster, operator.first) and operator.unprepared == [0]
    assert all(replica.said("Values were dropped") for replica in cluster)


@pytest.mark.long
def test_a_forecast_does_not_outlast_its_data(operator):
    cluster = operator.cluster
    cluster.ask(3, operator.second.Tally.rate(1))
    with pytest.raises(OperatorError, match="stars is gone"):
        operator.switch("back")

    cluster.ask(3, operator.second.Tally.rate(0))
    operator.switch("back")

    assert is_active(cluster, operator.first)


@pytest.mark.long
def test_a_rollback_that_cannot_load_the_state_is_refused_without_an_entry(operator):
    cluster, tally = operator.cluster, operator.second.Tally
    for key in 1, 2:
        cluster.ask(key, tally.sit(7))

    with pytest.raises(OperatorError, match=r"cannot load the state: .*seat"):
        operator.switch("back")
    assert not operator.unprepared and is_active(cluster, operator.second)

    cluster.ask(2, tally.sit(8))
    operator.switch("back")
    assert is_active(cluster, operator.first) and operator.unprepared == [0]


@pytest.mark.long
def test_a_rollback_drops_the_actors_of_a_named_class_and_counts_them(operator):
    cluster = operator.cluster
    lamp = "class Lamp(Actor[int]):\n    @command\n    def light(self) -> None: ...\n"
    third = cluster.upgrade(SECOND.replace("app = App(actors=[", f"{lamp}app = App(actors=[Lamp, "))
    cluster.run_until(
        lambda: all(r.is_ready and r.machine.app.written is third.app for r in cluster)
    )
    cluster.ask(1, third.Lamp.light())
    with pytest.raises(OperatorError, match=r"has 1 actor.*--drop-actors Lamp"):
        operator.switch("back", drop_values=True)
    with pytest.raises(OperatorError, match="names of their classes"):
        operator.switch("back", drop_actors="Lamp")

    operator.switch("back", drop_actors=["Lamp"])

    assert is_active(cluster, operator.second) and operator.unprepared[-1] == 0
    assert cluster.control(cluster.leader(), "status")["build_dropped"] == "1 Lamp actor"


@pytest.mark.long
def test_a_small_state_rolls_back_at_once(operator, monkeypatch):
    monkeypatch.setattr(preparation, "SMALL_ACTORS", 1_000)
    operator.switch("back")
    assert operator.slept_s < 2 * command.POLL_S and is_active(operator.cluster, operator.first)


@pytest.mark.long
def test_a_preparation_that_never_ends_is_given_up(operator, monkeypatch):
    monkeypatch.setattr(preparer.Preparer, "_is_due", False)
    monkeypatch.setattr(command, "STALLED_S", 1)
    for operation, build in ("back", operator.first), ("now", operator.second):
        operator.switch(operation)
        assert is_active(operator.cluster, build)


@pytest.mark.long
def test_now_does_not_wait_for_the_preparation_of_a_rollout(operator, monkeypatch):
    monkeypatch.setattr(preparer.Preparer, "_is_due", False)
    cluster = operator.cluster
    third = cluster.build = build_of(SECOND.replace("-= 1", "-= 2"))
    for replica in [*cluster.followers(), cluster.leader()]:
        cluster.restart(replica, third)
    cluster.run_until(lambda: all(r.is_ready and r.machine.preparation for r in cluster))

    operator.switch("now")

    assert operator.slept_s < 2 * command.POLL_S and is_active(cluster, third)


@pytest.mark.long
def test_an_interrupted_command_changes_nothing(operator):
    cluster = operator.cluster
    assert not operator.ask(cluster.leader(), CONTROL_UPGRADE, prepare="back")["is_over"]
    cluster.run_until(lambda: all(replica.machine.preparation for replica in cluster))
    cluster.run(preparations.UNASKED_NS / 1e9 + 1)
    assert not any(replica.machine.preparation for replica in cluster)
    assert is_active(cluster, operator.second)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("operator", range(4), indirect=True)
def test_the_leader_and_a_follower_are_killed_while_they_prepare(operator):
    cluster, added = operator.cluster, []
    rng = random.Random(cluster.rng.random())
    victims = [lambda: rng.choice(cluster.followers()), cluster.leader]

    def disturb():
        if not victims:
            return
        added.append(rng.randrange(ACTORS))
        cluster.ask(added[-1], operator.second.Tally.add())
        if len(added) % 4 == 0:
            victim = victims.pop()()
            cluster.run_until(lambda: victim.is_ready)
            rng.choice([victim.kill, victim.cut_power])()
            cluster.run(rng.random())
            victim.start(operator.second)

    operator.meanwhile = disturb
    operator.switch("back")

    assert not victims and operator.unprepared[0] < preparer.SLICE_ACTORS
    assert is_active(cluster, operator.first)
    for key in set(added):
        assert cluster.ask(key, operator.first.Tally.add()) == 2 + added.count(key)
