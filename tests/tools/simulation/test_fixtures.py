"""`simulate` starts from what a fixture has prepared, and prints tests that run without it."""

from datetime import UTC, datetime, timedelta
from typing import Any, Literal
from uuid import UUID

import pytest
from planted import cents, euros

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
    GaveUp,
    Rejected,
    Returned,
    command,
    effect,
    on_result,
    query,
    returned,
    timer,
)
from leftfold.actors.limits import Limits
from leftfold.actors.simulation import guidance, steps
from leftfold.actors.simulation.fixtures import starting_from
from leftfold.actors.simulation.steps import Setup, Upgrade
from leftfold.testing import BrokenInvariant, Scenario, SimulationFailed, carry, simulate

pytestmark = pytest.mark.filterwarnings("ignore:simulate has not tested")


@effect
class Weigh(Effect[bool]):
    pass


class Counter(Actor[str]):
    @command
    def accept(self, password: str) -> UUID:
        if password[::-1] != "emases":
            raise Rejected("wrong password")
        id = self.context.uuid()
        Parcel.at(id).register()
        return id

    @command
    def inspect_all(self) -> None:
        self.context.for_each(Parcel.inspect())

    @query
    def is_open(self) -> bool:
        return True


class Parcel(Actor[UUID]):
    stage: str = "new"
    inspections: int = 0

    @command(creates=True, internal=True)
    def register(self) -> None:
        self.context.start(Weigh())
        self.context.set_timer(Parcel.leave(), after=timedelta(hours=1))

    @on_result
    def weighed(self, weigh: Weigh, result: bool | GaveUp) -> None:
        if result is True:
            self.stage = "weighed"

    @command(internal=True)
    def inspect(self) -> None:
        self.inspections += 1

    @timer
    def leave(self) -> None:
        self.stage = "gone"

    @command
    def withdraw(self) -> None:
        if self.stage != "weighed":
            raise Rejected("not now")
        self.stage = "lost"


def none_is_lost() -> bool:
    return all(parcel.stage != "lost" for parcel in Parcel.all())


@pytest.fixture
def app():
    """It cannot be imported, so no process is started to save a log."""
    return App(actors=[Counter, Parcel])


def send_a_parcel(fold):
    counter = fold.at(Counter, "north", caller="ann")
    counter.inspect_all()
    id = counter.accept("sesame")
    fold.finish(fold.effects[0], True)
    return id


def failure_of(app, start, **options):
    with pytest.raises(SimulationFailed) as raised:
        simulate(app, start=start, determinism=False, **options)
    return raised.value


def run_test(text, app):
    names = {"app": app}
    exec(text, names)  # noqa: S102
    return next(value for name, value in names.items() if name.startswith("test_"))()


def printed_and_run(fixture, app):
    """The scenario that the printed steps of a fixture leave."""
    setup = starting_from(fixture, Setup(app, None, (), None))
    source = steps.write_test(setup.fixture, setup, lambda *_: "app")
    source.lines.append("return scenario")
    return run_test(source.function("test_it"), app)


@pytest.mark.long
def test_a_search_leaves_the_fixture_midway_and_shrinks_its_steps(app):
    fold = Folded(app, seed=7, now=datetime(2031, 5, 1, tzinfo=UTC))
    send_a_parcel(fold)
    fold.advance(timedelta(hours=2))
    digest = fold.machine.state_digest()

    failure = failure_of(app, fold, invariants=[none_is_lost])

    assert len(failure.history) == 3
    assert "seed=7, time_ns=1_935_360_000_000_000_000" in failure.test
    with pytest.raises(BrokenInvariant, match="none_is_lost"):
        run_test(failure.test, app)
    assert fold.machine.state_digest() == digest


@pytest.mark.long
@pytest.mark.parametrize("year", [2020, 2031])
def test_the_replay_in_another_process_starts_at_the_fixtures_time(year, tmp_path):
    now = datetime(year, 5, 1, tzinfo=UTC)
    for fold in Folded(cents.app, now=now), Scenario(cents.app, now=now):
        fold.check_replay()
        simulate(cents.app, start=fold, histories=2, directory=tmp_path)


@pytest.mark.campaign
def test_an_invariant_that_the_fixture_itself_breaks_is_reported(app):
    fold = Folded(app)
    fold.at(Parcel, send_a_parcel(fold)).withdraw()

    failure = failure_of(app, fold, invariants=[none_is_lost], histories=1, steps_max=1)

    assert len(failure.history) == 3


@pytest.mark.long
def test_the_invariants_of_a_scenario_are_checked(app):
    scenario = Scenario(app, invariants=[none_is_lost])
    send_a_parcel(scenario)

    assert "none_is_lost" in str(failure_of(app, scenario, steps_max=2))


@pytest.mark.filterwarnings("ignore::leftfold.testing.AppWarning")
@pytest.mark.parametrize("cls", [Folded, Scenario])
def test_the_printed_steps_write_the_same_log(app, cls):
    fold = cls(app, limits=Limits(actors_max=100))
    send_a_parcel(fold)
    counter = fold.at(Counter, "north")
    fold.at(Counter, "north", caller="reader").is_open()
    with pytest.raises(Rejected):
        counter.accept("barley")
    fold.advance(seconds=0.25)
    counter.accept("sesame")
    counter.inspect_all()
    fold.run_jobs(1, id=fold.jobs[-1].id)
    fold.cancel_job(fold.jobs[-1].id)
    fold.resume_job(fold.jobs[-1].id)
    fold.finish(fold.effects[0], GaveUp())
    counter.inspect_all()
    fold.advance(timedelta(hours=1))
    fold.advance(timedelta(days=3))
    send_a_parcel(fold)

    scenario = printed_and_run(fold, app)

    assert scenario.log == fold.log
    assert scenario.machine.limits == fold.machine.limits


@pytest.mark.campaign
def test_a_given_state_comes_before_every_history(app):
    scenario = Scenario(app)
    scenario.given(UUID(int=5), Parcel(stage="weighed"))
    scenario.given_effect(Parcel, UUID(int=5), Weigh(), "key")

    with pytest.warns(UserWarning, match="checks no invariants"):
        simulation = simulate(app, start=scenario, histories=4, steps_max=20)

    assert simulation.succeeded["Parcel.withdraw"]
    assert printed_and_run(scenario, app).machine.state_digest() == scenario.machine.state_digest()


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_fixture_of_the_previous_version_is_upgraded(is_upgraded):
    fold = Folded(euros.app)
    fold.ask("a", euros.Save(0))
    if is_upgraded:
        fold.upgrade(cents.app)

    setup = starting_from(fold, Setup(cents.app, euros.app, (), None))

    assert setup.fixture == (steps.Ask("a", euros.Save(0)), Upgrade())


@pytest.mark.long
def test_a_fixture_of_the_previous_version_is_searched():
    fold = Folded(euros.app)
    fold.ask("a", euros.Save(0))

    failure = failure_of(App(actors=[cents.Jar]), fold, previous=euros.app)

    assert Upgrade() in failure.history


@pytest.mark.campaign
def test_a_long_fixture_does_not_use_up_the_budget(app, monkeypatch):
    monkeypatch.setattr(guidance, "BUDGET_STEPS_MAX", 50)
    fold = Folded(app)
    for _ in range(70):
        fold.advance(seconds=1)

    assert simulate(app, start=fold, steps_max=5, determinism=False).histories > 1


@pytest.mark.campaign
def test_a_shallow_run_shows_how_to_start_from_a_fixture(app):
    with pytest.warns(UserWarning, match=r"(?s)Counter\.accept: .*simulate\(app, start=fold\)"):
        simulate(app, histories=1, steps_max=5, determinism=False)
    with pytest.warns(UserWarning, match="Make them succeed in the fixture"):
        simulate(app, start=Folded(app), histories=1, steps_max=5, determinism=False)


def test_a_fixture_that_cannot_be_repeated_is_refused(app):
    fold = Folded(app)
    fold.actor(Parcel, send_a_parcel(fold)).inspections = 9

    with pytest.raises(ValueError, match="send a command instead"):
        simulate(app, start=fold)
    with pytest.raises(ValueError, match="runs another App"):
        simulate(euros.app, start=fold)
    with pytest.raises(TypeError, match="a Folded or a Scenario"):
        simulate(app, start=send_a_parcel)


class Friend(Actor[str]):
    @command
    def borrow(self, is_wanted: bool) -> None:
        if not is_wanted:
            raise Rejected("no, thanks")


class Lender(Actor[str]):
    lent: int = 0

    @command
    def lend(self, cluster: Literal["east", "west"], is_wanted: bool) -> None:
        self.lent += 1
        self.context.post(cluster, self.key, Friend.borrow(is_wanted))

    @returned(Friend.borrow)
    def take_back(self, command: Any, returned: Returned) -> None:
        self.lent -= 1
        assert self.lent >= 0


def test_a_post_can_be_returned_by_a_cluster_whose_posts_were_carried():
    app = App(actors=[Friend, Lender])
    east = Scenario(app)
    east.at(Lender, "ann").lend("west", False)
    carry({"east": east, "west": Folded(app)})
    east.at(Lender, "ann").lend("west", True)

    east.return_post(east.posts[0])

    assert east.actor(Lender, "ann").lent == 0


@pytest.mark.campaign
def test_a_post_that_came_back_in_the_fixture_comes_back_only_once():
    app = App(actors=[Friend, Lender])
    clusters = {"east": Folded(app), "west": Folded(app)}
    clusters["east"].at(Lender, "ann").lend("west", False)
    carry(clusters)
    clusters["west"].at(Lender, "bob").lend("east", False)
    clusters["west"].at(Lender, "bob").lend("east", True)
    carry(clusters)

    simulation = simulate(app, start=clusters["east"], histories=20, determinism=False)

    assert not simulation.never_succeeded
    copy = printed_and_run(clusters["east"], app)
    assert copy.actor(Lender, "ann").lent == 0
    assert [post.failure is None for post in copy.posts] == [False]  # Bob's, on its way back.
