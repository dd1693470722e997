"""Storing a datetime warns if its zone's rules are lost."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from leftfold import Actor, App, Folded, command
from leftfold.testing import AppWarning


class Course(Actor[str]):
    lessons: list[datetime] = []  # noqa: RUF012 (each actor gets a copy)

    @command
    def plan(self, zone: str, converts: bool = False) -> None:
        start = datetime(2027, 3, 22, 14, tzinfo=ZoneInfo(zone))
        self.lessons.append(start.astimezone(UTC) if converts else start)


def test_only_a_zone_with_rules_that_is_dropped_silently_warns():
    course = Folded(App(actors=[Course])).at(Course, "piano")
    course.plan("UTC")
    course.plan("Europe/Berlin", converts=True)
    with pytest.warns(AppWarning, match="W112 A datetime in Europe/Berlin"):
        course.plan("Europe/Berlin")
