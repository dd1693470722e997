"""`simulate` makes timers late, as a cluster can, and says what usually cures a failure."""

from datetime import date, datetime, timedelta

import pytest

from leftfold import Actor, App, Folded, Rejected, command, invariant, timer
from leftfold.actors.simulation import steps
from leftfold.actors.simulation.fixtures import starting_from
from leftfold.actors.simulation.generation import Generator
from leftfold.actors.simulation.remedies import remedies_for
from leftfold.actors.simulation.shrinking import shrink
from leftfold.actors.simulation.steps import (
    CALLERS,
    Advance,
    Ask,
    FireTimers,
    Outage,
    PauseTooBusy,
    Setup,
    Upgrade,
)
from leftfold.testing import BrokenInvariant, SimulationFailed, simulate

HOUR = timedelta(hours=1)
DAY = timedelta(days=1)

pytestmark = pytest.mark.filterwarnings("ignore:simulate has not tested")


class Savings(Actor[str]):
    days: list[date] = []  # noqa: RUF012

    @command(creates=True)
    def open(self) -> None:
        self.context.schedule(Savings.pay(), every=DAY)

    @timer
    def pay(self) -> None:
        self.days.append(self.context.now.date())

    @invariant
    def pays_once_a_day(self) -> bool:
        return len(set(self.days)) == len(self.days)


class Lot(Actor[str]):
    closes: datetime | None = None
    is_open: bool = True
    last_bid: datetime | None = None

    @command(creates=True)
    def offer(self) -> None:
        self.closes = self.context.now + HOUR
        self.context.set_timer(Lot.close(), at=self.closes)

    @command
    def bid(self) -> None:
        if not self.is_open:
            raise Rejected("it is closed")
        self.last_bid = self.context.now

    @timer
    def close(self) -> None:
        self.is_open = False

    @invariant
    def has_no_late_bid(self) -> bool:
        return self.last_bid is None or self.last_bid <= self.closes


class Branch(Actor[str]):
    """Its visits read a field that the next run changes."""

    night: int = 0
    audited: list[int] = []  # noqa: RUF012

    @command(creates=True)
    def open(self) -> None:
        self.context.schedule(Branch.close_day(), every=DAY)

    @timer
    def close_day(self) -> None:
        self.night += 1
        self.context.for_each(Branch.audit(self.key))

    @command(internal=True)
    def audit(self, branch: str) -> None:
        if branch == self.key:
            self.audited.append(self.night)

    @invariant
    def audits_each_night_once(self) -> bool:
        return len(set(self.audited)) == len(self.audited)


class Metronome(Actor[str]):
    @command(creates=True)
    def start(self) -> None:
        self.context.set_timer(Metronome.tick(), after=timedelta(seconds=1))

    @timer
    def tick(self) -> None:
        self.context.set_timer(Metronome.tick(), at=self.context.due + timedelta(seconds=1))


savings = App(actors=[Savings])
auction = App(actors=[Lot], wait_for_timers_s=0)
bank = App(actors=[Branch])


def failure_of(app, directory, **options):
    with pytest.raises(SimulationFailed) as failure:
        simulate(app, determinism=False, directory=directory, **options)
    return failure.value


def run_printed(test):
    names = {}
    exec(test, names)  # noqa: S102
    (function,) = (value for name, value in names.items() if name.startswith("test_"))
    function()


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("app", "kinds", "remedy"),
    [
        (savings, [Ask, Outage], "context.due"),
        (auction, [Ask, Outage, Ask], "wait_for_timers_s"),
        (bank, [Ask, Outage], "A job may still run"),
    ],
    ids=["late timers", "overtaking", "lasting jobs"],
)
def test_a_failure_shrinks_to_a_short_test_with_a_remedy(app, kinds, remedy, tmp_path):
    failure = failure_of(app, tmp_path)

    assert [type(step) for step in failure.history] == kinds
    assert remedy in str(failure)
    assert failure.directory is not None
    with pytest.raises(BrokenInvariant):
        run_printed(failure.test)


@pytest.mark.long
def test_no_request_overtakes_the_timers_of_an_app_that_waits():
    assert simulate(App(actors=[Lot]), histories=60, determinism=False)


def shrunk(history, app):
    setup = Setup(app, None, (), None)

    def fails(candidate):
        return isinstance(steps.replay(candidate, setup)[1], BrokenInvariant)

    return shrink(history, fails, Generator(setup, 0, {}, {}, CALLERS))


@pytest.mark.campaign
def test_shrinking_leaves_only_the_lateness_that_a_failure_needs():
    history = [
        Outage(100),
        Ask("a", Savings.open()),
        Outage(200_001.5, backlog=True),
        Ask("b", Savings.open()),
        FireTimers(1),
        FireTimers(),
    ]
    assert shrunk(history, savings) == [history[1], Outage(2 * DAY.total_seconds())]


def test_a_history_without_an_outage_gets_no_remedy():
    history = [Ask("a", Savings.open()), Advance(DAY.total_seconds())]
    assert remedies_for(history, Setup(savings, None, (), None)) == []


def test_a_release_during_a_backlog_has_its_own_remedy():
    setup = Setup(App(actors=[Savings]), savings, (), None)
    history = [Ask("a", Savings.open()), Outage(DAY.total_seconds(), backlog=True), Upgrade()]
    (remedy,) = remedies_for(history, setup)
    assert "new code" in remedy


@pytest.mark.parametrize("backlog", [False, True])
def test_an_outage_with_endless_timers_is_abandoned(backlog, monkeypatch):
    monkeypatch.setattr(steps, "PAUSE_ENTRIES_MAX", 50)
    history = [Ask("a", Metronome.start()), Outage(10**8, backlog), FireTimers()]
    _, error = steps.replay(history, Setup(App(actors=[Metronome]), None, (), None))
    assert isinstance(error, PauseTooBusy)


@pytest.mark.parametrize("wait_for_timers_s", [None, 0])
def test_a_fixture_may_have_outages(wait_for_timers_s):
    app = App(actors=[Lot, Branch], wait_for_timers_s=wait_for_timers_s)
    fold = Folded(app)
    fold.at(Branch, "main").open()
    fold.outage(2 * DAY)
    fold.outage(3 * DAY, backlog=True)
    fold.fire_timers(1)
    fold.at(Lot, "a").offer()
    fold.fire_timers()
    fold.advance(DAY)

    setup = starting_from(fold, Setup(app, None, (), None))
    copy = steps.begin(setup, False)
    copy.check_invariants = lambda: None
    for step in setup.fixture:
        steps.run(step, copy, setup)
    assert copy.log == fold.log


@pytest.mark.campaign
def test_late_histories_take_no_random_history_away():
    def histories(*, is_late):
        generator = Generator(Setup(App(actors=[Metronome]), None, (), None), 0, {}, {}, CALLERS)
        for number in range(8):
            yield generator.history(number, 20)[0]
            if is_late:
                late.extend(generator.late_histories())

    late = []
    assert list(histories(is_late=True)) == list(histories(is_late=False))
    assert any(isinstance(step, Outage) for history, _ in late for step in history)
