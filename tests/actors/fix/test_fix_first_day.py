"""A venue gets trading hours, by the day or by the week."""

from datetime import UTC, datetime, time, timedelta

import pytest
from operating import call

from leftfold import App, Folded, command, fix
from leftfold.runtime.fix.requests import Translator
from leftfold.testing import FixMember

DAILY = fix.Hours(time(8), time(17))
MONDAY_NOON = datetime(2027, 1, 4, 12, tzinfo=UTC)


@fix.message("B")
class News:
    headline: str = fix.tag(148)


def venue(its_hours):
    class Member(fix.Session):
        hours = its_hours
        days: int = 0

        @command
        def tell(self, headline: str) -> None:
            self.send(News(headline=headline))

        def day_ended(self) -> None:
            self.days += 1

    return Member, App(actors=[Member], build="hours" if its_hours else "none")


class Resetting(FixMember):
    """Sets ResetSeqNumFlag."""

    def _send(self, type, body):
        super()._send(type, body + "141=Y\x01" * (type == "A"))


@pytest.fixture
def fold():
    return Folded(venue(None)[1], now=MONDAY_NOON)


def release(fold, hours=DAILY):
    member, app = venue(hours)
    fold.upgrade(app)
    return member


@pytest.mark.parametrize("engine", [FixMember, Resetting])
@pytest.mark.parametrize("headlines", [[], ["overnight"]])
def test_hours_that_come_in_the_evening_apply_next_morning(fold, engine, headlines):
    bank = engine(fold, "BANK", reads=[News])
    bank.disconnect()
    fold.advance(timedelta(hours=8))
    member = release(fold)
    for headline in headlines:
        fold.at(member, "BANK").tell(headline)
        fold.at(member, "FUND").tell(headline)
    fold.advance(timedelta(hours=13))

    bank.log_on(reset=True)
    for each in (bank, engine(fold, "FUND", reads=[News])):
        assert each.is_logged_on and [news.headline for news in each.receive()] == headlines
    assert [fold.actor(member, key).days for key in ("BANK", "FUND")] == [1, 0]


def test_hours_that_come_at_noon_leave_the_numbers_until_the_close(fold):
    bank = FixMember(fold, "BANK")
    bank.disconnect()
    member = release(fold)
    bank.log_on()
    assert bank.is_logged_on
    bank.log_on(reset=True)
    assert not bank.is_logged_on and fold.actor(member, "BANK").days == 0


@pytest.mark.long
@pytest.mark.parametrize("engine", [FixMember, Resetting])
@pytest.mark.parametrize("away_hours", [1, 21])
@pytest.mark.parametrize("before", ["nothing", "ended by the operator"])
def test_restarted_numbers_fare_as_under_hours_that_were_always_there(engine, away_hours, before):
    def outcome(first_hours):
        member, app = venue(first_hours)
        fold = Folded(app, now=MONDAY_NOON)
        bank = engine(fold, "BANK", reads=[News])
        bank.disconnect()
        if before == "ended by the operator":
            call(fold, member.__qualname__, "BANK", "fix_end_day", reason="a test")
            fold.advance(timedelta(minutes=1))
            bank.log_on(reset=True)
            bank.disconnect()
        days = fold.actor(member, "BANK").days
        fold.at(member, "BANK").tell("missed")
        fold.advance(timedelta(hours=away_hours))
        if first_hours is None:
            member = release(fold)
        bank.log_on(reset=True)
        news = [each.headline for each in bank.receive() if isinstance(each, News)]
        return bank.is_logged_on, news, fold.actor(member, "BANK").days - days

    assert outcome(None) == outcome(DAILY)


def test_numbers_that_the_operator_has_set_today_are_not_taken_for_yesterdays(fold):
    member = release(fold)
    call(fold, member.__qualname__, "BANK", "fix_set_numbers", "50", reason="a test")
    assert not FixMember(fold, "BANK").is_logged_on


def test_a_member_that_is_connected_during_the_evening_release_restarts_next_morning(fold):
    bank = FixMember(fold, "BANK")
    fold.advance(timedelta(hours=8))
    member = release(fold)
    fold.at(member, "BANK").tell("late")
    bank._connection.conversation.translator = Translator(member, "VENUE")  # For the new classes.
    bank.disconnect()
    fold.advance(timedelta(hours=13))
    bank.log_on(reset=True)
    assert bank.is_logged_on and fold.actor(member, "BANK").days == 1


def test_a_member_that_only_sends_heartbeats_is_logged_out_at_the_first_close(fold):
    bank = FixMember(fold, "BANK")
    member = release(fold)
    bank._connection.conversation.translator = Translator(member, "VENUE")  # For the new classes.
    bank._send("0", "")
    fold.advance(timedelta(hours=6))
    assert not bank.is_logged_on and fold.actor(member, "BANK").days == 1


def test_a_weekly_session_ends_once(fold):
    member = release(fold, fix.Hours(time(17, 5), time(17), week=(6, 4)))
    bank = FixMember(fold, "BANK")
    fold.advance(timedelta(days=4))
    assert bank.is_logged_on
    for is_open in (False, False, True):
        fold.advance(timedelta(days=1))
        bank.log_on(reset=True)
        assert bank.is_logged_on == is_open and fold.actor(member, "BANK").days == 1


def test_a_member_stays_logged_on_through_a_release(fold):
    bank = FixMember(fold, "BANK", reads=[News])
    member = release(fold)

    fold.at(member, "BANK").tell("still here")
    bank.send(News(headline="unasked"))

    news, reject = bank.receive()
    assert (news.headline, reject.type) == ("still here", "j")
    bank.disconnect()
