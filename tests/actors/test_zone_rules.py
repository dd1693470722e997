"""Schedules follow the time zone rules of the active build, and run once when those change."""

from datetime import UTC, datetime, timedelta
from struct import pack

import pytest

from leftfold import Actor, App, Folded, command, timer
from leftfold.actors.clock import zones
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.source_archive import Extras, SourceArchive

ZONE = "Asia/Almaty"


class Savings(Actor[str]):
    paid: list[datetime] = []  # noqa: RUF012

    @command
    def open(self, cron: str, zone: str) -> None:
        self.context.schedule(Savings.pay(), cron, zone=zone)

    @timer
    def pay(self) -> None:
        self.paid.append(self.context.due)


app = App(actors=[Savings])


def runs(fold: Folded) -> list[str]:
    return [f"{due:%d %H:%M:%S}" for due in fold.actor(Savings, "ann").paid]


def activate(fold: Folded, hours: float | None, zone: str = ZONE) -> None:
    """Upgrade to a build whose only zone has this offset; with None, to one that records none."""
    rules = {}
    if hours is not None:
        header = zones.HEADER.pack(b"TZif", b"\0", 0, 0, 0, 0, 1, 1)
        rules[zone] = header + pack(">lBB", int(hours * 3600), 0, 0) + b"\0"
    sources = SourceArchive("savings:app", extras=Extras(zones=rules)).pack()
    fold.machine.load = lambda _: app
    fold.apply(EntryKind.UPGRADE, BuildRecord(f"{zone} {hours}", NEWEST, sources).encode())


@pytest.mark.parametrize(
    ("cron", "old", "new", "expected"),
    [
        ("0 9 * * *", 6, 5, ["01 04:00:00", "02 04:00:00"]),
        ("0 9 * * *", 6, 7, ["01 02:00:00", "02 02:00:00"]),  # The first is overdue at once.
        ("0 8 * * *", 6, 5, ["01 02:00:00", "02 03:00:00"]),  # The first has happened before.
        ("30 0 9 * * *", 6, 5.5, ["01 03:30:30", "02 03:30:30"]),
        ("0 9,10 1 * *", 6, 7, ["01 02:00:00", "01 03:00:00"]),
        ("*/30 9 1 * *", 6, 5, ["01 04:00:00", "01 04:30:00"]),
        ("0 9 * * *", None, 4, ["01 05:00:00", "02 05:00:00"]),  # The installed offset is 5.
        ("0 9 * * *", None, 6, ["01 04:00:00", "02 03:00:00"]),
    ],
)
def test_each_run_happens_once_across_new_rules(cron, old, new, expected) -> None:
    fold = Folded(app, now=datetime(2027, 6, 1, tzinfo=UTC))
    activate(fold, old)
    fold.at(Savings, "ann").open(cron, ZONE)
    fold.advance(timedelta(hours=2, minutes=30))
    activate(fold, new)
    fold.advance(timedelta(days=1, hours=12))
    assert runs(fold) == expected
    fold.check_replay()


def test_an_hourly_schedule_keeps_its_pace() -> None:
    fold = Folded(app, now=datetime(2027, 6, 1, tzinfo=UTC))
    activate(fold, 6)
    fold.at(Savings, "ann").open("0 * * * *", ZONE)
    for hours in (5, 7):
        fold.advance(timedelta(minutes=70))
        activate(fold, hours)
    fold.advance(timedelta(hours=1))
    assert runs(fold) == ["01 01:00:00", "01 02:00:00", "01 03:00:00"]


def test_a_build_that_lacks_a_zone_in_use_is_refused() -> None:
    fold = Folded(app)
    fold.at(Savings, "ann").open("0 9 * * *", ZONE)
    activate(fold, 1, "Europe/Berlin")
    assert f"the time zone {ZONE}, which its tzdata lacks" in fold.machine.refused_build
    fold.advance(timedelta(days=1))
    assert len(runs(fold)) == 1


@pytest.mark.parametrize(
    ("cron", "eve", "expected", "before_version_7"),
    [
        ("15 30 2 * * *", "2027-03-27", ["28 01:00:00"], 0),
        ("15 30 2 * * *", "2027-10-30", ["31 00:30:15"], 2),
        ("*/30 30 2 * * *", "2027-10-30", ["31 00:30:00", "31 00:30:30"], 4),
        ("0 */40 2 * * *", "2027-03-27", [], 0),
        ("30 2 * * *", "2027-03-27", ["28 01:00:00"], 1),
    ],
)
def test_six_fields_follow_summer_time_as_five_do(cron, eve, expected, before_version_7) -> None:
    def night(rules: int) -> list[str]:
        fold = Folded(app, now=datetime.fromisoformat(f"{eve}T12:00Z"), rules=rules)
        fold.at(Savings, "ann").open(cron, "Europe/Berlin")
        fold.advance(timedelta(days=1))
        return runs(fold)

    assert night(NEWEST) == expected
    assert len(night(6)) == before_version_7


@pytest.mark.long
def test_the_recorded_rules_give_the_offsets_of_tzdata() -> None:
    start = datetime(2020, 1, 1, tzinfo=UTC)
    moments = [start + step * timedelta(days=17, hours=5) for step in range(400)]
    recorded = zones.installed_rules()
    for name in recorded:
        kept, whole = zones.zone_of(name, recorded), zones.zone_of(name, {})
        for moment in moments:
            assert moment.astimezone(kept).utcoffset() == moment.astimezone(whole).utcoffset(), name
    assert len(recorded) > 500
