"""The jobs of a schedule keep the order of its runs, and a timer waits for room for its job."""

from datetime import timedelta

import pytest
from attrs import field

from leftfold import Actor, App, Folded, command, timer
from leftfold.actors.machine.jobs import starting, timer_jobs, waits
from leftfold.actors.machine.jobs.pacing import Pacer
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import JOBS_FOLLOW_RUNS
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import encode_batch
from leftfold.actors.system_messages.job_requests import CancelJob, ListJobs, ResumeJob
from leftfold.actors.system_messages.system_requests import ListParked, RetryParked
from leftfold.runtime.logic.failure_reports import FailureReports, failure_lines
from leftfold.testing import CommandFailed

pytestmark = pytest.mark.filterwarnings("ignore:W502")

DAY = timedelta(days=1)


class Account(Actor[int]):
    last_days: dict[str, int] = field(factory=dict)
    disorders: int = 0
    visits: int = 0

    @command
    def open(self) -> None: ...

    @command(internal=True)
    def accrue(self, bank: str, day: int) -> None:
        self.visits += 1
        self.disorders += day != self.last_days.get(bank, 0) + 1
        self.last_days[bank] = day

    @command(internal=True)
    def audit(self, bank: str, day: int) -> None:
        self.visits += 1
        self.disorders += day != self.last_days[bank]

    @command(internal=True)
    def ask_for_audit(self, bank: str, day: int) -> None:
        self.accrue(bank, day)
        self.context.for_each(Account.audit(bank, day), key=self.key)


class Bank(Actor[str]):
    """Its key says which jobs follow the nightly one."""

    day: int = 0
    closed_day: int = 0
    is_broken: bool = False
    schedule: int = 0

    @command
    def open(self) -> None:
        self.schedule = self.context.schedule(Bank.night(), every=DAY)

    @command
    def open_by_timer(self) -> None:
        self.context.set_timer(Bank.opening(), after=timedelta())

    @command
    def set_one_night(self) -> None:
        self.context.set_timer(Bank.night(), after=DAY)

    @command
    def set_broken(self, is_broken: bool) -> None:
        self.is_broken = is_broken

    @command
    def close(self) -> None:
        self.context.cancel_timer(self.schedule)

    @command
    def accrue_now(self) -> int:
        return self.context.for_each(Account.accrue(self.key, 1))

    @timer
    def opening(self) -> None:
        self.open()

    @timer
    def night(self) -> None:
        assert not self.is_broken
        self.day += 1
        visit = Account.ask_for_audit if self.key == "nested" else Account.accrue
        self.context.for_each(visit(self.key, self.day), then=Bank.accrued(self.day))

    @timer
    def accrued(self, day: int) -> None:
        if self.context.job.is_complete and day == self.closed_day + 1:
            self.closed_day = day
        if self.key == "chained":
            self.context.for_each(Account.audit(self.key, day))


app = App(actors=[Account, Bank])


def opened(*banks, accounts=3, **options):
    fold = Folded(app, **options)
    for key in range(accounts):
        fold.at(Account, key).open()
    for bank in banks:
        fold.at(Bank, bank).open()
    return fold


def miss(fold, days):
    """Fire the timers that an outage has delayed, but run no job."""
    fold.outage(days * DAY, backlog=True)
    fold.fire_timers()


def run_newest_first(fold):
    """Finish all jobs and timers under a leader that prefers the newest job."""
    state = fold.machine.state
    while state.jobs.running:
        state.jobs.check()
        newest_first = sorted(state.jobs.running, reverse=True)
        fold.apply(EntryKind.TIME, encode_batch([(id, 2) for id in newest_first]))
        assert fold.machine.steps_taken, "the jobs wait for each other"
        fold.fire_timers()
    fold.check_replay()


def run_as_planned(fold):
    """Finish all jobs and timers as a leader would, and return the number of batches."""
    pacer, machine, batches = Pacer(), fold.machine, 0
    while machine.state.jobs.running:
        plan = pacer.plan(machine.app, waits.Waits(machine.state, 1000))
        fold.apply(EntryKind.TIME, encode_batch(plan.batch))
        assert machine.steps_taken == plan.batch
        pacer.learn(plan.batch, machine.state, 1000, 0)
        fold.fire_timers()
        batches += 1
    return batches


def assert_in_order(fold, visits, accounts=3):
    seen = [fold.actor(Account, key) for key in range(accounts)]
    assert [(each.visits, each.disorders) for each in seen] == [(visits, 0)] * accounts


@pytest.fixture
def little_room(monkeypatch):
    monkeypatch.setattr(starting, "JOBS_MAX", 16)
    monkeypatch.setattr(timer_jobs, "TIMERS_SHARE", 12)
    monkeypatch.setattr(timer_jobs, "QUEUES_SHARE", 8)
    monkeypatch.setattr(waits, "JOBS_SHARE", 4)


@pytest.mark.parametrize(("bank", "visits"), [("plain", 4), ("chained", 8), ("nested", 8)])
def test_no_batch_lets_a_job_overtake_those_of_an_earlier_run(bank, visits):
    fold = opened(bank)
    miss(fold, 4)
    first, second, *_ = fold.jobs
    assert f"until job {first.id}, of an earlier" in fold.ask_system(ListJobs()).waits[second.id]

    run_newest_first(fold)

    assert_in_order(fold, visits)
    assert fold.actor(Bank, bank).closed_day == 4


def test_jobs_interleave_under_older_rules():
    fold = opened("plain", rules=JOBS_FOLLOW_RUNS - 1)
    miss(fold, 4)
    assert b"run_ns" not in b"".join(fold.machine.snapshot())
    run_newest_first(fold)

    assert fold.actor(Account, 0).disorders


def test_final_methods_keep_the_order_if_no_actor_matches():
    fold = opened("plain", accounts=0)
    miss(fold, 4)
    run_newest_first(fold)

    assert fold.actor(Bank, "plain").closed_day == 4


def test_other_jobs_of_the_same_command_do_not_wait():
    fold = opened("north", "south")
    miss(fold, 2)
    north, south, *_ = fold.jobs
    by_command = fold.at(Bank, "west").accrue_now()

    fold.run_jobs(id=by_command)
    fold.run_jobs(id=south.id)

    assert [job.id for job in fold.jobs if job.done] == [south.id, by_command]
    assert north.id in fold.machine.state.jobs.running


def test_small_jobs_share_a_batch_and_their_queue_has_one_turn():
    fold = opened("plain")
    miss(fold, 200)
    other = fold.at(Bank, "west").accrue_now()
    fold.run_jobs(4)
    state = fold.machine.state
    assert next(waits.Waits(state, 1000).ready_jobs()).id == other

    assert run_as_planned(fold) < 20
    assert_in_order(fold, 201)


def test_a_cancelled_job_holds_up_nothing_and_goes_first_when_it_is_resumed():
    fold = opened("plain")
    miss(fold, 4)
    first, second, third, fourth = (job.id for job in fold.jobs)
    fold.cancel_job(third)
    fold.discard_job(third)
    fold.ask_system(CancelJob(first))
    fold.run_jobs(id=first)
    fold.run_jobs(1)
    assert [job.done for job in fold.jobs] == [0, 1, 0]

    fold.ask_system(ResumeJob(first))

    assert fold.ask_system(ListJobs()).waits.keys() == {second, fourth}
    run_newest_first(fold)
    assert all(job.is_complete for job in fold.jobs)


@pytest.mark.parametrize("opening", ["open", "open_by_timer"])
def test_failed_runs_that_are_retried_keep_their_order(opening):
    fold = opened()
    getattr(fold.at(Bank, "plain"), opening)()
    fold.advance()
    fold.at(Bank, "plain").set_broken(True)
    for _ in range(3):
        with pytest.raises(CommandFailed):
            fold.advance(DAY)
    fold.at(Bank, "plain").set_broken(False)
    fold.ask_system(RetryParked(None))
    miss(fold, 1)

    run_newest_first(fold)

    assert_in_order(fold, 4)


@pytest.mark.later_cases_long
@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])
@pytest.mark.parametrize(("bank", "visits"), [("plain", 20), ("chained", 40), ("nested", 40)])
def test_a_schedule_that_is_far_behind_waits_and_holds_up_nobody(bank, visits, strict):
    fold = opened(bank, strict=strict)
    miss(fold, 19)
    [row] = fold.ask_system(ListParked()).rows
    assert row.failure == timer_jobs.QUEUE_FULL
    fold.at(Bank, "other").open()
    miss(fold, 1)
    assert [fold.actor(Bank, key).day for key in (bank, "other")] == [8, 1]

    run_newest_first(fold)

    assert_in_order(fold, visits + 1)
    assert not fold.machine.state.timers.parked


@pytest.mark.usefixtures("little_room")
def test_a_postponed_timer_is_not_reported_as_a_failure():
    fold, sent = opened("plain"), []
    reports = FailureReports(sent.append)
    miss(fold, 19)

    reports.poll(fold.machine)

    [report] = sent
    assert report["failures"]["parked"] == 0, "this is the metric that raises an alert"
    assert [*failure_lines(report["failures"])] == [
        "1 timer is postponed until there is room for more jobs: see `leftfold jobs`"
    ]
    assert not reports.is_pending(fold.machine)
    run_newest_first(fold)
    assert reports.is_pending(fold.machine)
    assert not fold.machine.state.jobs.debts


def test_a_schedule_also_waits_while_its_jobs_hold_many_keys(monkeypatch):
    monkeypatch.setattr(timer_jobs, "QUEUED_KEYS_MAX", 6)
    fold = opened("plain")
    miss(fold, 5)
    assert len(fold.jobs) == 2

    fold.advance()

    assert_in_order(fold, 5)


@pytest.mark.later_cases_long
@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])
@pytest.mark.parametrize(("opening", "nights"), [("open", 2), ("set_one_night", 1)])
def test_more_timers_than_there_is_room_for_all_start_their_jobs(opening, nights, strict):
    fold = opened(strict=strict)
    for bank in range(30):
        getattr(fold.at(Bank, str(bank)), opening)()
    miss(fold, 2)
    assert len(fold.jobs) == 12
    fold.at(Bank, "a client").accrue_now()

    run_newest_first(fold)

    assert_in_order(fold, 30 * nights + 1)


@pytest.mark.usefixtures("little_room")
def test_a_postponed_schedule_can_be_retried_and_cancelled():
    fold = opened("plain")
    miss(fold, 20)
    for _ in range(2):
        fold.ask_system(RetryParked(None))
        fold.fire_timers()
    fold.at(Bank, "plain").close()

    fold.advance(DAY)

    assert_in_order(fold, 8)


@pytest.mark.usefixtures("little_room")
def test_an_older_cluster_version_takes_over_the_jobs_and_the_postponed_runs():
    fold = opened("plain")
    fold.apply(EntryKind.UPGRADE, BuildRecord("", JOBS_FOLLOW_RUNS).encode())
    miss(fold, 12)
    assert b"postponed_ids" in b"".join(fold.machine.snapshot())

    fold.apply(EntryKind.UPGRADE, BuildRecord("", JOBS_FOLLOW_RUNS - 1).encode())

    snapshot = b"".join(fold.machine.snapshot())
    assert b"postponed_ids" not in snapshot and b"run_ns" not in snapshot
    fold.advance()
    assert_in_order(fold, 12)
    fold.machine.state.jobs.check()


@pytest.mark.long
def test_none_of_20_000_missed_runs_is_dropped():
    fold = opened("plain", strict=False)
    miss(fold, 20_000)

    run_as_planned(fold)

    assert_in_order(fold, 20_000)
    assert fold.actor(Bank, "plain").closed_day == 20_000
