"""`context.now`, timers by datetime and timedelta, and schedules."""

from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest

from leftfold import (
    ActorFailed,
    App,
    Command,
    Context,
    Folded,
    Rejected,
    actor,
    handler,
    message,
    on_timer,
)
from leftfold.actors.machine_state.timers import PARKED_RUNS_MAX
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import AppWarning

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
    ("options", "pattern"),
    [
        ({"at": START.replace(tzinfo=None)}, "`at` has no time zone"),
        ({"at": START.date()}, "`at` takes a datetime, not date"),
        ({"after": 5}, "`after` takes a timedelta, not int"),
        ({"after": timedelta(1), "at_ns": 1}, "exactly one of"),
        ({}, "exactly one of"),
    ],
)
def test_an_invalid_time_is_explained(options: dict[str, Any], pattern: str) -> None:
    with pytest.raises(ActorFailed, match=pattern):
        armed(**options)


@message(id=3)
class Tick:
    pass


@actor(id=2, key=str)
class Ticker:
    id: int = 0
    runs: list[str] = []  # noqa: RUF012

    @handler
    def arm(self, command: Arm, context: Context) -> None:
        self.id = context.schedule(Tick(), **OPTIONS)

    @on_timer
    def tick(self, timer: Tick, context: Context) -> None:
        if context.key == "broken" and not OPTIONS.get("is_fixed"):
            raise KeyError("on purpose")
        if context.key == "rejecting":
            raise Rejected("not today")
        self.runs.append(f"{context.due:%d %H:%M}")
        if context.key == "twice" and len(self.runs) == 2:
            context.cancel_timer(self.id)


def scheduled(key: str = "a", start: datetime = START, **options: Any) -> Folded:
    OPTIONS.clear()
    OPTIONS.update(options)
    fold = Folded(App(actors=[Ticker]))
    fold.advance(seconds=(start - START).total_seconds())
    fold.ask(key, Arm(), caller="later")  # The first session may have expired.
    return fold


def after_an_outage(fold: Folded, hours: int) -> None:
    fold.time_ns += hours * 3_600 * 10**9
    while (fold.machine.state.timers.next_deadline_ns or 2**63) <= fold.time_ns:
        fold.apply(EntryKind.TIME, b"")


@pytest.mark.parametrize(
    ("start", "runs"),
    [
        (datetime(2026, 3, 28, tzinfo=UTC), ["28 01:30", "29 01:00", "30 00:30"]),
        (datetime(2026, 10, 24, tzinfo=UTC), ["24 00:30", "25 00:30", "26 01:30"]),
        (datetime(2026, 10, 25, 1, 10, tzinfo=UTC), ["26 01:30", "27 01:30"]),
    ],
)
def test_a_daily_run_happens_once_when_clocks_change(start: datetime, runs: list[str]) -> None:
    fold = scheduled(start=start, cron="30 2 * * *", zone="Europe/Berlin")
    fold.advance(seconds=3 * 86_400)
    assert fold.actor(Ticker, "a").runs == runs
    fold.check_replay()


@pytest.mark.parametrize(
    ("catch_up", "runs"),
    [(True, ["14 23:13", "15 00:13", "15 01:13", "15 02:13"]), (False, ["14 23:13", "15 02:13"])],
)
@pytest.mark.filterwarnings("ignore:W502")
def test_catch_up_decides_whether_missed_runs_are_made_up(catch_up: bool, runs: list[str]) -> None:
    fold = scheduled(every=timedelta(hours=1), catch_up=catch_up)
    fold.time_ns += 10**9
    after_an_outage(fold, hours=3)
    fold.advance(seconds=3_600)
    assert fold.actor(Ticker, "a").runs == runs
    fold.check_replay()


@pytest.mark.parametrize("when", [{"every": timedelta(hours=1)}, {"cron": "0 * * * *"}])
def test_missed_runs_are_counted_in_a_warning(when) -> None:
    with pytest.warns(AppWarning, match="W502 .*catch_up=False") as caught:
        after_an_outage(scheduled(**when), hours=5)
    assert "Ticker.tick missed 5 runs" in str(caught[0].message)


def test_a_run_can_cancel_its_schedule() -> None:
    fold = scheduled("twice", cron="0 * * * *")
    fold.advance(seconds=86_400)
    assert fold.actor(Ticker, "twice").runs == ["14 23:00", "15 00:00"]
    assert not fold.machine.state.timers.schedules and not fold.machine.state.timers.by_id


@pytest.mark.filterwarnings("ignore:W202")
def test_a_rejected_run_ends_and_the_schedule_continues() -> None:
    fold = scheduled("rejecting", cron="0 * * * *")
    fold.advance(seconds=86_400)
    timers = fold.machine.state.timers
    assert (len(timers.by_id), len(timers.schedules), timers.parked) == (1, 1, {})


@pytest.mark.parametrize(("hours", "parked"), [(3, 3), (150, PARKED_RUNS_MAX + 1)])
@pytest.mark.filterwarnings("ignore:W502")
def test_failed_runs_are_parked_and_none_is_lost(hours: int, parked: int) -> None:
    fold = scheduled("broken", every=timedelta(hours=1))
    after_an_outage(fold, hours)
    timers = fold.machine.state.timers
    assert len(timers.parked) == parked
    fold.check_replay(every=25)
    OPTIONS["is_fixed"] = True
    for id in list(timers.parked):
        timers.unpark(id)
    fold.advance()
    expected = [f"{START + timedelta(hours=hour + 1):%d %H:%M}" for hour in range(hours)]
    assert fold.actor(Ticker, "broken").runs == expected


@pytest.mark.parametrize(
    ("options", "pattern"),
    [
        ({}, "either a cron expression or every"),
        ({"cron": "daily"}, "'daily' is not a valid cron expression"),
        ({"cron": "0 0 30 2 *"}, "not a valid cron expression"),
        ({"cron": "* * * * *", "zone": "../zones"}, "is not a time zone"),
        ({"cron": timedelta(1)}, "write a schedule as text"),
        ({"every": timedelta(0)}, "at least a millisecond"),
        ({"every": timedelta.max}, "would never run"),
        ({"every": timedelta(1), "zone": "UTC"}, "write a cron expression"),
    ],
)
def test_an_invalid_schedule_is_explained(options: dict[str, Any], pattern: str) -> None:
    with pytest.raises(ActorFailed, match=pattern):
        scheduled(**options)


def test_folded_accepts_a_start_time() -> None:
    start = datetime(2027, 3, 28, 1, 30, tzinfo=UTC)
    fold = Folded(App(actors=[Alarm]), now=start)
    fold.advance(timedelta(hours=1))
    assert fold.now == start + timedelta(hours=1)
