"""A datetime keeps its hour and its date, in messages and in the state."""

# ruff: noqa: F811
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import ActorFailed, DefinitionError, LeftfoldError
from leftfold.actors import _native
from leftfold.actors.codec import datetimes
from leftfold.actors.codec.integers import decode_any, encode, output_form, request_form
from leftfold.actors.codec.json_input import from_plain, type_info
from leftfold.actors.codec.state_json import to_state
from leftfold.actors.protocol.zone_files import INSTALLED_ZONES
from leftfold.testing import Scenario

BERLIN, NEW_YORK = ZoneInfo("Europe/Berlin"), ZoneInfo("America/New_York")
EVENING = datetime(2030, 1, 31, 20, tzinfo=NEW_YORK)
REPEATED = datetime(2030, 10, 27, 2, 30, tzinfo=BERLIN)
TIMES = [
    EVENING,
    REPEATED,
    REPEATED.replace(fold=1),
    datetime(2030, 3, 31, 2, 30, tzinfo=BERLIN),  # The clocks skip it.
    datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/London")),
    datetime(2030, 1, 1, 0, 0, 0, 999_999, ZoneInfo("Asia/Kathmandu")),
    datetime(2030, 1, 1, tzinfo=timezone(timedelta(minutes=7), "odd")),
    datetime.min.replace(tzinfo=timezone(timedelta(hours=14))),
    datetime.max.replace(tzinfo=timezone(timedelta(hours=-12))),
    datetime(2030, 1, 31, 20),
]
DIARY = """
from datetime import UTC, datetime, tzinfo
from collections import deque
from zoneinfo import ZoneInfo

@dataclass
class Visit:
    at: datetime
    zone: ZoneInfo = ZoneInfo("Asia/Tokyo")

@dataclass
class Call:
    at: datetime

@event
class Planned:
    at: datetime

@effect
class Notify(Effect[datetime]):
    at: datetime

class Diary(Actor[str]):
    when: datetime | None = index(None, ordered=True)
    unindexed: datetime | None = None
    visits: list[Visit | Call] = []
    by_time: dict[datetime, int] = {}
    table: Table[int, Visit] = Table()
    recent: deque[datetime] = deque(maxlen=2)
    times: set[datetime] = set()
    zone: ZoneInfo = ZoneInfo("Europe/Oslo")
    large: int = 0

    def keep(self, at):
        self.when = self.unindexed = at
        self.visits.append(Visit(at))
        self.by_time[at] = 1
        self.table[1] = Visit(at)
        self.recent.append(at)
        self.times.add(at)

    @command
    def plan(self, at: datetime) -> datetime:
        self.context.emit(Planned(at))
        self.context.start(Notify(at))
        self.keep(at)
        return at

    @on_result
    def notified(self, effect: Notify, result: datetime | GaveUp) -> None:
        self.keep(result)

    @command
    def act(self, name: str) -> str:
        return repr(ACTIONS[name](self))

    @command
    def take(self, at: datetime) -> datetime:
        self.keep(at)
        return at

    @timer
    def remind(self, at: datetime) -> None:
        self.keep(at)

    @command
    def move(self, zone: ZoneInfo) -> ZoneInfo:
        before, self.zone = self.zone, zone
        return before

    @query
    def echo(self, visits: list[Visit]) -> list[Visit]:
        return visits

    @command
    def refuse(self, at: datetime) -> None:
        raise TooLate("no", at=at)

class TooLate(Rejected):
    at: datetime
"""


@pytest.fixture
def diary(release):
    module = release(DIARY, "Diary")
    module.fold = Scenario(module.app)
    return module


def act(diary, action, key="a"):
    name = str(len(diary.ACTIONS))
    diary.ACTIONS[name] = action
    return diary.fold.at(diary.Diary, key).act(name)


def stored(diary, key="a"):
    """What each of the places holds, after a restart."""
    diary.fold.restart()
    actor = diary.fold.actor(diary.Diary, key)
    places = actor.when, actor.visits[-1].at, actor.table[1].at, actor.recent[-1]
    return {repr(each) for each in (*places, *actor.by_time, *actor.times)}


@pytest.mark.parametrize("at", TIMES, ids=str)
def test_it_arrives_with_the_hour_and_the_date_that_were_sent(diary, at):
    fold, proxy = diary.fold, diary.fold.at(diary.Diary, "a")
    reply = proxy.plan(at)
    (effect,) = fold.effects
    fold.finish(effect, at)
    with pytest.raises(diary.TooLate) as refusal:
        proxy.refuse(at)
    arrived = [
        *(reply, effect.at, fold.events[-1].message.at, refusal.value.at),
        *(proxy.echo([diary.Visit(at)])[0].at, fold.actor(diary.Diary, "a").when),
    ]
    assert {each.isoformat() for each in arrived} == {at.isoformat()}
    fold.check_replay()


@pytest.mark.parametrize("at", TIMES, ids=str)
def test_fields_timers_and_other_actors_keep_the_zone_itself(diary, at):
    def pass_on(self):
        self.keep(at)
        self.large = 2**70
        self.context.set_timer(diary.Diary.remind(at), after=timedelta(hours=1))
        self.context.send("sent", diary.Diary.take(at))
        return diary.Diary.at("called").take(at)

    assert act(diary, pass_on) == repr(at)
    assert stored(diary) == stored(diary, "sent") == stored(diary, "called") == {repr(at)}
    diary.fold.advance(timedelta(hours=1))
    assert len(diary.fold.actor(diary.Diary, "a").visits) == 2 and stored(diary) == {repr(at)}


@pytest.mark.parametrize("at", TIMES, ids=str)
def test_an_actor_with_undeclared_values_keeps_declared_zones_too(release, at):
    module = release("from typing import Any" + DIARY.replace("large: int", "large: Any"), "Diary")
    module.fold = Scenario(module.app)
    act(module, lambda self: self.keep(at) or setattr(self, "large", [at, BERLIN]))
    assert stored(module) == {repr(at)}
    actor = module.fold.actor(module.Diary, "a")
    assert repr([*actor.large, actor.zone]) == repr([at, BERLIN, ZoneInfo("Europe/Oslo")])


def test_an_offset_with_seconds_keeps_the_instant_and_the_date(diary):
    born = datetime(1880, 1, 1, tzinfo=BERLIN)
    reply = diary.fold.at(diary.Diary, "a").take(born)
    assert reply == born and reply.isoformat() == "1880-01-01T00:00:32+00:54"
    assert diary.fold.actor(diary.Diary, "a").when.isoformat() == born.isoformat()


class Summer(tzinfo):
    """A zone of another library."""

    def utcoffset(self, at):
        return at and timedelta(hours=1 + (3 < at.month < 11))

    def dst(self, _):
        return None


def test_a_zone_without_a_name_is_sent_as_its_offset_and_is_not_stored(diary):
    at = datetime(2030, 7, 1, tzinfo=Summer())
    assert diary.fold.at(diary.Diary, "a").take(at).isoformat() == at.isoformat()
    with pytest.raises(ActorFailed, match="cannot be stored without its name"):
        act(diary, lambda self: self.keep(at))


def test_a_zone_is_an_argument_a_reply_and_a_field(diary):
    proxy = diary.fold.at(diary.Diary, "a")
    assert proxy.move(BERLIN) is ZoneInfo("Europe/Oslo")
    diary.fold.restart()
    assert proxy.move(NEW_YORK) is BERLIN
    for wrong in "localtime", "../etc", "", 5:
        with pytest.raises((LeftfoldError, TypeError), match="name of a time zone"):
            proxy.move(wrong)


def test_a_zone_that_could_not_be_restored_is_not_stored(diary, tmp_path):
    (tmp_path / "zone").write_bytes(INSTALLED_ZONES.file("Europe/Berlin"))
    with (tmp_path / "zone").open("rb") as file:
        zone = ZoneInfo.from_file(file)
    for store in (
        lambda self: setattr(self, "zone", zone),
        lambda self: self.keep(datetime(2030, 1, 1, tzinfo=zone)),
    ):
        with pytest.raises(ActorFailed, match="cannot be stored without its name"):
            act(diary, store)


@pytest.mark.parametrize("field", ["when", "unindexed"])
@pytest.mark.parametrize("restarts", [False, True])
def test_lookups_go_by_the_instant(diary, field, restarts):
    times = {
        "second": REPEATED.replace(fold=1),
        "naive": datetime(2030, 10, 27, 1),
        "later on the clock": REPEATED.replace(minute=45),
        "first": REPEATED,
    }
    act(diary, lambda self: self.keep(REPEATED), "second")  # It equals the value that follows.
    for key, at in times.items():
        act(diary, lambda self, at=at: self.keep(at), key)
    if restarts:
        diary.fold.restart()

    def found(**criteria):
        return act(diary, lambda _: [each.key for each in diary.Diary.find(**criteria)], "first")

    assert found(order_by=field) == repr([*reversed(times)])
    for key, at in times.items():
        in_utc = datetime.fromtimestamp(datetimes.at_fixed_offset(at).timestamp(), UTC)
        for wanted in at, in_utc:
            assert found(**{field: wanted}) == found(**{f"{field}__in": [wanted]}) == repr([key])
    assert found(**{f"{field}__gt": times["later on the clock"]}) == "['naive', 'second']"


def test_a_set_has_one_order_for_all_kinds_of_datetimes(diary):
    times = [*TIMES[:2], *TIMES[3:], REPEATED.astimezone(UTC)]
    orders = {
        act(diary, lambda self, each=each: self.times.update(each) or [*self.times], str(number))
        for number, each in enumerate((times, times[::-1]))
    }
    diary.fold.restart()
    assert orders == {act(diary, lambda self: [*self.times], "0")}


@pytest.mark.parametrize(
    "at", [*TIMES[:6], TIMES[-1], datetime(1880, 1, 1, tzinfo=BERLIN)], ids=str
)
def test_what_an_operator_is_shown_can_be_typed_back(at):
    text = to_state(at, type_info(datetime))
    assert repr(from_plain(text, datetime, is_typed=True)) == repr(at)


def test_a_zone_must_have_the_offset_that_is_typed():
    assert from_plain("2030-07-01T10:00[Europe/Berlin]", datetime).utcoffset() == timedelta(hours=2)
    with pytest.raises(msgspec.ValidationError, match="does not have this offset"):
        from_plain("2030-07-01T10:00:00+01:00[Europe/Berlin]", datetime)


offsets = st.integers(-250, 249).map(lambda steps: timezone(timedelta(minutes=5 * steps)))
local_times = st.datetimes(datetime(2, 1, 1), datetime(9998, 1, 1), timezones=offsets)


@given(local_times)
def test_a_decoder_that_knows_no_mark_reads_requests_in_utc_and_replies_as_sent(at):
    request = encode([datetimes.MARK + bytes(12), at], request_form)
    assert msgspec.msgpack.decode(request) == [datetimes.MARK + bytes(12), at]
    assert msgspec.msgpack.decode(request)[1].tzinfo is UTC
    assert decode_any(request)[0] == datetimes.MARK + bytes(12)
    reply = msgspec.msgpack.decode(encode(at, output_form), type=datetime)
    assert decode_any(request)[1].isoformat() == reply.isoformat() == at.isoformat()


def test_utc_stays_a_timestamp():
    at = EVENING.astimezone(UTC)
    assert (
        encode([at])
        == encode([at.astimezone(timezone(timedelta(0)))])
        == msgspec.msgpack.encode([at])
    )
    assert not _native.may_hold_local_time({"times": [at]})


@pytest.mark.parametrize(
    "body",
    [
        datetimes.MARKED.pack(datetimes.MARK, 999, 0),
        datetimes.MARKED.pack(datetimes.MARK, 0, 2**62),
        *(
            msgspec.msgpack.encode(msgspec.msgpack.Ext(2, msgspec.msgpack.encode(parts)))
            for parts in (
                "text",
                (2030, 13, 1, 0, 0, 0, 0, 0, 0),
                (2**62, 1, 1, 0, 0, 0, 0, 0, 0),
                (2030, 1, 1, 0, 0, 0, 0, 2**62, 0),
                (2030, 1, 1, 0, 0, 0, 0, "localtime", 0),
            )
        ),
    ],
)
def test_malformed_bytes_are_refused(body):
    with pytest.raises(msgspec.ValidationError, match="Invalid datetime"):
        decode_any(body)


def test_no_field_can_ask_for_naive_datetimes_alone(release):
    source = (
        "class Account(Actor[str]):\n    at: Annotated[datetime, Meta(tz=False)] = datetime.min"
    )
    with pytest.raises(DefinitionError, match="tz"):
        release(f"from datetime import datetime\nfrom msgspec import Meta\n{source}")
