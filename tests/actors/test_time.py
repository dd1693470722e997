"""`context.now`, and timers by datetime and timedelta."""

from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest

from leftfold import ActorFailed, App, Command, Context, Folded, actor, handler, message, on_timer

START = datetime(2023, 11, 14, 22, 13, 20, tzinfo=UTC)
OPTIONS: dict[str, Any] = {}


@message(id=1)
class Arm(Command[None]):
    pass


@message(id=2)
class Ring:
    pass


@actor(id=1, key=str)
class Alarm:
    rung: list[str] = []  # noqa: RUF012

    @handler
    def arm(self, command: Arm, context: Context) -> None:
        context.set_timer(Ring(), **OPTIONS)

    @on_timer
    def ring(self, timer: Ring, context: Context) -> None:
        self.rung.append(context.now.isoformat())


def armed(**options: Any) -> Folded:
    OPTIONS.clear()
    OPTIONS.update(options)
    fold = Folded(App(actors=[Alarm]))
    fold.ask("a", Arm())
    return fold


@pytest.mark.parametrize(
    ("options", "rung"),
    [
        ({"after": timedelta(hours=1, microseconds=1)}, "2023-11-14T23:13:20.000001+00:00"),
        (
            {"at": datetime(2023, 11, 15, 9, tzinfo=timezone(timedelta(hours=1)))},
            "2023-11-15T08:00:00+00:00",
        ),
        ({"at": datetime(1, 1, 1, tzinfo=UTC)}, START.isoformat()),
        ({"after": timedelta(0)}, START.isoformat()),
    ],
)
def test_a_timer_fires_at_its_time(options: dict[str, Any], rung: str) -> None:
    fold = armed(**options)
    fold.advance(seconds=86_400)
    assert fold.actor(Alarm, "a").rung == [rung]
    fold.check_replay()


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"at": START.replace(tzinfo=None)}, "`at` has no time zone"),
        ({"at": START.date()}, "`at` takes a datetime, not date"),
        ({"after": 5}, "`after` takes a timedelta, not int"),
        ({"after": timedelta(1), "at_ns": 1}, "exactly one of"),
        ({}, "exactly one of"),
    ],
)
def test_a_wrong_time_is_explained(options: dict[str, Any], text: str) -> None:
    with pytest.raises(ActorFailed, match=text):
        armed(**options)
