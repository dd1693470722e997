"""`context.due` is the time that the author means, and `local_due` shows it in the schedule's zone."""

from datetime import UTC, datetime, timedelta

import pytest

from leftfold import Actor, App, Folded, Rejected, command, timer
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.rules import DUE_TIMES_KEPT
from leftfold.actors.system_messages.system_requests import RetryDroppedTimers, RetryParked
from leftfold.testing import CommandFailed

pytestmark = pytest.mark.filterwarnings("ignore:W202", "ignore:W502")
DAY = timedelta(days=1)
BEFORE_SUMMER_TIME = datetime(2027, 3, 26, 12, tzinfo=UTC)
NIGHTS = ["2027-03-27T00:00:00+01:00", "2027-03-28T00:00:00+01:00", "2027-03-29T00:00:00+02:00"]


class Plan(Actor[str]):
    bills: list[datetime] = []  # noqa: RUF012

    @command
    def begin_trial(self) -> None:
        self.context.set_timer(Plan.end_trial(), after=DAY)

    @timer
    def end_trial(self) -> None:
        self.context.set_timer(Plan.bill(), at=self.context.due)

    @timer
    def bill(self) -> None:
        self.bills.append(self.context.due)
        self.context.set_timer(Plan.bill(), at=self.context.due + DAY)


class Branch(Actor[str]):
    runs: list[str] = []  # noqa: RUF012
    visits: list[str] = []  # noqa: RUF012
    visited_for: list[datetime] = []  # noqa: RUF012
    reports: list[str] = []  # noqa: RUF012
    trouble: str = ""
    nightly: int = 0

    @command
    def open(self, trouble: str = "") -> None:
        self.trouble = trouble
        self.nightly = self.context.schedule(Branch.end_day(), "0 0 * * *", zone="Europe/Berlin")

    @command
    def close(self) -> None:
        self.trouble = ""
        self.context.cancel_timer(self.nightly)

    @timer
    def end_day(self) -> None:
        if self.trouble:
            raise Rejected("not today") if self.trouble == "rejects" else KeyError()
        self.runs.append(self.context.local_due.isoformat())
        self.context.for_each(Branch.visit(), then=Branch.report())

    @command
    def visit(self) -> None:
        self.visits.append(self.context.local_due.isoformat())

    @timer
    def report(self) -> None:
        self.reports.append(self.context.local_due.isoformat())

    @command
    def plan_audit(self) -> None:
        self.context.set_timer(Branch.audit(), after=DAY)

    @command
    def audit_now(self) -> None:
        self.context.for_each(Branch.count())

    @timer
    def audit(self) -> None:
        self.audit_now()

    @command
    def count(self) -> None:
        self.visited_for.append(self.context.due)


app = App(actors=[Plan, Branch])


def restart(fold):
    running = fold.machine
    fold.machine = Machine.restore(app, running.limits, running.seed, running.snapshot())


def test_a_series_that_begins_at_a_late_timers_due_time_counts_from_that_time():
    fold = Folded(app)
    began = fold.now
    fold.at(Plan, "ann").begin_trial()

    fold.outage(3.5 * DAY, backlog=True)
    fold.fire_timers(1)
    restart(fold)
    fold.advance()

    assert fold.actor(Plan, "ann").bills == [began + days * DAY for days in (1, 2, 3)]


def test_missed_runs_and_their_jobs_see_each_night_in_the_schedules_zone():
    fold = Folded(app, now=BEFORE_SUMMER_TIME)
    fold.at(Branch, "north").open()

    fold.outage(3 * DAY, backlog=True)
    fold.fire_timers()
    restart(fold)
    fold.advance()

    branch = fold.actor(Branch, "north")
    assert branch.runs == branch.visits == branch.reports == NIGHTS


@pytest.mark.parametrize(
    ("trouble", "retry"), [("fails", RetryParked), ("rejects", RetryDroppedTimers)]
)
def test_a_retried_run_keeps_its_zone_after_the_schedule_has_ended(trouble, retry):
    fold = Folded(app, now=BEFORE_SUMMER_TIME, strict=False)
    fold.at(Branch, "north").open(trouble)
    try:
        fold.advance(DAY)
    except CommandFailed:
        assert trouble == "fails"
    fold.at(Branch, "north").close()

    fold.ask_system(retry(None))
    fold.advance()

    assert fold.actor(Branch, "north").runs == NIGHTS[:1]


@pytest.mark.parametrize(("rules", "days"), [(DUE_TIMES_KEPT, 1), (DUE_TIMES_KEPT - 1, 3)])
def test_only_a_job_that_a_timer_has_started_keeps_a_due_time(rules, days):
    fold = Folded(app, rules=rules)
    began = fold.now
    fold.at(Branch, "north").plan_audit()

    fold.outage(3 * DAY)
    fold.at(Branch, "north").audit_now()
    fold.outage(DAY)

    assert fold.actor(Branch, "north").visited_for == [began + days * DAY, began + 4 * DAY]
