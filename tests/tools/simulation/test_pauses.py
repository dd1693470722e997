"""A pause that was harmless in one history may be endless in another, which lacks a step."""

from datetime import UTC, datetime, timedelta

import pytest

from leftfold import Actor, App, Rejected, command, timer
from leftfold.actors.simulation import steps
from leftfold.actors.simulation.app_code import Code
from leftfold.actors.simulation.generation import Generator
from leftfold.actors.simulation.shrinking import shrink
from leftfold.actors.simulation.steps import CALLERS, Advance, Ask, Setup
from leftfold.testing import CommandFailed, Folded, Scenario, SimulationFailed, simulate

YEAR = timedelta(days=365)

pytestmark = pytest.mark.filterwarnings("ignore:simulate has not tested")


@pytest.fixture(autouse=True)
def low_limit(monkeypatch):
    monkeypatch.setattr(steps, "PAUSE_ENTRIES_MAX", 50)


class Alarm(Actor[str]):
    next_ring: int = 0

    @command(creates=True)
    def set(self) -> None:
        self.next_ring = self.context.set_timer(Alarm.ring(), after=timedelta(days=1))

    @timer
    def ring(self) -> None:
        self.next_ring = self.context.set_timer(Alarm.ring(), after=timedelta(seconds=1))

    @command
    def stop(self) -> None:
        self.context.cancel_timer(self.next_ring)

    @command
    def service(self) -> None:
        if self.context.now.year == 2023:
            raise Rejected("it is still new")


class Calendar(Actor[str]):
    @command
    def show(self) -> None:
        assert self.context.now.year == 2023


@pytest.mark.campaign
def test_a_search_ends_although_it_leaves_out_the_step_that_stops_a_timer():
    app = App(actors=[Alarm])
    fold = Folded(app)
    fold.at(Alarm, "a").set()
    fold.at(Alarm, "a").stop()
    fold.advance(YEAR)
    fold.at(Alarm, "a").service()

    assert simulate(app, start=fold, histories=12, determinism=False).histories == 12


@pytest.mark.campaign
def test_shrinking_ends_although_it_removes_the_step_that_stops_a_timer():
    setup = Setup(App(actors=[Alarm, Calendar]), None, (), None)
    history = [
        Ask("a", Alarm.set()),
        Ask("a", Alarm.stop()),
        Advance(YEAR.total_seconds()),
        Ask("a", Calendar.show()),
    ]

    def fails(candidate):
        _, error = steps.replay(candidate, setup)
        return isinstance(error, CommandFailed) and history[0] in candidate

    assert shrink(history, fails, Generator(setup, 0, {}, {}, CALLERS)) == history


def test_a_busy_pause_of_the_fixture_is_taken_in_full():
    app = App(actors=[Alarm])
    fold = Folded(app)
    fold.at(Alarm, "a").set()
    fold.advance(timedelta(days=1, seconds=80))
    fold.at(Alarm, "a").stop()

    assert simulate(app, start=fold, histories=1, determinism=False).succeeded["Alarm.stop"]


def test_a_scenario_begins_at_now_as_a_folded_does():
    app, now = App(actors=[Alarm]), datetime(2020, 1, 4, tzinfo=UTC)

    assert Scenario(app, now=now).now == now
    with pytest.raises(TypeError, match="not both"):
        Scenario(app, now=now, time_ns=1)


DUE = datetime(2024, 2, 3, tzinfo=UTC)


class Invoice(Actor[str]):
    sent: datetime = DUE

    @command
    def is_late(self, days: int) -> bool:
        grace = timedelta(days=2 * 15) + timedelta(days=days)
        return self.context.now > min(self.sent + grace, DUE, datetime(2024, 1, 1, tzinfo=UTC))


def test_times_count_wherever_they_are_written():
    code = Code.of(App(actors=[Invoice]))
    assert code.durations == [timedelta(days=30)]
    assert code.moments == [datetime(2024, 1, 1, tzinfo=UTC), DUE]


class Poller(Actor[str]):
    months: int = 0
    late_minutes: int = 0

    @command(creates=True)
    def open(self) -> None:
        self.context.schedule(Poller.end_month(), "0 0 1 * *")
        self.context.schedule(Poller.poll(), every=timedelta(minutes=5), catch_up=False)

    @timer
    def poll(self) -> None:
        pass

    @timer
    def end_month(self) -> None:
        self.months += 1
        self.late_minutes += (self.context.now - self.context.due) // timedelta(minutes=1)

    @command
    def audit(self) -> None:
        assert not self.months


def test_a_long_pause_skips_idle_runs_and_makes_no_other_timer_late():
    scenario = Scenario(App(actors=[Poller]))
    scenario.at(Poller, "a").open()

    scenario.advance(YEAR, skip_idle=True)

    poller = scenario.actor(Poller, "a")
    assert (poller.months, poller.late_minutes) == (12, 0)
    assert len(scenario.log) < 500
    scenario.check_replay()


@pytest.mark.long
def test_an_idle_schedule_hides_no_bug_and_its_test_skips_the_same_runs(tmp_path):
    with pytest.raises(SimulationFailed, match="skip_idle=True"):
        simulate(App(actors=[Poller]), determinism=False, directory=tmp_path)


class Counter(Actor[str]):
    seconds: int = 0

    @command(creates=True)
    def start(self) -> None:
        self.context.schedule(Counter.count(), every=timedelta(seconds=1), catch_up=False)

    @timer
    def count(self) -> None:
        self.seconds += 1


def test_a_schedule_that_changes_the_state_skips_nothing():
    scenario = Scenario(App(actors=[Counter]))
    scenario.at(Counter, "a").start()

    scenario.advance(seconds=100, skip_idle=True)

    assert scenario.actor(Counter, "a").seconds == 100


@pytest.mark.long
def test_a_search_that_timers_cut_short_says_so():
    app = App(actors=[Counter])
    fold = Folded(app)
    fold.at(Counter, "a").start()
    fold.advance(seconds=600)

    with pytest.warns(UserWarning, match="simulate (stopped|ended) .* Counter.count"):
        simulate(app, start=fold, determinism=False)
