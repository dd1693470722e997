"""A schedule in a time zone may not take its date from UTC without saying so."""

import pytest
from simulated_cluster import build_of

from leftfold.runtime.errors import OperatorError

SOURCE = """
from datetime import UTC, datetime, timedelta

import sys

from leftfold import Actor, App, command, timer

dates = sys.modules[__name__]

def month_of(time):
    return time.month

class Calendar:
    @staticmethod
    def month(time):
        return time.month

    @classmethod
    def year(cls, time):
        return time.year

class Branch(Actor[str]):
    booked: str = ""

    @command
    def open(self) -> None:
        self.context.schedule(Branch.end_day(), "0 0 * * *", zone=ZONE)

    @timer
    def end_day(self) -> None:
        BODY

    def book(self) -> None:
        self.booked = str(self.context.due.date())

    @command
    def visit(self) -> None:
        self.book()

    @command
    def visit_for(self, day: datetime) -> None:
        self.booked = str(day.day)

    @timer
    def later(self) -> None:
        self.book()

app = App(actors=[Branch])
"""


def load(body, zone='"Europe/Berlin"'):
    return build_of(SOURCE.replace("BODY", body).replace("ZONE", zone)).app


@pytest.mark.parametrize(
    "body",
    [
        "self.booked = str(self.context.due.date())",
        "self.booked = str(self.context.now.date())",
        'self.booked = f"{self.context.due:%F}"',
        "due = self.context.due - timedelta(days=1); self.booked = due.strftime('%F')",
        "self.booked = str(month_of(self.context.due))",
        "self.booked = str(dates.month_of(self.context.due))",
        "month = dates.month_of; self.booked = str(month(self.context.due))",
        "self.booked = str(Calendar.month(self.context.due))",
        "self.booked = str(dates.Calendar.year(self.context.due))",
        "south = dates.Branch.at('south'); south.visit()",
        "self.book()",
        "Branch.at('south').visit()",
        "self.context.for_each(Branch.visit())",
        "self.context.for_each(Branch.visit_for(day=self.context.due))",
    ],
)
def test_a_date_from_utc_is_refused(body):
    with pytest.raises(OperatorError, match=r"Branch.end_day is scheduled in a time.*local_due"):
        load(body)


@pytest.mark.parametrize(
    "body",
    [
        "self.booked = str(self.context.local_due.date())",
        "self.booked = str(self.context.due.astimezone(UTC).date())",
        "due = self.context.due; due = due.astimezone(UTC); self.booked = str(due.day)",
        'self.booked = f"{self.context.due}"',
        "self.booked = str(month_of(self.context.local_due))",
        "month_of = str; self.booked = month_of(self.context.due)",
        "self.booked = str([month_of(self.context.due) for month_of in (str, repr)])",
        "self.context.set_timer(Branch.later(), at=self.context.due + timedelta(hours=9))",
    ],
)
def test_any_other_use_of_the_time_is_accepted(body):
    assert load(body).timers


@pytest.mark.parametrize("zone", ["None", '"UTC"'])
def test_a_schedule_in_utc_may_take_its_date_from_there(zone):
    assert load("self.book()", zone).timers
