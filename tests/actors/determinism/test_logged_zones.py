"""Every ZoneInfo has the rules that the active build has recorded, and never those of the system."""

import zoneinfo
from dataclasses import dataclass
from datetime import UTC, datetime
from struct import pack
from typing import Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import pytest

from leftfold import Actor, App, Folded, command, index, query, upcast
from leftfold.actors.clock.zones import HEADER
from leftfold.actors.protocol.build_record import BuildRecord, environment_of
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.actors.protocol.rules import NEWEST, ZONES_KEPT, Rules
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.zone_files import INSTALLED_ZONES, pack_zone_files, zone_files_of
from leftfold.actors.releases import activation
from leftfold.actors.releases.converting import build_change
from leftfold.runtime.builds.source_archive import Extras, SourceArchive

NAME = "Asia/Almaty"
AT_IMPORT = ZoneInfo(NAME)
UNCACHED = ZoneInfo.no_cache(NAME)
NOON = datetime(2030, 6, 1, 12, tzinfo=UTC)


class Meeting(Actor[str]):
    start: datetime | None = index(None)
    rooms: dict[datetime, str] = {}  # noqa: RUF012

    @command
    def plan(self) -> None:
        self.start = datetime(2030, 6, 1, 12, tzinfo=AT_IMPORT)
        self.rooms[self.start] = "blue"

    @query
    def found_at(self, instant: datetime) -> tuple[int, str | None]:
        return len(Meeting.find(start=instant)), self.rooms.get(instant)

    @command
    def clocks(self) -> list[str]:
        zones = AT_IMPORT, UNCACHED, ZoneInfo(NAME)
        return [f"{NOON.astimezone(zone):%H:%M %z %Z}" for zone in zones]

    @command
    def hour_in(self, name: str) -> int | str:
        try:
            return NOON.astimezone(ZoneInfo(name)).hour
        except (ZoneInfoNotFoundError, ValueError) as error:
            return type(error).__name__


@dataclass
class Lookup:
    rooms: dict[datetime, str]

    def __call__(self, instant):
        return self.rooms.get(instant)


class Desk(Actor[str]):
    lookup: Lookup | None = None

    @command
    def plan(self) -> None:
        self.lookup = Lookup({datetime(2030, 6, 1, 12, tzinfo=AT_IMPORT): "blue"})

    @query
    def room_at(self, instant: datetime) -> str | None:
        return self.lookup(instant)


class Ladder(Actor[str]):
    top: Any = None

    @command
    def build(self) -> None:
        for _ in range(50):
            self.top = [self.top, self.top]


class Diary(Actor[str]):
    days: Any = None

    @command
    def plan(self) -> None:
        self.days = {datetime(2030, 6, 1, 18, tzinfo=AT_IMPORT): "local", NOON: "noon"}

    @command
    def cancel(self) -> None:
        del self.days[NOON]


class Agenda(Actor[str]):
    days: dict[datetime, str] = {}  # noqa: RUF012
    starts: frozenset[datetime] = frozenset()
    ends: set[datetime] = set()  # noqa: RUF012

    @command
    def plan(self, name: str) -> None:
        days = {datetime(2030, 6, 1, 18, tzinfo=AT_IMPORT): "local", NOON: "noon"}
        setattr(self, name, {"days": days, "starts": frozenset(days), "ends": set(days)}[name])


app = App(actors=[Meeting, Desk, Ladder, Diary, Agenda])


@pytest.fixture(autouse=True)
def leave_no_rules(monkeypatch):
    monkeypatch.setattr(RUNNING_ENTRY, "zone_files", None)


def fixed(hours):
    header = HEADER.pack(b"TZif", b"\0", 0, 0, 0, 0, 1, 4)
    return header + pack(">lBB", hours * 3600, 0, 0) + b"LOG\0"


def record_with(hours_by_zone):
    files = pack_zone_files({name: fixed(hours) for name, hours in hours_by_zone.items()})
    sources = SourceArchive("meetings:app", extras=Extras(zone_files=files)).pack()
    return BuildRecord(str(hours_by_zone), NEWEST, sources)


def activate(fold, hours_by_zone, new=app):
    record, old = record_with(hours_by_zone), fold.machine.app
    fold.machine.load = lambda each: new if each == record else old
    fold.apply(EntryKind.UPGRADE, record.encode())


def test_a_zone_has_the_recorded_rules_wherever_it_came_from():
    fold = Folded(app)
    meeting = fold.at(Meeting, "a")
    assert meeting.clocks() == ["17:00 +0500 +05"] * 3
    activate(fold, {NAME: 9})
    assert meeting.clocks() == ["21:00 +0900 LOG"] * 3
    assert Folded(app).at(Meeting, "a").clocks() == ["17:00 +0500 +05"] * 3
    assert meeting.clocks() == ["21:00 +0900 LOG"] * 3
    fold.check_replay()


def test_exactly_the_recorded_zones_exist():
    activate(fold := Folded(app), {"Mars/Olympus": 3})
    meeting = fold.at(Meeting, "a")
    assert meeting.hour_in("Mars/Olympus") == 15
    assert meeting.hour_in(NAME) == "ZoneInfoNotFoundError"
    assert meeting.hour_in("../outside") == "ValueError"


def test_only_older_entries_read_the_files_of_the_system(tmp_path):
    for name, hours in ("localtime", 1), ("Iceland", 2):
        (tmp_path / name).write_bytes(fixed(hours))
    zoneinfo.reset_tzpath([tmp_path])
    try:
        for rules, hours in (ZONES_KEPT - 1, [13, 14]), (ZONES_KEPT, ["ZoneInfoNotFoundError", 12]):
            meeting = Folded(app, rules=rules).at(Meeting, "a")
            assert [meeting.hour_in("localtime"), meeting.hour_in("Iceland")] == hours
    finally:
        zoneinfo.reset_tzpath()
        ZoneInfo.clear_cache(only_keys=["localtime", "Iceland"])


def test_the_repeated_hour_keeps_its_fold():
    Folded(app).at(Meeting, "a").clocks()
    berlin = ZoneInfo("Europe/Berlin")
    later = datetime(2030, 10, 27, 1, 30, tzinfo=UTC).astimezone(berlin)
    assert (later.hour, later.fold, later.tzinfo, later.tzname()) == (2, 1, berlin, "CET")


class Fixed(datetime):
    def replace(self, **parts):
        raise TypeError("it cannot be changed")


@pytest.mark.parametrize("rules", [ZONES_KEPT - 1, ZONES_KEPT])
def test_a_conversion_calls_no_replace_of_a_subclass(rules):
    Folded(app, rules=rules).at(Meeting, "a").hour_in(NAME)
    local = Fixed(2030, 6, 1, 12, tzinfo=UTC).astimezone(AT_IMPORT)
    assert (type(local), local.tzinfo, local) == (Fixed, AT_IMPORT, NOON)


def test_a_stored_time_is_found_at_its_new_instant():
    activate(fold := Folded(app), {NAME: 5})
    meeting = fold.at(Meeting, "a")
    meeting.plan()
    assert meeting.found_at(NOON.replace(hour=7)) == (1, "blue")
    activate(fold, {NAME: 6})
    assert meeting.found_at(NOON.replace(hour=6)) == (1, "blue")
    assert meeting.found_at(NOON.replace(hour=7)) == (0, None)
    meeting.plan()
    assert len(fold.actor(Meeting, "a").rooms) == 1
    fold.check_replay()


def test_so_is_one_inside_a_callable_object():
    activate(fold := Folded(app), {NAME: 5})
    fold.at(Desk, "a").plan()
    activate(fold, {NAME: 6})
    assert fold.at(Desk, "a").room_at(NOON.replace(hour=6)) == "blue"


def test_new_rules_do_not_follow_each_path_through_a_graph():
    activate(fold := Folded(app), {NAME: 5})
    fold.at(Ladder, "a").build()
    activate(fold, {NAME: 6})
    left, right = fold.actor(Ladder, "a").top
    assert left is right and not fold.machine.refused_build


def test_a_build_that_lacks_a_stored_zone_is_refused():
    activate(fold := Folded(app), {NAME: 5})
    meeting = fold.at(Meeting, "a")
    meeting.plan()
    activate(fold, {"Europe/Berlin": 1})
    assert "install a newer tzdata" in fold.machine.refused_build
    assert meeting.found_at(NOON.replace(hour=7)) == (1, "blue")


def test_a_query_right_after_a_refusal_has_the_old_rules():
    activate(fold := Folded(app), {NAME: 5})
    fold.at(Diary, "a").plan()
    activate(fold, {NAME: 6})
    assert fold.machine.refused_build
    assert fold.machine.read(lambda: NOON.astimezone(AT_IMPORT).hour) == 17


def test_rules_that_make_two_keys_equal_are_refused_until_one_is_gone():
    activate(fold := Folded(app), {NAME: 5})
    fold.at(Diary, "a").plan()
    activate(fold, {NAME: 6})
    assert "makes two datetimes equal" in fold.machine.refused_build
    fold.at(Diary, "a").cancel()
    activate(fold, {NAME: 6})
    assert fold.actor(Diary, "a").days[NOON] == "local"


@pytest.mark.parametrize("name", ["days", "starts", "ends"])
def test_they_are_refused_for_a_declared_field_too(name):
    activate(fold := Folded(app), {NAME: 5})
    fold.at(Agenda, "a").plan(name)
    activate(fold, {NAME: 6})
    assert "makes two datetimes equal" in fold.machine.refused_build
    activate(fold, {NAME: 7})
    assert not fold.machine.refused_build
    assert len(getattr(fold.actor(Agenda, "a"), name)) == 2


@dataclass(frozen=True)
class Slot:
    start: datetime


def planner(is_new):
    """The new class has an upcaster, so its actors are converted as in a snapshot."""

    class Planner(Actor[str], version=int(is_new)):
        start: datetime | None = None
        zone: ZoneInfo | None = None
        weeks: list[tuple[int, set[Slot]]] = []  # noqa: RUF012

        if is_new:
            hour: int = 0

            @upcast(from_version=0)
            @staticmethod
            def add_hour(fields):
                return fields | {"hour": NOON.astimezone(AT_IMPORT).hour}

        @command
        def plan(self, hour: int) -> None:
            self.start = datetime(2030, 6, 1, hour, tzinfo=AT_IMPORT)
            self.weeks = [(22, {Slot(self.start), Slot(NOON)})]

        @command
        def move(self) -> None:
            self.zone = AT_IMPORT

    return Planner, App(actors=[Planner])


@pytest.fixture(params=["judged", "through a snapshot", "prepared"])
def release(request, monkeypatch):
    """Replicas differ in how they convert the actors."""
    monkeypatch.setattr(activation, "is_worthwhile", lambda *_: True)
    if request.param == "through a snapshot":
        monkeypatch.setattr(build_change, "_without_encoding", lambda *_: {})

    def release(fold, hours_by_zone, new):
        if request.param == "prepared":
            record, old = record_with(hours_by_zone), fold.machine.app
            fold.machine.load = lambda each: new if each == record else old
            with fold._turn():
                assert fold.machine.begin_preparing(record.encode())
                fold.machine.prepare_slice(10)
        activate(fold, hours_by_zone, new)
        return fold.machine.refused_build

    return release


@pytest.mark.parametrize("has_upcaster", [False, True])
def test_each_way_of_converting_gives_the_same_actors_and_verdicts(release, has_upcaster):
    (before, old), (after, new) = planner(False), planner(has_upcaster)
    activate(fold := Folded(old), {NAME: 5}, old)
    fold.at(before, "a").plan(18)
    assert "makes two datetimes equal" in release(fold, {NAME: 6}, new)
    assert not release(fold, {NAME: 7}, new)
    (actor,) = next(iter(fold.machine.state.actors.values())).values()
    assert type(actor) is after and Slot(NOON.replace(hour=11)) in actor.weeks[0][1]
    assert not has_upcaster or actor.hour == 17


def clock(is_new):
    class Clock(Actor[str], version=int(is_new)):
        hour: int = 0

        if is_new:

            @upcast(from_version=0)
            @staticmethod
            def set_hour(fields):
                return {"hour": NOON.astimezone(AT_IMPORT).hour}

        @command
        def wind(self) -> None:
            self.hour = 1

    return Clock, App(actors=[Clock])


def test_the_first_release_with_recorded_rules_converts_by_those(release):
    (before, old), (after, new) = clock(False), clock(True)
    fold = Folded(old, rules=ZONES_KEPT - 1)
    fold.at(before, "a").wind()
    assert not release(fold, {NAME: 9}, new)
    (actor,) = next(iter(fold.machine.state.actors.values())).values()
    assert type(actor) is after and actor.hour == 21


def test_a_preparation_with_other_first_rules_does_not_count(monkeypatch):
    monkeypatch.setattr(activation, "is_worthwhile", lambda *_: True)
    (before, old), (after, new) = clock(False), clock(True)
    fold = Folded(old, rules=ZONES_KEPT - 1)
    fold.at(before, "a").wind()
    own_record = record_with({NAME: 8})
    fold.machine.load = lambda each: new if each == own_record else old
    with fold._turn():
        assert fold.machine.begin_preparing(own_record.encode())
        fold.machine.prepare_slice(10)
    activate(fold, {NAME: 9}, new)
    (actor,) = next(iter(fold.machine.state.actors.values())).values()
    assert type(actor) is after and actor.hour == 21


def test_a_zone_is_missed_although_no_datetime_has_it(release):
    (before, old), (_, new) = planner(False), planner(False)
    activate(fold := Folded(old), {NAME: 5}, old)
    fold.at(before, "a").move()
    assert "install a newer tzdata" in release(fold, {"Europe/Berlin": 1}, new)


def test_a_build_that_imports_zoneinfo_records_all_zones():
    build = BuildRecord("", NEWEST, SourceArchive.of(app, f"{__name__}:app").pack()).encode()
    assert 0 < len(environment_of(build).zone_files) < 100_000
    files = zone_files_of(build, Rules(NEWEST))
    assert files.names == INSTALLED_ZONES.names
    assert files.file(NAME) == INSTALLED_ZONES.file(NAME)
